package raftlog

import (
	"context"
	"errors"
	"io"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// stateMachine adapts the caller's state machine to Raft. It verifies envelopes, skips entries that
// are already applied, publishes the applied index to waiters, and applies nothing once the latch
// is closed. The backlog calls its methods one at a time.
type stateMachine struct {
	cfg     Config
	latch   *latch
	snaps   *snapshotStore
	applied progress
	handed  atomic.Uint64 // highest index that Raft has delivered since startup, or need not deliver
}

var (
	_ raft.BatchingFSM        = (*stateMachine)(nil)
	_ raft.ConfigurationStore = (*stateMachine)(nil)
)

// ApplyBatch applies committed entries and returns one result for each. An error among the state
// machine's results closes the latch, because the state lacks that entry. The result is an error
// once the latch is closed, and nil for an entry that was applied before a restart; no caller waits
// for those.
func (m *stateMachine) ApplyBatch(logs []*raft.Log) []any {
	if len(logs) > 0 {
		defer m.handed.Store(logs[len(logs)-1].Index)
	}
	results := make([]any, len(logs))
	if err := m.latch.err(); err != nil {
		for i := range results {
			results[i] = err
		}
		return results
	}
	done := m.cfg.State.Applied()
	batch := make([]*raft.Log, 0, len(logs))
	at := make([]int, 0, len(logs))
	for i, l := range logs {
		if l.Type != raft.LogCommand || dfs.Index(l.Index) <= done {
			continue
		}
		opened, err := unsealLog(l)
		if err != nil {
			err = m.latch.fail(err)
			for j := i; j < len(logs); j++ {
				results[j] = err
			}
			logs = logs[:i]
			break
		}
		batch = append(batch, opened)
		at = append(at, i)
	}
	if len(batch) > 0 {
		answers := m.cfg.FSM.ApplyBatch(batch)
		if len(answers) != len(batch) {
			err := m.latch.fail(dfserr.Errorf(dfserr.ErrInvalid, "state machine gave %d results for %d entries", len(answers), len(batch)))
			for i := range results {
				results[i] = err
			}
			return results
		}
		for i, a := range answers {
			results[at[i]] = a
			if err, failed := a.(error); failed && m.latch.err() == nil {
				// The state lacks this entry, so neither it nor any later one may count as applied.
				_ = m.latch.fail(dfserr.Errorf(err, "state machine failed at index %d", batch[i].Index))
				logs = logs[:at[i]]
			}
		}
	}
	if len(logs) > 0 {
		m.applied.advance(dfs.Index(logs[len(logs)-1].Index))
	}
	return results
}

// Apply applies one entry.
func (m *stateMachine) Apply(l *raft.Log) any { return m.ApplyBatch([]*raft.Log{l})[0] }

// StoreConfiguration makes Raft deliver configuration entries, so that they advance the applied
// index. Raft stores them itself.
func (m *stateMachine) StoreConfiguration(uint64, raft.Configuration) {}

// replaying reports whether the persistent state is still ahead of the entries that Raft has
// delivered since startup.
func (m *stateMachine) replaying() bool { return uint64(m.cfg.State.Applied()) > m.handed.Load() }

// Snapshot pins the current state until Persist is done. It runs between batches, so the state's
// index is exact. It fails while the log is being replayed, because Raft would record the snapshot
// under an older index.
func (m *stateMachine) Snapshot() (raft.FSMSnapshot, error) {
	if err := m.latch.err(); err != nil {
		return nil, err
	}
	index := m.cfg.State.Applied()
	if m.replaying() {
		return nil, dfserr.Errorf(dfserr.ErrUnavailable, "the state is at index %d, the log is replayed up to %d", index, m.handed.Load())
	}
	if err := m.cfg.State.Pin(index); err != nil {
		return nil, err
	}
	return &localSnapshot{fsm: m, index: index}, nil
}

// Restore replaces the state by the snapshot from the leader that the sink has staged. Raft's own
// reader, which it closes itself, is empty.
func (m *stateMachine) Restore(io.ReadCloser) error {
	r := m.snaps.swapStaged(nil)
	if err := m.latch.err(); err != nil {
		return errors.Join(err, r.Close())
	}
	rec, ok := m.snaps.newest()
	if !ok {
		return errors.Join(dfserr.Errorf(dfserr.ErrInvalid, "restore without a snapshot"), r.Close())
	}
	if err := m.cfg.FSM.Restore(r); err != nil {
		// The disk may hold either state now. The record stays, and takeReceived finds out which.
		return m.latch.fail(err)
	}
	if got := m.cfg.State.Applied(); got != rec.state {
		return m.latch.fail(dfserr.Errorf(dfserr.ErrCorrupt, "snapshot of index %d restored the state to index %d", rec.index, got))
	}
	if err := m.snaps.finishSnapshot(); err != nil {
		return m.latch.fail(err)
	}
	m.snaps.log.replaced.Store(true)
	m.handed.Store(rec.index)
	m.applied.advance(dfs.Index(rec.index))
	return nil
}

// progress is a monotonic index for which goroutines can wait. It is safe for concurrent use.
type progress struct {
	mu    sync.Mutex
	index dfs.Index       // Guarded by mu.
	grown async.Broadcast // notified by advance
}

func (p *progress) init(index dfs.Index) { p.advance(index) }

func (p *progress) get() dfs.Index {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.index
}

func (p *progress) advance(to dfs.Index) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.index = max(p.index, to)
	p.grown.Notify()
}

// wait returns when the index has reached target, ctx has ended, or stop is closed.
func (p *progress) wait(ctx context.Context, target dfs.Index, stop <-chan struct{}) error {
	for {
		p.mu.Lock()
		if p.index >= target {
			p.mu.Unlock()
			return nil
		}
		grown := p.grown.Next()
		p.mu.Unlock()
		select {
		case <-grown:
		case <-ctx.Done():
			return ctx.Err()
		case <-stop:
			return dfserr.Errorf(dfserr.ErrUnavailable, "master has failed or is closing")
		}
	}
}
