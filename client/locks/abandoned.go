package locks

import (
	"context"
	"math"
	"slices"
	"sync"
	"sync/atomic"

	"dfs/client/internal/task"
	"dfs/client/masters"
	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// What a program does to a file ends for it when it is killed, or its context ends. For the cluster
// it may be on its way still. Before others can have the file's lock, or know of a close, it has
// happened or never will: the master fences the file against writes to its chunks
// (LockRequest.fence), and the number of each call to the master is used up by one that does
// nothing.

// Abandoned is what nobody here waits for any more, and may still happen to a file.
type Abandoned struct {
	writes atomic.Uint64 // of chunks, so far
	fenced atomic.Uint64 // so many of them take no effect any more, unless they have

	mu    sync.Mutex
	calls []masters.Abandoned // guarded by mu: oldest first; the master takes none that are older than dfs.ReplyWindow
}

// lastUnfenced returns the number of the latest write that may still take effect, 0 when there is none.
func (g *Abandoned) lastUnfenced() uint64 {
	fenced, writes := g.fenced.Load(), g.writes.Load()
	if writes == fenced {
		return 0
	}
	return writes
}

// markFenced notes that the first n writes take no effect any more.
func (g *Abandoned) markFenced(n uint64) {
	for old := g.fenced.Load(); old < n && !g.fenced.CompareAndSwap(old, n); old = g.fenced.Load() {
	}
}

// pendingCalls returns the calls that may still be carried out.
func (g *Abandoned) pendingCalls() []masters.Abandoned {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.Clone(g.calls)
}

// Write notes a write to a chunk that was given up.
func (g *Abandoned) Write() { g.writes.Add(1) }

// Call notes a call to a master that was.
func (g *Abandoned) Call(call masters.Abandoned) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.calls = append(g.calls[max(0, len(g.calls)-dfs.ReplyWindow):], call)
}

func (g *Abandoned) remove(call masters.Abandoned) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.calls = slices.DeleteFunc(g.calls, func(c masters.Abandoned) bool { return c == call })
}

// noopLock is a lock that nobody has: to unlock it changes nothing.
func noopLock() *dfsv1.LockSpec {
	return &dfsv1.LockSpec{Posix: true, Owner: task.ID(), Last: math.MaxInt64}
}

// consumeSeqs returns when no call about the file is carried out any more that was given up.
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

// Fence returns when nothing changes the file any more that this client has given up: a program
// that hears of the end of another, or of a close, may have another client write the file next.
func (h Handle) Fence(ctx context.Context) {
	if h.abandoned.lastUnfenced() == 0 && len(h.abandoned.pendingCalls()) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, h.t.callTimeout) // without a master others wait, too, and this goes on
	defer cancel()
	if err := h.Release(ctx, noopLock()); err != nil {
		h.t.log.Warn("a change of a file that was given up may still take effect", "inode", h.inode, "error", err)
	}
}
