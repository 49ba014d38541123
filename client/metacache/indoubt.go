package metacache

import (
	"sync"

	"dfs/internal/boottime"
	"dfs/internal/dfs"
)

// InDoubt remembers the files of which a write may still take effect though nobody waits for it any
// more, or of which it is not known how far they have been written: their tails are left to the
// master to settle, which makes sure of both. A file is forgotten once the master says that its
// tail is not open, and all are with the session in which they were written, because to a later one
// the master does not leave the settling before it has seen to it itself.
//
// The memory is bounded. When there were too many, any file counts as one of them of which the
// master has not said so since. Safe for concurrent use.
type InDoubt struct {
	boot  *boottime.Clock
	limit int

	mu      sync.Mutex
	files   map[dfs.InodeID]boottime.Instant // guarded by mu: and when each was added last
	all     bool                             // guarded by mu: there were too many
	finalized map[dfs.InodeID]struct{}         // guarded by mu: files that are none of those; at most limit
	addedAt boottime.Instant                 // guarded by mu: of the latest
}

// NewInDoubt returns a memory of at most limit files.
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

// Has reports whether a file is one.
func (l *InDoubt) Has(inode dfs.InodeID) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, ok := l.files[inode]; ok || !l.all {
		return ok
	}
	_, ok := l.finalized[inode]
	return !ok
}

// Finalized says that the tail of a file was not open at some time after it was added last.
func (l *InDoubt) Finalized(inode dfs.InodeID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.files, inode)
	if !l.all {
		return
	}
	if _, ok := l.finalized[inode]; !ok && len(l.finalized) >= l.limit {
		clear(l.finalized)
	}
	l.finalized[inode] = struct{}{}
}

// FinalizedAsOf is Settled by an answer to a question that was asked at a time: it tells nothing of
// what was added since.
func (l *InDoubt) FinalizedAsOf(asked boottime.Instant, inode dfs.InodeID) {
	l.mu.Lock()
	old := !l.addedAt.Before(asked)
	l.mu.Unlock()
	if !old {
		l.Finalized(inode)
	}
}

// SessionBegan forgets what was added before a session was asked for.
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
