package chunkserver

import (
	"context"
	"sync"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// syncActivations bounds the chunks that one SyncChunks activates at a time. After a restart all
// of them need that, and each reads its logs.
const syncActivations = 8

// SyncChunks syncs all replicas of the chunks of recently closed files. It starts their syncs
// together, so that each disk needs few flushes (store.Replica.SyncBatched).
func (h *handlers) SyncChunks(ctx context.Context, req *dfsv1.SyncChunksRequest) (*dfsv1.SyncChunksReply, error) {
	if n := len(req.GetChunks()); n > dfs.MaxSyncChunks {
		return nil, dfserr.Errorf(dfserr.ErrTooBig, "sync %d chunks, the limit is %d", n, dfs.MaxSyncChunks)
	}
	ctx, cancel := context.WithTimeout(ctx, dfs.SyncChunksTime)
	defer cancel()
	var wg sync.WaitGroup
	var mu sync.Mutex // guards reply
	reply, activating := &dfsv1.SyncChunksReply{}, make(async.Slots, syncActivations)
	for _, wanted := range req.GetChunks() {
		c, err := h.srv.chunks.acquire(dfs.ChunkID(wanted.GetChunk()))
		if err != nil {
			continue
		}
		wg.Go(func() {
			defer h.srv.chunks.release(c)
			if synced := c.syncInBackground(ctx, dfs.Version(wanted.GetVersion()), activating); synced != nil {
				mu.Lock()
				defer mu.Unlock()
				reply.Chunks = append(reply.Chunks, synced)
			}
		})
	}
	wg.Wait()
	return reply, nil
}

// syncInBackground returns the state that all replicas have synced, or nil if it has failed. It is
// no use of an active chunk, so the lease ends when it would have.
func (c *chunk) syncInBackground(ctx context.Context, version dfs.Version, activating async.Slots) *dfsv1.SyncedChunk {
	v, state := c.committedState(version)
	if state == nil {
		if activating.Take(ctx) != nil {
			return nil
		}
		if ctx.Err() == nil {
			_, _ = c.primaryView(ctx, version) // after an error there is still no state
		}
		activating.Release()
		v, state = c.committedState(version)
	}
	if state == nil || c.syncAll(ctx, v, false) != nil {
		return nil
	}
	return state
}

// committedState returns what every replica has, or nil unless this server is the active primary
// of at least the given version.
func (c *chunk) committedState(version dfs.Version) (view, *dfsv1.SyncedChunk) {
	now := c.srv.boot.Now()
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.usableLocked(now) || c.promised < version {
		return view{}, nil
	}
	v, _ := c.viewLocked(now)
	return v, &dfsv1.SyncedChunk{Chunk: uint64(c.id), Version: uint64(c.promised), Seq: uint64(c.committed), Length: c.commitLen}
}
