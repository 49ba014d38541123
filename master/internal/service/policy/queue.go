package policy

import (
	"context"
	"sync"
	"sync/atomic"

	"dfs/internal/async"
	"dfs/internal/dfs"
)

// A queue takes up to maxQueuedPerTree chunks of one tree, which outlasts a pass over a million
// files. Once it has maxQueued, it takes only the first few of each tree. The next pass finds the
// others.
const (
	maxQueued        = 1 << 17
	maxQueuedPerTree = 1 << 15
	minQueuedPerTree = 16
)

// queue holds chunks for workers. The trees take turns, so that a new policy does not wait for the
// backlog of another. It is safe for concurrent use.
type queue struct {
	ready chan struct{} // capacity 1; wakes serve

	mu     sync.Mutex
	byTree map[dfs.InodeID][]dfs.ChunkID // guarded by mu; no list is empty
	turns  []dfs.InodeID                 // guarded by mu; the keys of byTree
	has    map[dfs.ChunkID]struct{}      // guarded by mu; the chunks in byTree, and those that workers have
}

func newQueue() *queue {
	return &queue{ready: make(chan struct{}, 1), byTree: map[dfs.InodeID][]dfs.ChunkID{}, has: map[dfs.ChunkID]struct{}{}}
}

// add queues a chunk, unless the queue has it or is full. It reports whether it did.
func (q *queue) add(tree dfs.InodeID, id dfs.ChunkID) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	list := q.byTree[tree]
	if _, ok := q.has[id]; ok || len(list) >= maxQueuedPerTree || len(q.has) >= maxQueued && len(list) >= minQueuedPerTree {
		return false
	}
	if len(list) == 0 {
		q.turns = append(q.turns, tree)
	}
	q.byTree[tree], q.has[id] = append(list, id), struct{}{}
	async.Wake(q.ready)
	return true
}

// take removes the next chunk. It cannot be queued again until the caller calls finish.
func (q *queue) take() (id dfs.ChunkID, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.turns) == 0 {
		return 0, false
	}
	tree := q.turns[0]
	list := q.byTree[tree]
	if q.turns = q.turns[1:]; len(list) > 1 {
		q.byTree[tree], q.turns = list[1:], append(q.turns, tree)
	} else {
		delete(q.byTree, tree)
	}
	return list[0], true
}

func (q *queue) finish(id dfs.ChunkID) {
	q.mu.Lock()
	defer q.mu.Unlock()
	delete(q.has, id)
}

// serve passes the chunks to do, up to limit at a time, until ctx ends.
func (q *queue) serve(ctx context.Context, limit func() int, do func(context.Context, dfs.ChunkID)) {
	var wg sync.WaitGroup
	defer wg.Wait()
	var running atomic.Int64
	for ctx.Err() == nil {
		for ctx.Err() == nil && int(running.Load()) < limit() {
			id, ok := q.take()
			if !ok {
				break
			}
			running.Add(1)
			wg.Go(func() {
				do(ctx, id)
				q.finish(id)
				running.Add(-1)
				async.Wake(q.ready)
			})
		}
		select {
		case <-q.ready:
		case <-ctx.Done():
		}
	}
}
