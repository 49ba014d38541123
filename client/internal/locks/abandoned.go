package locks

import (
	"context"
	"math"
	"slices"
	"sync"
	"sync/atomic"

	"dfs/client/internal/masters"
	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// When a program is killed or its context ends, its changes may still be in flight. Before another
// client can get the file's lock or learn of a close, each such change must either have taken
// effect or never do so. For chunk writes, the leader fences the file (LockRequest.fence). For an
// RPC to the leader, the client consumes its sequence number with a no-op.

// Abandoned tracks a file's changes whose callers have stopped waiting, and that may still take
// effect.
type Abandoned struct {
	writes atomic.Uint64 // abandoned chunk writes so far
	fenced atomic.Uint64 // how many of them are fenced

	mu    sync.Mutex
	calls []masters.Abandoned // guarded by mu: oldest first; the leader rejects any older than dfs.ReplyWindow
}

// lastUnfenced returns the number of the latest write that may still take effect, or 0.
func (a *Abandoned) lastUnfenced() uint64 {
	fenced, writes := a.fenced.Load(), a.writes.Load()
	if writes == fenced {
		return 0
	}
	return writes
}

// markFenced records that the first n writes are fenced.
func (a *Abandoned) markFenced(n uint64) {
	for old := a.fenced.Load(); old < n && !a.fenced.CompareAndSwap(old, n); old = a.fenced.Load() {
	}
}

// pendingCalls returns the abandoned RPCs that may still be applied.
func (a *Abandoned) pendingCalls() []masters.Abandoned {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.Clone(a.calls)
}

// Write records an abandoned chunk write.
func (a *Abandoned) Write() { a.writes.Add(1) }

// Call records an abandoned RPC to the leader.
func (a *Abandoned) Call(call masters.Abandoned) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.calls = append(a.calls[max(0, len(a.calls)-dfs.ReplyWindow):], call)
}

func (a *Abandoned) remove(call masters.Abandoned) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.calls = slices.DeleteFunc(a.calls, func(c masters.Abandoned) bool { return c == call })
}

// noopLock returns a lock with a fresh owner, so that unlocking it changes nothing.
func noopLock() *dfsv1.LockSpec {
	return &dfsv1.LockSpec{Posix: true, Owner: dfs.RandomID(), Last: math.MaxInt64}
}

// consumeSeqs fences all abandoned RPCs about the file.
func (h Handle) consumeSeqs(ctx context.Context, r masters.Ready, s *masters.Session) error {
	for _, call := range h.abandoned.pendingCalls() {
		err := r.ConsumeSeq(ctx, s, call, func(ctx context.Context, m dfsv1.MasterClient, header *dfsv1.MutationHeader) error {
			_, err := m.Lock(ctx, &dfsv1.LockRequest{Header: header, Inode: uint64(h.inode), Lock: noopLock(), Unlock: true})
			return err
		})
		if err != nil {
			return err
		}
		h.abandoned.remove(call)
	}
	return nil
}

// Fence returns once none of this client's abandoned changes can affect the file. A program that
// sees a close, or the exit of another program, may next write the file through another client.
func (h Handle) Fence(ctx context.Context) {
	if h.abandoned.lastUnfenced() == 0 && len(h.abandoned.pendingCalls()) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, h.t.callTimeout) // the release continues; without a leader, other clients wait too
	defer cancel()
	if err := h.Release(ctx, noopLock()); err != nil {
		h.t.log.Warn("an abandoned change to a file may still take effect", "inode", h.inode, "error", err)
	}
}
