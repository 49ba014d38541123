package fsm

import (
	"encoding/binary"
	"sync"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/namespace"
	"dfs/master/internal/state/schema"
)

// orphanList collects new orphans for the leader's collector. Finding them by a scan would be slow,
// because the record of every past orphan leaves a tombstone in the store.
type orphanList struct {
	fresh []dfs.InodeID // not yet visible in views; owned by Raft's goroutine

	mu        sync.Mutex
	now       func() time.Time // guarded by mu; nil: collecting is off
	ids       []dfs.InodeID    // guarded by mu
	took      time.Duration    // guarded by mu: duration of the last ReclaimCommand
	purgeTook time.Duration    // guarded by mu: duration of the last PurgeCommand
}

// collect picks the orphan records from a command's changes. That includes orphans whose deletion
// only advanced, because the same command may have created an orphan and started to delete it.
func (l *orphanList) collect(changes []change) {
	for i := range changes {
		if changes[i].key[0] != schema.KindOrphan {
			continue
		}
		if _, ok := changes[i].value.(namespace.Orphan); ok {
			l.fresh = append(l.fresh, dfs.InodeID(binary.BigEndian.Uint64([]byte(changes[i].key[schema.PrefixLen:]))))
		}
	}
}

// publish hands over the collected orphans once views show them. It must not do so earlier, because
// the collector treats an orphan without a record as deleted.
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

// time starts to measure the duration of a command. done stores it in one of the list's fields.
func (l *orphanList) time(field *time.Duration) (done func()) {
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
		*field = took
	}
}

// FollowOrphans starts to collect new orphans for NewOrphans, and to time ReclaimCommands with the
// given clock. nil stops both. View.Orphans lists the orphans that already exist.
func (f *FSM) FollowOrphans(now func() time.Time) {
	f.orphans.mu.Lock()
	defer f.orphans.mu.Unlock()
	f.orphans.now, f.orphans.ids = now, nil
}

// NewOrphans returns, in order, the inodes that became orphans since the last call, and those whose
// deletion advanced without finishing. They may repeat.
func (f *FSM) NewOrphans() []dfs.InodeID {
	f.orphans.mu.Lock()
	defer f.orphans.mu.Unlock()
	ids := f.orphans.ids
	f.orphans.ids = nil
	return ids
}

// LastReclaimDuration returns how long the last ReclaimCommand delayed other commands.
func (f *FSM) LastReclaimDuration() time.Duration {
	f.orphans.mu.Lock()
	defer f.orphans.mu.Unlock()
	return f.orphans.took
}

// LastPurgeDuration is LastReclaimDuration for the last PurgeCommand.
func (f *FSM) LastPurgeDuration() time.Duration {
	f.orphans.mu.Lock()
	defer f.orphans.mu.Unlock()
	return f.orphans.purgeTook
}
