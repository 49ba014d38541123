package unsynced

import (
	"context"
	"maps"
	"slices"
	"sync"

	"dfs/internal/dfs"
	"dfs/master/chunks"
	"dfs/master/fsm"
	"dfs/master/internal/replica/repairer"
	"dfs/master/internal/replica/replicaenv"
	dfsv1 "dfs/proto/dfs/v1"
)

// syncLoop has all marked chunks synced, and clears their marks.
func (t *Tracker) syncLoop(ctx context.Context) {
	for range replicaenv.Ticks(ctx, dfs.SyncInterval) {
		if ids := t.marked(); len(ids) > 0 {
			r := t.syncFiles(ctx, ids)
			if err := t.commitRound(ctx, r); err != nil {
				t.Log.Debug("cannot clear the marks of synced files yet", "error", err)
			}
		}
	}
}

// rewrittenLoop starts the syncs for which Closed has asked. It leaves their marks to the next
// round, which clears them in one commit.
func (t *Tracker) rewrittenLoop(ctx context.Context) {
	for {
		select {
		case <-t.wake:
		case <-ctx.Done():
			return
		}
		t.mu.Lock()
		ids := t.rewritten
		t.rewritten = nil
		t.mu.Unlock()
		slices.Sort(ids)
		t.syncFiles(ctx, slices.Compact(ids))
	}
}

// A round is one attempt to sync some files.
type round struct {
	asked  map[dfs.ServerID][]*dfsv1.SyncedChunk // by primary
	owners map[uint64]dfs.InodeID                // of those chunks

	mu   sync.Mutex
	done map[dfs.InodeID][]*dfsv1.SyncedCommand_Chunk // guarded by mu; a file may have no chunks
}

// syncFiles asks each primary once to sync its marked chunks of some files.
func (t *Tracker) syncFiles(ctx context.Context, ids []dfs.InodeID) *round {
	r := &round{asked: map[dfs.ServerID][]*dfsv1.SyncedChunk{}, owners: map[uint64]dfs.InodeID{}, done: map[dfs.InodeID][]*dfsv1.SyncedCommand_Chunk{}}
	for _, id := range ids {
		if err := t.plan(r, id); err != nil {
			t.Log.Debug("cannot read an unsynced file", "inode", uint64(id), "error", err)
		}
	}
	var wg sync.WaitGroup
	for primary, asked := range r.asked {
		wg.Go(func() {
			synced := t.syncAt(ctx, primary, asked[:min(len(asked), dfs.MaxSyncChunks)])
			r.mu.Lock()
			defer r.mu.Unlock()
			for _, c := range synced {
				if id, ok := r.owners[c.GetChunk()]; ok {
					r.done[id] = append(r.done[id], &dfsv1.SyncedCommand_Chunk{Chunk: c.GetChunk(), Version: c.GetVersion(), Seq: c.GetSeq(), Length: c.GetLength()})
				}
			}
		})
	}
	wg.Wait()
	return r
}

// plan adds a file to a round.
func (t *Tracker) plan(r *round, id dfs.InodeID) error {
	m := t.MarkOf(id)
	if len(m.GetChunks()) == 0 && t.files.HasWriters(id) {
		return nil
	}
	v, err := t.Meta.View()
	if err != nil {
		return err
	}
	defer v.Close()
	if len(m.GetChunks()) == 0 {
		n, _, err := v.Inode(id)
		if err == nil && !n.TailOpen {
			r.done[id] = nil
		}
		return err
	}
	for _, c := range m.GetChunks() {
		rec, _, err := v.Chunk(dfs.ChunkID(c.GetChunk()))
		switch {
		case err != nil:
			return err
		case !m.Covers(&rec):
			r.done[id] = append(r.done[id], &dfsv1.SyncedCommand_Chunk{Chunk: c.GetChunk()})
		case t.maySync(dfs.ChunkID(c.GetChunk()), &rec):
			r.asked[rec.Replicas[0]] = append(r.asked[rec.Replicas[0]], &dfsv1.SyncedChunk{Chunk: c.GetChunk(), Version: uint64(rec.Version)})
			r.owners[c.GetChunk()] = id
		}
	}
	return nil
}

// maySync reports whether a chunk can be synced as it is. A sync would drop a member that is away,
// although it may just be restarting. Repair and the release of the lease deal with those.
func (t *Tracker) maySync(id dfs.ChunkID, r *chunks.Record) bool {
	away := func(s dfs.ServerID) bool { return !t.Fleet.Alive(s) }
	usable := func(s dfs.ServerID) bool { return t.repairer.Defects.StateOf(id, s, r) < repairer.DefectReadOnly }
	return !slices.ContainsFunc(r.Replicas, away) && slices.ContainsFunc(r.Replicas, usable)
}

// syncAt asks a primary to sync chunks, and returns those that are done.
func (t *Tracker) syncAt(ctx context.Context, primary dfs.ServerID, asked []*dfsv1.SyncedChunk) []*dfsv1.SyncedChunk {
	ctx, cancel := context.WithTimeout(ctx, dfs.SyncInterval)
	defer cancel()
	var reply *dfsv1.SyncChunksReply
	c, err := t.Calls.Client(primary)
	if err == nil {
		reply, err = c.SyncChunks(ctx, &dfsv1.SyncChunksRequest{Chunks: asked})
	}
	if err != nil {
		t.Log.Debug("cannot sync the chunks of closed files", "server", primary.String(), "chunks", len(asked), "error", err)
	}
	return reply.GetChunks()
}

// commitRound commits what a round has found, in as few commands as their limit allows.
func (t *Tracker) commitRound(ctx context.Context, r *round) error {
	var batch []*dfsv1.SyncedCommand_File
	size := 0
	for _, id := range slices.Sorted(maps.Keys(r.done)) {
		for left, first := r.done[id], true; first || len(left) > 0; first = false {
			n := min(len(left), fsm.MaxSynced-1)
			weight := 1 + max(n, len(t.MarkOf(id).GetChunks())) // the command rewrites the whole mark
			if size += weight; size > fsm.MaxSynced && len(batch) > 0 {
				if err := t.commit(ctx, batch...); err != nil {
					return err
				}
				batch, size = nil, weight
			}
			batch, left = append(batch, &dfsv1.SyncedCommand_File{Inode: uint64(id), Chunks: left[:n]}), left[n:]
		}
	}
	if len(batch) == 0 {
		return nil
	}
	return t.commit(ctx, batch...)
}
