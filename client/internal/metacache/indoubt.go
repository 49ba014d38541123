package metacache

import (
	"sync"

	"dfs/internal/boottime"
	"dfs/internal/dfs"
)

// InDoubt is the set of files with an abandoned write that may still take effect, or whose written
// length is unknown. The client must leave finalizing their tails to the leader, which resolves
// both doubts. A file leaves the set when the leader reports that its tail is not open. All files
// leave it with the session that wrote them, because the leader finalizes them itself before it
// lets a later session do so.
//
// The set is bounded. After an overflow, every file counts as a member until the leader reports
// that its tail is not open. InDoubt is safe for concurrent use.
type InDoubt struct {
	boot  *boottime.Clock
	limit int

	mu        sync.Mutex
	files     map[dfs.InodeID]boottime.Instant // guarded by mu: when each was last added
	all       bool                             // guarded by mu: files has overflowed
	finalized map[dfs.InodeID]struct{}         // guarded by mu: the exceptions to all; at most limit
	addedAt   boottime.Instant                 // guarded by mu: time of the latest Add
}

// NewInDoubt returns a set that tracks up to limit files exactly.
func NewInDoubt(boot *boottime.Clock, limit int) *InDoubt {
	return &InDoubt{boot: boot, limit: limit, files: map[dfs.InodeID]boottime.Instant{}, finalized: map[dfs.InodeID]struct{}{}}
}

// Add adds a file.
func (d *InDoubt) Add(inode dfs.InodeID) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.addedAt = d.boot.Now()
	delete(d.finalized, inode)
	if _, ok := d.files[inode]; !ok && len(d.files) >= d.limit {
		d.all = true
		return
	}
	d.files[inode] = d.addedAt
}

// Has reports whether a file is in doubt.
func (d *InDoubt) Has(inode dfs.InodeID) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if _, ok := d.files[inode]; ok || !d.all {
		return ok
	}
	_, ok := d.finalized[inode]
	return !ok
}

// Finalized records that a file's tail was not open at some time after the file was last added.
func (d *InDoubt) Finalized(inode dfs.InodeID) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.finalizedLocked(inode)
}

func (d *InDoubt) finalizedLocked(inode dfs.InodeID) {
	delete(d.files, inode)
	if !d.all {
		return
	}
	if _, ok := d.finalized[inode]; !ok && len(d.finalized) >= d.limit {
		clear(d.finalized)
	}
	d.finalized[inode] = struct{}{}
}

// FinalizedAsOf is Finalized for the reply to a request sent at asked. It does nothing if a file
// has been added since, because the reply may predate that.
func (d *InDoubt) FinalizedAsOf(asked boottime.Instant, inode dfs.InodeID) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.addedAt.Before(asked) {
		d.finalizedLocked(inode)
	}
}

// SessionBegan removes the files that were added before the new session was requested.
func (d *InDoubt) SessionBegan(asked boottime.Instant) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for inode, at := range d.files {
		if at.Before(asked) {
			delete(d.files, inode)
		}
	}
	if d.addedAt.Before(asked) {
		d.all = false
		clear(d.finalized)
	}
}
