package replicas

import (
	"context"
	"errors"
	"slices"

	"github.com/hashicorp/go-hclog"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/chunks"
	"dfs/master/repair"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file changes chunk configurations. The caller holds the chunk's lock (Replicas.locks) from
// reading the record until the commit, so that reports about one chunk coalesce and a deletion
// never races with a copy.

// reconfigure replaces the configuration in r with the given servers, primary first, and starts
// fencing the dropped replicas. It returns the new record. The caller holds the chunk's lock.
func (co *Coordinator) reconfigure(ctx context.Context, id dfs.ChunkID, r chunks.Record, replicas []dfs.ServerID, why string) (chunks.Record, error) {
	return co.reconfigureLosing(ctx, id, r, replicas, why, nil)
}

// reconfigureLosing is reconfigure to replicas that may lack the mutations from the version
// revertedTo on, unless that is nil. Later snapshots then lose their state of the chunk.
func (co *Coordinator) reconfigureLosing(
	ctx context.Context, id dfs.ChunkID, r chunks.Record, replicas []dfs.ServerID, why string, revertedTo *uint64,
) (chunks.Record, error) {
	var dropped []dfs.ServerID
	for _, s := range r.Replicas {
		if !slices.Contains(replicas, s) {
			dropped = append(dropped, s)
		}
	}
	replicas = upToDateFirst(replicas, &r)
	co.Fleet.Exclusions.exclude(id, dropped)
	co.Fleet.Inherited.keepInherited(id, &r)
	cmd := &dfsv1.ReconfigureCommand{Chunk: uint64(id), ExpectVersion: uint64(r.Version), Replicas: dfs.Recast[uint64](replicas), RevertedTo: revertedTo}
	if err := co.Records.commit(ctx, &dfsv1.Command{Op: &dfsv1.Command_Reconfigure{Reconfigure: cmd}}); err != nil {
		if errors.Is(err, dfserr.ErrStaleVersion) || isGone(err) {
			// The command was definitely refused, so its outcome is no longer in doubt.
			co.Fleet.Exclusions.committed(id, dropped)
		}
		co.resolveSoon(id, dropped)
		return r, err
	}
	co.Fleet.Exclusions.committed(id, dropped)
	co.resolveSoon(id, dropped)
	co.Fleet.Leases.revokeLease(id)
	co.defects.dropped(id, dropped)
	now, err := co.Records.chunkRecord(id)
	if err != nil {
		return r, err
	}
	level := hclog.Info
	if co.repairs.sumsUp(why) {
		level = hclog.Debug
	}
	co.Log.Log(level, "chunk reconfigured", "chunk", id.String(), "from", r.Version, "to", now.Version,
		"replicas", len(now.Replicas), "dropped", len(dropped), "reason", why)
	co.repairs.changed(id)
	return now, nil
}

// resolveSoon resolves the exclusions of the dropped servers in the background.
func (co *Coordinator) resolveSoon(id dfs.ChunkID, dropped []dfs.ServerID) {
	for _, s := range dropped {
		co.background(func(ctx context.Context) { co.resolveExclusion(ctx, exclusion{chunk: id, server: s}) })
	}
}

// maxResolve bounds the exclusions retried per tick.
const maxResolve = 64

// retryExclusions resolves pending exclusions in the background, unless their chunks are locked.
func (co *Coordinator) retryExclusions() {
	for _, e := range co.Fleet.Exclusions.exclusions(maxResolve) {
		if unlock, ok := co.locks.TryLock(e.chunk); ok {
			unlock()
			co.background(func(ctx context.Context) { co.resolveExclusion(ctx, e) })
		}
	}
}

// resolveExclusion makes a server fence a replica that has left its chunk's configuration. The
// repair planner later decides whether to delete or complete it. If the server does not answer,
// tickLoop retries until its serving lease expires. No lock is needed: only versions below the
// current one are fenced, so a copy that joins meanwhile is unaffected.
func (co *Coordinator) resolveExclusion(ctx context.Context, e exclusion) {
	if e.unsure {
		// Once a later command of this leader is applied, the outcome of the uncertain one is
		// final.
		_, err := co.Meta.Propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_CutDone{CutDone: &dfsv1.CutDoneCommand{Chunk: uint64(e.chunk)}}})
		if err != nil && !isGone(err) {
			return
		}
		co.Fleet.Exclusions.committed(e.chunk, []dfs.ServerID{e.server})
	}
	r, err := co.Records.chunkRecord(e.chunk)
	item := replicaItem{chunk: e.chunk, version: r.Version - 1}
	switch {
	case isGone(err):
		index, err := co.Records.index()
		if err != nil {
			return
		}
		item.version = dfs.Version(index)
	case err != nil:
		return
	case slices.Contains(r.Replicas, e.server):
		co.Fleet.Exclusions.fenced(e.chunk, e.server)
		return
	}
	done, err := co.Calls.deleteReplicas(ctx, e.server, []replicaItem{item}, fenceOnly)
	if err != nil {
		co.Log.Debug("excluded replica not fenced yet", "chunk", e.chunk.String(), "server", e.server.String(), "error", err)
		return
	}
	if done[e.chunk] {
		co.Fleet.Exclusions.fenced(e.chunk, e.server)
		co.repairs.recordStray(e.chunk, repair.Stray{Server: e.server, Version: item.version})
	}
}

