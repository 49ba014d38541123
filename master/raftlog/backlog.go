package raftlog

import (
	"context"
	"io"
	"time"

	"github.com/hashicorp/raft"
)

// applyEvery is the least time between two batches that a busy follower applies. It is well below
// the time that an election takes, so a follower has no backlog when it replaces a dead leader.
const applyEvery = 100 * time.Millisecond

// backlog lets a follower apply committed entries in batches. Raft delivers them one or two at a
// time, and most of the cost of such a small batch does not depend on its size. No caller waits for
// a follower's state, and the entries are already durable in its log.
//
// backlog stands between Raft and the stateMachine, whose methods it calls one at a time.
type backlog struct {
	*stateMachine
	// followed reports whether another master is known to have led a term. Only entries of such a
	// term may wait, because this node cannot have proposed them, and so needs no results.
	followed func(term uint64) bool
	due      *time.Timer // fires when the waiting entries must be applied

	turn      chan struct{} // holds a token during each call; a lock that is held across disk I/O
	waiting   []*raft.Log   // Guarded by turn.
	appliedAt time.Time     // when the last batch ended. Guarded by turn.
}

func newBacklog(m *stateMachine, followed func(term uint64) bool) *backlog {
	b := &backlog{stateMachine: m, followed: followed, due: time.NewTimer(applyEvery), turn: make(chan struct{}, 1)}
	b.due.Stop()
	return b
}

func (b *backlog) lock() (unlock func()) {
	b.turn <- struct{}{}
	return func() { <-b.turn }
}

// ApplyBatch applies entries after those that wait, or adds them to these and returns nil results.
// The first entries after a pause never wait, so a follower of a quiet group does not lag.
func (b *backlog) ApplyBatch(logs []*raft.Log) []any {
	defer b.lock()()
	earlier, wait := len(b.waiting), applyEvery-time.Since(b.appliedAt)
	b.waiting = append(b.waiting, logs...)
	if wait <= 0 || len(b.waiting) >= maxAppendEntries || !b.mayWait(logs) {
		return b.applyLocked()[earlier:]
	}
	if earlier == 0 {
		b.due.Reset(wait)
	}
	return make([]any, len(logs))
}

// mayWait reports whether all entries are of one term that another master has led.
func (b *backlog) mayWait(logs []*raft.Log) bool {
	return len(logs) > 0 && logs[0].Term == logs[len(logs)-1].Term && b.followed(logs[0].Term)
}

// applyLocked applies the waiting entries and returns their results.
func (b *backlog) applyLocked() []any {
	if len(b.waiting) == 0 {
		return nil
	}
	b.due.Stop()
	results := b.stateMachine.ApplyBatch(b.waiting)
	b.waiting, b.appliedAt = nil, time.Now()
	return results
}

// Apply applies one entry.
func (b *backlog) Apply(l *raft.Log) any { return b.ApplyBatch([]*raft.Log{l})[0] }

// Snapshot first applies the waiting entries, because Raft records the snapshot under the index of
// the last one.
func (b *backlog) Snapshot() (raft.FSMSnapshot, error) {
	defer b.lock()()
	b.applyLocked()
	return b.stateMachine.Snapshot()
}

// Restore first applies the waiting entries, which would otherwise follow the snapshot.
func (b *backlog) Restore(r io.ReadCloser) error {
	defer b.lock()()
	b.applyLocked()
	return b.stateMachine.Restore(r)
}

// flush returns when every entry that Raft has delivered is applied, or the latch is closed.
func (b *backlog) flush() {
	defer b.lock()()
	b.applyLocked()
}

// run applies the waiting entries when they are due, until ctx ends.
func (b *backlog) run(ctx context.Context) {
	for {
		select {
		case <-b.due.C:
			b.flush()
		case <-ctx.Done():
			return
		}
	}
}
