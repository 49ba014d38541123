package replicas

import (
	"context"
	"errors"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	"dfs/master/chunks"
	"dfs/master/fsm"
)

// Making sure that what was valid is so no more: writes under an old version, and reads of what was
// cut off.

// Fence gives a chunk a new version with the same replicas and makes it effective, so that no write
// under the old one can succeed any more. It returns the new record and the committed length in
// bytes.
func (rs *Replicas) Fence(ctx context.Context, id dfs.ChunkID) (chunks.Record, int64, error) {
	r, err := rs.chunkRecord(id)
	if err == nil {
		err = rs.supersede(ctx, id, r.Version)
	}
	if err != nil {
		return r, 0, err
	}
	return rs.activateChunk(ctx, id)
}

// Retire is Fence for who does not need the chunk and must not wait until it can be used again.
// When its replicas cannot be brought into step it returns once none of them takes writes before
// its server has asked the master for the new version. ErrNotExist: the chunk has gone.
func (rs *Replicas) Retire(ctx context.Context, id dfs.ChunkID) error {
	r, err := rs.chunkRecord(id)
	if err == nil {
		err = rs.supersede(ctx, id, r.Version)
	}
	if err != nil {
		return err
	}
	pause := rpc.Backoff{First: 10 * time.Millisecond, Last: 500 * time.Millisecond}
	for {
		r, _, err := rs.activateChunk(ctx, id)
		if err == nil || isGone(err) || rs.oldVersionsFenced(ctx, id, &r) {
			return nil
		}
		if pause.Wait(ctx) != nil {
			return err
		}
	}
}

// oldVersionsFenced reports whether no replica of a chunk is in use under a version before that of r: each
// server says so, or has no serving lease.
func (rs *Replicas) oldVersionsFenced(ctx context.Context, id dfs.ChunkID, r *chunks.Record) bool {
	return !slices.ContainsFunc(r.Replicas, func(s dfs.ServerID) bool {
		if rs.fleet.servingLeaseExpired(s) {
			return false
		}
		done, err := rs.deleteReplicas(ctx, s, []replicaItem{{id, r.Version - 1}}, fenceOnly)
		return err != nil || !done[id]
	})
}

// servingLeaseExpired reports whether a server has no serving lease. It asks the master before it uses a replica
// again.
func (f *fleet) servingLeaseExpired(id dfs.ServerID) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	now := time.Now()
	return !f.state.ReadFenceAt(id, now).After(now)
}

// supersede gives a chunk a new version with the same replicas, unless it has a higher one than it
// is said to have.
func (rs *Replicas) supersede(ctx context.Context, id dfs.ChunkID, version dfs.Version) error {
	unlock, err := rs.locks.Lock(ctx, id)
	if err != nil {
		return err
	}
	defer unlock()
	r, err := rs.chunkRecord(id)
	if err != nil || r.Version > version {
		return err
	}
	_, err = rs.reconfigure(ctx, id, r, chain(r.Replicas, rs.fleet.alive), "writers have gone")
	if errors.Is(err, dfserr.ErrStaleVersion) {
		return nil // a truncation has given it one
	}
	return err
}

// MakeCut has the cut made that is pending on a chunk, if any. ErrNotExist: the chunk has gone.
func (rs *Replicas) MakeCut(ctx context.Context, id dfs.ChunkID) error {
	r, err := rs.chunkRecord(id)
	if err != nil || r.CutVersion == 0 {
		return err
	}
	rs.fleet.revokeLease(id)
	_, _, err = rs.activateChunk(ctx, id)
	return err
}

// OutlastFormer returns when no chunkserver serves reads or takes writes any more under a lease
// from the leader before this one.
func (rs *Replicas) OutlastFormer(ctx context.Context) error {
	return rs.fleet.awaitFence(ctx, 0, true) // there is no chunk 0: nothing else is waited for
}

// awaitFence waits until no replica outside a chunk's configuration can be served
// (fleet.awaitFence). Only a chunk that is older than this reign, and has another configuration
// than its first, can have exclusions that this leader knows nothing of.
func (rs *Replicas) awaitFence(ctx context.Context, id dfs.ChunkID, r *chunks.Record) error {
	return rs.fleet.awaitFence(ctx, id, r.Birth <= rs.beganAt && r.Version != dfs.Version(r.Birth))
}

// fenceBatch bounds one call to a server, and fenceParallel how many servers are called at a time.
const (
	fenceBatch    = 1024
	fenceParallel = 32
)

// FenceDropped returns when the chunks that the command at index has cut off take no writes and
// answer no reads any more: each server with a replica was told, or cannot serve any longer. It is
// the command of a truncation, which is not over before; one that removes a name leaves those who
// have the file open alone. inherited says that the leader before this one may have cut off other
// chunks for the same request.
func (rs *Replicas) FenceDropped(ctx context.Context, index dfs.Index, inherited bool) error {
	v, err := rs.meta.View()
	if err != nil {
		return err
	}
	var dropped []dfs.ChunkID
	perServer := map[dfs.ServerID][]replicaItem{}
	err = v.GarbageList(fsm.GarbageID{Index: index}, func(id fsm.GarbageID, g chunks.Garbage) bool {
		if id.Index != index {
			return false
		}
		dropped = append(dropped, id.Chunk)
		for _, s := range g.Replicas {
			perServer[s] = append(perServer[s], replicaItem{id.Chunk, dfs.Version(index)})
		}
		// A server that has had a gap in its leases since asks for the chunk and learns that it is
		// gone; any other gets no further lease until it was told.
		rs.fleet.exclude(id.Chunk, g.Replicas)
		rs.fleet.committed(id.Chunk, g.Replicas)
		return true
	})
	v.Close()
	if err != nil || len(dropped) == 0 {
		return err
	}
	rs.background(func(ctx context.Context) {
		var g errgroup.Group
		g.SetLimit(fenceParallel)
		for server, items := range perServer {
			g.Go(func() error {
				rs.fenceAt(ctx, server, items)
				return nil
			})
		}
		_ = g.Wait() // its functions return no errors
	})
	for _, id := range dropped {
		rs.fleet.forgetLeases(id)
		if err := rs.fleet.awaitFence(ctx, id, inherited); err != nil {
			return dfserr.Errorf(dfserr.ErrBusy, "chunk %s was cut off and may still be read (%v)", id, err)
		}
	}
	return nil
}

// fenceAt has one server fence replicas of chunks that are gone. Those that it does not confirm
// remain exclusions.
func (rs *Replicas) fenceAt(ctx context.Context, server dfs.ServerID, items []replicaItem) {
	for len(items) > 0 {
		batch := items[:min(len(items), fenceBatch)]
		items = items[len(batch):]
		done, err := rs.deleteReplicas(ctx, server, batch, fenceOnly)
		if err != nil {
			rs.cfg.Log.Debug("chunks that were cut off are not fenced yet", "server", server.String(), "chunks", len(batch), "error", err)
			return
		}
		for _, it := range batch {
			if done[it.chunk] {
				rs.fleet.fenced(it.chunk, server)
			}
		}
	}
}
