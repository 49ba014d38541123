package chunkio

import (
	"context"
	"sync"

	"dfs/internal/dfs"
)

// crowdedReads is how many reads of one chunk go on at a time after a near replica has declined
// them. Two keep a short link busy. The others choose their replica when their turn comes, by the
// load at that time.
const crowdedReads = 2

// turns limits such reads. The zero value is ready, and it is safe for concurrent use.
type turns struct {
	mu     sync.Mutex
	chunks map[dfs.ChunkID]*chunkTurns // guarded by mu
}

type chunkTurns struct {
	taken chan struct{} // holds a token for each read that has its turn
	users int           // guarded by turns.mu: those, and the reads that wait
}

// await waits for a read's turn, or until ctx ends. The caller calls done in either case.
func (t *turns) await(ctx context.Context, chunk dfs.ChunkID) (waited bool, done func()) {
	t.mu.Lock()
	c := t.chunks[chunk]
	if c == nil {
		if t.chunks == nil {
			t.chunks = map[dfs.ChunkID]*chunkTurns{}
		}
		c = &chunkTurns{taken: make(chan struct{}, crowdedReads)}
		t.chunks[chunk] = c
	}
	c.users++
	waited = c.users > crowdedReads
	t.mu.Unlock()
	leave := func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		if c.users--; c.users == 0 {
			delete(t.chunks, chunk)
		}
	}
	select {
	case c.taken <- struct{}{}:
		return waited, func() { <-c.taken; leave() }
	case <-ctx.Done():
		return waited, leave
	}
}
