package store

import (
	"time"

	"dfs/internal/dfs"
	"dfs/internal/vfs"
)

const (
	scrubFile   = "scrubbed"
	scrubLayout = "dfs-chunkserver-scrubbed 1\nstart %d\nafter %d\n"
)

// ScrubPosition is how far the scrubber has come on one disk.
type ScrubPosition struct {
	StartAt time.Time   // of the current round, or of the next one
	After   dfs.ChunkID // the round has verified the replicas up to this one
}

// ScrubPosition returns what was last saved for the named disk, unless that is missing or damaged.
func (s *Store) ScrubPosition(name string) (p ScrubPosition, ok bool) {
	d := s.diskNamed(name)
	var start int64
	ok = d != nil && d.readMarker(scrubFile, scrubLayout, &start, &p.After)
	p.StartAt = time.Unix(start, 0)
	return p, ok
}

// SaveScrubPosition durably stores a position on the named disk, unless that has failed.
func (s *Store) SaveScrubPosition(name string, p ScrubPosition) error {
	d := s.diskNamed(name)
	if d == nil || d.failed() != nil {
		return nil
	}
	return vfs.WriteFile(d.FS, scrubFile, encodeMarker(scrubLayout, p.StartAt.Unix(), p.After), 0o644)
}

// Unscrubbed returns the chunks above after that have a replica on the named disk, in ascending
// order, and the total size of their logs.
func (s *Store) Unscrubbed(name string, after dfs.ChunkID) (ids []dfs.ChunkID, bytes int64) {
	d := s.diskNamed(name)
	s.mu.Lock()
	s.scanLocked(func(r *Replica) {
		if r.disk == d && r.id > after {
			ids, bytes = append(ids, r.id), bytes+r.DiskBytes()
		}
	})
	s.mu.Unlock()
	return sortedSet(ids), bytes
}

// DiskNames returns the disks that Open could read. It does no I/O.
func (s *Store) DiskNames() (names []string) {
	for _, d := range s.disks {
		names = append(names, d.Name)
	}
	return names
}
