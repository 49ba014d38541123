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
func (l *InDoubt) Add(inode dfs.InodeID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.addedAt = l.boot.Now()
	delete(l.finalized, inode)
	if _, ok := l.files[inode]; !ok && len(l.files) >= l.limit {
		l.all = true
		return
	}
	l.files[inode] = l.addedAt
}

// Has reports whether a file is in doubt.
func (l *InDoubt) Has(inode dfs.InodeID) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, ok := l.files[inode]; ok || !l.all {
		return ok
	}
	_, ok := l.finalized[inode]
	return !ok
}

// Finalized records that a file's tail was not open at some time after the file was last added.
func (l *InDoubt) Finalized(inode dfs.InodeID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.finalizedLocked(inode)
}

func (l *InDoubt) finalizedLocked(inode dfs.InodeID) {
	delete(l.files, inode)
	if !l.all {
		return
	}
	if _, ok := l.finalized[inode]; !ok && len(l.finalized) >= l.limit {
		clear(l.finalized)
	}
	l.finalized[inode] = struct{}{}
}

// FinalizedAsOf is Finalized for the reply to a request sent at asked. It does nothing if a file
// has been added since, because the reply may predate that.
func (l *InDoubt) FinalizedAsOf(asked boottime.Instant, inode dfs.InodeID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.addedAt.Before(asked) {
		l.finalizedLocked(inode)
	}
}

// SessionBegan removes the files that were added before the new session was requested.
func (l *InDoubt) SessionBegan(asked boottime.Instant) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for inode, at := range l.files {
		if at.Before(asked) {
			delete(l.files, inode)
		}
	}
	if l.addedAt.Before(asked) {
		l.all = false
		clear(l.finalized)
	}
}
