package chunkconfigs

import (
	"cmp"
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
	"dfs/master/internal/replica/chunkcalls"
	"dfs/master/internal/replica/records"
)

// This file has the fencing operations. They stop writes under old versions, and reads of chunks
// that a truncation has deleted.

// Fence gives a chunk a new version with the same replicas and activates it, so that no write under
// the old version can succeed. It returns the new record and the committed length in bytes.
func (co *Coordinator) Fence(ctx context.Context, id dfs.ChunkID) (chunks.Record, int64, error) {
	r, err := co.Records.Owned(id)
	if err == nil {
		err = co.supersede(ctx, id, r.Version)
	}
	if err != nil {
		return r, 0, err
	}
	return co.Activate(ctx, id)
}

// Retire is Fence for a caller that does not need the chunk and must not wait until it is usable
// again. If the activation fails, Retire returns once no replica can accept a write without first
// asking the leader for the new version. It returns ErrNotExist if the chunk was deleted.
func (co *Coordinator) Retire(ctx context.Context, id dfs.ChunkID) error {
	r, err := co.Records.Chunk(id)
	if err == nil {
		err = co.supersede(ctx, id, r.Version)
	}
	if err != nil {
		return err
	}
	return co.retireOldVersions(ctx, id)
}

// Freeze gives a chunk a new version, and fences the old ones without an activation. Its logs then
// stay as they are until the next lease. The caller holds the chunk's lock.
func (co *Coordinator) Freeze(ctx context.Context, id dfs.ChunkID, r chunks.Record) (chunks.Record, error) {
	r, err := co.Reconfigure(ctx, id, r, r.Replicas, PowerFailure)
	if err == nil && !co.oldVersionsFenced(ctx, id, &r) {
		err = dfserr.Errorf(dfserr.ErrBusy, "chunk %s may still be written under an old version", id)
	}
	return r, err
}

// retireOldVersions is the part of Retire that follows the new version.
func (co *Coordinator) retireOldVersions(ctx context.Context, id dfs.ChunkID) error {
	pause := rpc.Backoff{First: 10 * time.Millisecond, Last: 500 * time.Millisecond}
	for {
		r, _, err := co.Activate(ctx, id)
		if err == nil && r.Coded != nil {
			if err = co.fenceFragmentServers(ctx, id); !records.IsGone(err) {
				return err
			}
		}
		if err == nil || records.IsGone(err) || co.oldVersionsFenced(ctx, id, &r) {
			return nil
		}
		if pause.Wait(ctx) != nil {
			return err
		}
	}
}

// oldVersionsFenced fences a chunk's replicas below the version of r. It reports whether every
// member has confirmed this, has adopted that version or has no serving lease.
func (co *Coordinator) oldVersionsFenced(ctx context.Context, id dfs.ChunkID, r *chunks.Record) bool {
	if len(r.Replicas) == 0 { // the record could not be read
		return false
	}
	return !slices.ContainsFunc(r.Replicas, func(s dfs.ServerID) bool {
		if co.Fleet.ServingLeaseExpired(s) {
			return false
		}
		done, err := co.Calls.Delete(ctx, s, []chunkcalls.Item{{Chunk: id, Version: r.Version - 1}}, chunkcalls.FenceOnly)
		if err != nil || done[id] {
			return err != nil
		}
		// A replica refuses the fence if the failed activation has already prepared it.
		log, err := co.Calls.Stat(ctx, s, id)
		if records.IsGone(err) {
			return !r.Born // no write creates the log of a born chunk
		}
		return err != nil || dfs.Version(log.GetVersion()) < r.Version
	})
}

// supersede gives a chunk a new version with the same replicas, unless its version is already
// higher than the given one. A coded chunk gets none, because its decode will give it one.
func (co *Coordinator) supersede(ctx context.Context, id dfs.ChunkID, version dfs.Version) error {
	unlock, err := co.Locks.Lock(ctx, id)
	if err != nil {
		return err
	}
	defer unlock()
	r, err := co.Records.Chunk(id)
	if err != nil || r.Version > version || r.Coded != nil {
		return err
	}
	_, err = co.Reconfigure(ctx, id, r, records.Preferring(r.Replicas, co.Fleet.Alive), "its writers are gone")
	if errors.Is(err, dfserr.ErrStaleVersion) {
		return nil // a truncation has already given it a new version
	}
	return err
}

