package chunkio

import (
	"context"
	"sync"

	"dfs/internal/dfs"
)

// Reads of one replica that wait at the same time share a plan, as writers share an fsync in a
// group commit: one is asked for at a time, and those that come meanwhile wait for the next, which
// covers all of them. So every plan was asked for after the reads that it serves had begun. A
// mount's kernel asks for 128 KiB at a time, and for many at once.

// planKey names a replica to get plans from.
type planKey struct {
	replica Replica
	chunk   dfs.ChunkID
	version dfs.Version
}

// planning is the state of one replica while a plan of it is asked for.
type planning struct {
	done chan struct{} // closed when the plan under way is there
	next *planBatch    // the reads that wait for the plan after it; nil: none
}

// planBatch is a plan for several reads.
type planBatch struct {
	from, to int64         // in the chunk: what they need, with what lies between
	ready    chan struct{} // closed when p and err are set
	p        *plan
	err      error
}

// planner shares plans.
type planner struct {
	x *IO

	mu sync.Mutex
	m  map[planKey]*planning // guarded by mu: the replicas of which a plan is asked for
}

// get returns a plan that covers off and, unless the chunk ends or the plan would be too long, n
// bytes from there.
func (t *planner) get(ctx context.Context, l *Location, r Replica, s *server, off, n int64) (*plan, error) {
	key, n := planKey{r, l.Chunk, l.Version}, min(n, dfs.MaxPlan)
	t.mu.Lock()
	g := t.m[key]
	if g == nil {
		g = &planning{done: make(chan struct{})}
		t.m[key] = g
		t.mu.Unlock()
		p, err := t.x.plan(ctx, l, r, s, off, n)
		t.finished(key, g)
		return p, err
	}
	b := g.next
	lead := b == nil
	switch {
	case lead:
		b = &planBatch{from: off, to: off + n, ready: make(chan struct{})}
		g.next = b
	case max(b.to, off+n)-min(b.from, off) > dfs.MaxPlan: // too far from the others
		t.mu.Unlock()
		return t.x.plan(ctx, l, r, s, off, n)
	default:
		b.from, b.to = min(b.from, off), max(b.to, off+n)
	}
	t.mu.Unlock()
	if lead {
		t.lead(ctx, l, key, g, b, s)
	}
	<-b.ready // within the patience for this plan and for the one before
	if b.err == nil && off >= b.p.off+b.p.len && b.p.off+b.p.len < b.p.chunkLength {
		return t.x.plan(ctx, l, r, s, off, n) // it got too long before it came to this read
	}
	return b.p, b.err
}

// lead asks for the plan of a batch when the one before is there. That its own read is given up
// does not matter to the others.
func (t *planner) lead(ctx context.Context, l *Location, key planKey, g *planning, b *planBatch, s *server) {
	<-g.done
	t.mu.Lock()
	g = &planning{done: make(chan struct{})} // whoever comes from here on waits for another batch
	t.m[key] = g
	t.mu.Unlock()
	b.p, b.err = t.x.plan(context.WithoutCancel(ctx), l, key.replica, s, b.from, b.to-b.from)
	t.finished(key, g)
	close(b.ready)
}

// finished lets the next batch go, or forgets the replica if there is none.
func (t *planner) finished(key planKey, g *planning) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if g.next == nil {
		delete(t.m, key)
	}
	close(g.done)
}
