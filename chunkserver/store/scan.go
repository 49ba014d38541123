package store

import (
	"cmp"
	"runtime"
	"slices"
	"time"

	"dfs/internal/dfs"
)

// A store may hold millions of replicas, and every read and write needs Store.mu. So each disk
// keeps counts of its replicas, and work that must visit them all releases the lock often.

const (
	// scanPiece is how many steps a scan takes before it releases Store.mu.
	scanPiece = 1024
	// scanBatch is how many replicas a background task selects at a time.
	scanBatch = 64
	// rankedPerSecond limits how often a ranking is renewed: it lasts one second for this many
	// replicas in the store.
	rankedPerSecond = 10_000
)

// putLocked lists a replica, in place of any other of its chunk. Open needs no lock for it.
func (s *Store) putLocked(r *Replica) {
	if old := s.replicas[r.id]; old != nil {
		old.disk.replicas--
	}
	s.replicas[r.id] = r
	r.disk.replicas++
}

// count returns the number of replicas, including garbage.
func (s *Store) count() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.replicas)
}

// yieldLocked counts one step of a scan. Unlike other Locked methods it releases mu for a moment,
// after every scanPiece steps, so the caller must expect that the store has changed.
func (s *Store) yieldLocked() {
	if s.scanned++; s.scanned%scanPiece == 0 {
		s.mu.Unlock()
		runtime.Gosched()
		s.mu.Lock()
	}
}

// scanLocked calls visit for the store's replicas, and yields in between. Go allows a map to change
// during iteration: a replica that stays in it is visited exactly once, and one that is added or
// removed may be skipped. A chunk that is removed and added may be visited twice.
func (s *Store) scanLocked(visit func(r *Replica)) {
	for _, r := range s.replicas {
		visit(r)
		s.yieldLocked()
	}
}

// sortedSet sorts the result of a scan, and removes repetitions.
func sortedSet(ids []dfs.ChunkID) []dfs.ChunkID {
	slices.Sort(ids)
	return slices.Compact(ids)
}

// candidate is a replica with the value by which rank orders it.
type candidate struct {
	r     *Replica
	bytes int64
}

// rank returns the replicas on disk d, in descending order of value. It omits garbage and replicas
// whose value is 0. It calls value with mu held.
func (s *Store) rank(d *disk, value func(r *Replica) int64) []candidate {
	var list []candidate
	s.mu.Lock()
	s.scanLocked(func(r *Replica) {
		if r.disk != d || r.garbage != nil {
			return
		}
		if n := value(r); n > 0 {
			list = append(list, candidate{r, n})
		}
	})
	s.mu.Unlock()
	return sortCandidates(list)
}

// sortCandidates sorts a list in descending order of value.
func sortCandidates(list []candidate) []candidate {
	slices.SortFunc(list, func(a, b candidate) int {
		return cmp.Or(cmp.Compare(b.bytes, a.bytes), cmp.Compare(a.r.id, b.r.id))
	})
	return list
}

// ranking keeps the top of a disk's ranked replicas, so that a task which handles them in batches
// does not scan the store for each batch.
type ranking struct {
	top     []candidate // those that are not handled yet
	more    bool        // other replicas rank below them
	expires time.Time
}

// batch returns the first scanBatch candidates, which may have been deleted or moved since they
// were ranked. The caller calls pop for each one that it has handled.
func (k *ranking) batch(d *disk, value func(r *Replica) int64) []candidate {
	if len(k.top) == 0 && k.more || !time.Now().Before(k.expires) {
		all, count := d.s.rank(d, value), d.s.count()
		k.top = slices.Clone(all[:min(len(all), max(scanBatch, count/scanBatch))])
		k.more = len(k.top) < len(all)
		k.expires = time.Now().Add(time.Duration(count/rankedPerSecond) * time.Second)
	}
	return k.top[:min(len(k.top), scanBatch)]
}

// pop removes the first candidate.
func (k *ranking) pop() { k.top = k.top[1:] }