// ApplyTruncation makes the primary apply the chunk's pending truncation, if any. It returns
// ErrNotExist if the chunk was deleted, and ErrUnsyncedLost if it is lost.
func (co *Coordinator) ApplyTruncation(ctx context.Context, id dfs.ChunkID) error {
	r, err := co.Records.Chunk(id)
	if err != nil || r.TruncateVersion == 0 {
		return err
	}
	co.Fleet.Leases.Revoke(id)
	r, _, err = co.Activate(ctx, id)
	if errors.Is(err, dfserr.ErrNoReplica) {
		return cmp.Or(co.CheckTruncation(ctx, id, r.TruncateLength), err)
	}
	return err
}

// awaitFence waits until no replica outside a chunk's configuration can be served
// (Exclusions.AwaitFence). A chunk can have exclusions unknown to this leader only if it predates
// this term and has been reconfigured.
func (co *Coordinator) awaitFence(ctx context.Context, id dfs.ChunkID, r *chunks.Record) error {
	return co.Fleet.Exclusions.AwaitFence(ctx, id, r.Birth <= co.BeganAt && r.Version != dfs.Version(r.Birth))
}

// fenceBatch bounds the replicas in one call, and fenceParallel the servers called at a time.
const (
	fenceBatch    = 1024
	fenceParallel = 32
)

// FenceDropped waits until the chunks that the command at index deleted accept no writes and serve
// no reads: each of their servers has confirmed the fence or has no serving lease. A truncation is
// not complete before that. Removing a name needs no fence, because it does not affect clients that
// have the file open. inherited means that the previous leader may have deleted other chunks for
// the same request.
func (co *Coordinator) FenceDropped(ctx context.Context, index dfs.Index, inherited bool) error {
	v, err := co.Meta.View()
	if err != nil {
		return err
	}
	var dropped []dfs.ChunkID
	perServer := map[dfs.ServerID][]chunkcalls.Item{}
	err = v.GarbageList(fsm.GarbageID{Index: index}, func(id fsm.GarbageID, g chunks.Garbage) bool {
		if id.Index != index {
			return false
		}
		if id.Chunk.IsStripe() { // clients read it under the id of its chunk
			return true
		}
		dropped = append(dropped, id.Chunk)
		for _, s := range g.Replicas {
			perServer[s] = append(perServer[s], chunkcalls.Item{Chunk: id.Chunk, Version: dfs.Version(index)})
		}
		// A server that has had a gap in its serving lease looks the chunk up and learns that it is
		// gone. Any other server gets no further lease until it confirms the fence.
		co.Fleet.Exclusions.Committed(co.Fleet.Exclusions.Add(id.Chunk, g.Replicas)...)
		return true
	})
	var ownerless []dfs.ChunkID
	if err == nil {
		ownerless, err = v.TruncatedOwnerless(index)
	}
	v.Close()
	if err != nil || len(dropped)+len(ownerless) == 0 {
		return err
	}
	co.Go(func(ctx context.Context) {
		var g errgroup.Group
		g.SetLimit(fenceParallel)
		for server, items := range perServer {
			g.Go(func() error {
				co.fenceAt(ctx, server, items)
				return nil
			})
		}
		_ = g.Wait() // the functions return no errors
	})
	for _, id := range dropped {
		co.Fleet.Leases.Forget(id)
		if err := co.Fleet.Exclusions.AwaitFence(ctx, id, inherited); err != nil {
			return dfserr.Errorf(dfserr.BusyAfter(err), "chunk %s was removed by a truncation but may still be read (%v)", id, err)
		}
	}
	return co.fenceOwnerless(ctx, ownerless)
}

// fenceAt makes one server fence its replicas of deleted chunks. Replicas that it does not confirm
// remain exclusions.
func (co *Coordinator) fenceAt(ctx context.Context, server dfs.ServerID, items []chunkcalls.Item) {
	for batch := range slices.Chunk(items, fenceBatch) {
		done, err := co.Calls.Delete(ctx, server, batch, chunkcalls.FenceOnly)
		if err != nil {
			co.Log.Debug("cannot fence truncated chunks yet", "server", server.String(), "chunks", len(batch), "error", err)
			return
		}
		for _, it := range batch {
			if done[it.Chunk] {
				co.Fleet.Exclusions.Fenced(it.Chunk, server)
			}
		}
	}
}

// fenceOwnerless waits until the chunks that a truncation has left to snapshots accept no writes,
// and serve no reads of the live file.
func (co *Coordinator) fenceOwnerless(ctx context.Context, ids []dfs.ChunkID) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(fenceParallel)
	for _, id := range ids {
		g.Go(func() error {
			if err := co.retireOldVersions(ctx, id); err != nil {
				return dfserr.Errorf(dfserr.BusyAfter(err), "chunk %s was removed by a truncation but may still be read (%v)", id, err)
			}
			return nil
		})
	}
	return g.Wait()
}