// activateChunk makes the primary activate the chunk's configuration, and commits the result: the
// replicas exist, a seed is stored and a pending truncation is applied. It returns the record and
// the primary's committed length. The caller must not hold the chunk's lock.
func (co *Coordinator) activateChunk(ctx context.Context, id dfs.ChunkID) (chunks.Record, int64, error) {
	for {
		r, err := co.Records.chunkRecord(id)
		if err != nil {
			return r, 0, err
		}
		if err := co.awaitFence(ctx, id, &r); err != nil {
			return r, 0, err
		}
		suspects := co.defects.suspects(id, &r)
		state, err := co.Calls.activate(ctx, co.Records.config(id, &r), suspects)
		if err == nil {
			co.defects.clearCompared(id, suspects)
			return co.activated(ctx, id, r, state)
		}
		if ctx.Err() != nil {
			return r, 0, err
		}
		if now, changed := co.recoverFrom(ctx, id, r, err); !changed {
			return now, 0, err
		}
	}
}

// recoverFrom handles a failed call from the leader to a primary, and treats an unreachable primary
// as the subject of a complaint. It reports whether the configuration has changed since r, so that
// a retry is worthwhile.
func (co *Coordinator) recoverFrom(ctx context.Context, id dfs.ChunkID, r chunks.Record, cause error) (chunks.Record, bool) {
	if now, err := co.Records.chunkRecord(id); err != nil || now.Version != r.Version {
		return now, err == nil
	}
	unreachable := errors.Is(cause, dfserr.ErrUnavailable) || errors.Is(cause, dfserr.ErrRefused) || errors.Is(cause, context.DeadlineExceeded)
	if !unreachable {
		return r, false
	}
	now, err := co.handleComplaint(ctx, complaint{chunk: id, version: r.Version, server: r.Replicas[0], reason: "master: " + cause.Error()})
	return now, err == nil && now.Version != r.Version
}

// activated commits the result of a successful activation, unless the record already shows it.
func (co *Coordinator) activated(ctx context.Context, id dfs.ChunkID, r chunks.Record, state *dfsv1.ReplicaState) (chunks.Record, int64, error) {
	length := state.GetLength()
	if r.Born && len(r.Seed) == 0 && !r.NeedsActivation {
		return r, length, nil
	}
	cmd := &dfsv1.CutDoneCommand{
		Chunk: uint64(id), CutVersion: uint64(r.TruncateVersion), SeedStored: len(r.Seed) > 0, Born: true, InStepVersion: uint64(r.Version),
	}
	if _, err := co.Meta.Propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_CutDone{CutDone: cmd}}); err != nil {
		return r, length, err
	}
	now, err := co.Records.chunkRecord(id)
	return now, length, err
}
