package fsm

import (
	"encoding/binary"
	"sync"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/namespace"
)

// orphanList gathers inodes that have lost their last name, for who deletes them: the records of
// all that ever were orphans leave marks in the store, and to look for the present ones among them
// takes long.
type orphanList struct {
	fresh []dfs.InodeID // that no view shows yet; Raft's goroutine

	mu   sync.Mutex
	now  func() time.Time // guarded by mu; nil: nobody does
	ids  []dfs.InodeID    // guarded by mu
	took time.Duration    // guarded by mu: for the last ReclaimCommand
}

// collect takes those among the changes of a command. Ones whose removal has only gone on are among
// them: a new one may have been begun with already.
func (l *orphanList) collect(changes []change) {
	for i := range changes {
		if changes[i].key[0] != kindOrphan {
			continue
		}
		if _, ok := changes[i].value.(namespace.Orphan); ok {
			l.fresh = append(l.fresh, dfs.InodeID(binary.BigEndian.Uint64([]byte(changes[i].key[prefixLen:]))))
		}
	}
}

// publish passes them on once views show them: who finds no record of an orphan takes it for deleted.
func (l *orphanList) publish() {
	if len(l.fresh) == 0 {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.now != nil {
		l.ids = append(l.ids, l.fresh...)
	}
	l.fresh = l.fresh[:0]
}

// time begins to measure how long a ReclaimCommand takes. The function that it returns ends that.
func (l *orphanList) time() (done func()) {
	l.mu.Lock()
	now := l.now
	l.mu.Unlock()
	if now == nil {
		return func() {}
	}
	began := now()
	return func() {
		took := now().Sub(began)
		l.mu.Lock()
		defer l.mu.Unlock()
		l.took = took
	}
}

// FollowOrphans begins to gather inodes that lose their last name, for who deletes them, and to
// measure with a clock how long that takes. nil ends both. The inodes that there are already are
// found with View.Orphans.
func (f *FSM) FollowOrphans(now func() time.Time) {
	f.orphans.mu.Lock()
	defer f.orphans.mu.Unlock()
	f.orphans.now, f.orphans.ids = now, nil
}

// NewOrphans returns the inodes that have lost their last name since it was called last, in that
// order, and those whose removal has gone on without an end; they may repeat.
func (f *FSM) NewOrphans() []dfs.InodeID {
	f.orphans.mu.Lock()
	defer f.orphans.mu.Unlock()
	ids := f.orphans.ids
	f.orphans.ids = nil
	return ids
}

// ReclaimTook returns for how long the last ReclaimCommand has kept others waiting.
func (f *FSM) ReclaimTook() time.Duration {
	f.orphans.mu.Lock()
	defer f.orphans.mu.Unlock()
	return f.orphans.took
}
