package chunkio

import (
	"context"
	"sync"

	"dfs/internal/dfs"
)

// Concurrent reads of one replica share a plan, as writers share an fsync in a group commit. One
// request is in flight at a time, and reads that arrive meanwhile wait for the next, which covers
// them all. Every plan is therefore requested after the reads that it serves began. This matters
// for a mount, whose kernel issues many concurrent reads of 128 KiB.

// planKey names a replica to get plans from.
type planKey struct {
	replica Replica
	chunk   dfs.ChunkID
	version dfs.Version
	asOf    dfs.Index
}

// planning is the state of a replica with a plan request in flight.
type planning struct {
	done chan struct{} // closed when that request ends
	next *planBatch    // the reads that wait for the next plan, or nil
}

// planBatch is a plan for several reads.
type planBatch struct {
	from, to int64         // the smallest range of the chunk that covers them all
	ready    chan struct{} // closed when p and err are set
	p        *plan
	err      error
}

// planner shares plans.
type planner struct {
	x *IO

	mu sync.Mutex
	m  map[planKey]*planning // guarded by mu: replicas with a request in flight
}

// get returns a plan that covers off and, unless the chunk ends or the plan would be too long, n
// bytes from there.
func (pl *planner) get(ctx context.Context, l *Location, r Replica, s *server, off, n int64) (*plan, error) {
	key, n := planKey{r, l.Chunk, l.Version, l.AsOf}, min(n, dfs.MaxPlan)
	pl.mu.Lock()
	g := pl.m[key]
	if g == nil {
		g = &planning{done: make(chan struct{})}
		pl.m[key] = g
		pl.mu.Unlock()
		p, err := pl.x.plan(ctx, l, r, s, off, n, false)
		pl.finished(key, g)
		return p, err
	}
	b := g.next
	lead := b == nil
	switch {
	case lead:
		b = &planBatch{from: off, to: off + n, ready: make(chan struct{})}
		g.next = b
	case max(b.to, off+n)-min(b.from, off) > dfs.MaxPlan: // too far from the others
		pl.mu.Unlock()
		return pl.x.plan(ctx, l, r, s, off, n, false)
	default:
		b.from, b.to = min(b.from, off), max(b.to, off+n)
	}
	pl.mu.Unlock()
	if lead {
		pl.lead(ctx, l, key, g, b, s)
	}
	<-b.ready // bounded by the timeouts of this plan and the previous one
	if b.err == nil && off >= b.p.off+b.p.len && b.p.off+b.p.len < b.p.chunkLength {
		return pl.x.plan(ctx, l, r, s, off, n, false) // the shared plan reached its size limit before this read's range
	}
	return b.p, b.err
}

// lead requests a batch's plan once the previous request has ended. It ignores the cancellation of
// its own read, because other reads depend on the plan.
func (pl *planner) lead(ctx context.Context, l *Location, key planKey, g *planning, b *planBatch, s *server) {
	<-g.done
	pl.mu.Lock()
	g = &planning{done: make(chan struct{})} // later reads wait for another batch
	pl.m[key] = g
	pl.mu.Unlock()
	b.p, b.err = pl.x.plan(context.WithoutCancel(ctx), l, key.replica, s, b.from, b.to-b.from, false)
	pl.finished(key, g)
	close(b.ready)
}

// finished releases the next batch, or drops the replica's entry if there is none.
func (pl *planner) finished(key planKey, g *planning) {
	pl.mu.Lock()
	defer pl.mu.Unlock()
	if g.next == nil {
		delete(pl.m, key)
	}
	close(g.done)
}
