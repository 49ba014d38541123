package replicas

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/hashicorp/go-hclog"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/chunks"
	"dfs/master/fsm"
	"dfs/master/repair"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file changes chunk configurations. The caller holds the chunk's lock (Replicas.locks) from
// reading the record until the commit, so that reports about one chunk coalesce and a deletion
// never races with a copy.

// config converts a chunk's record to a configuration for a client or a chunkserver.
func (rs *Replicas) config(id dfs.ChunkID, r *chunks.Record) *dfsv1.ChunkConfig {
	c := fsm.ConfigOf(id, r)
	rs.Fill(c)
	return c
}

// reasonRepair begins the reason for a configuration that the repair planner has asked for.
const reasonRepair = "repair: "

// reconfigure replaces the configuration in r with the given servers, primary first, and starts
// fencing the dropped replicas. It returns the new record. The caller holds the chunk's lock.
func (rs *Replicas) reconfigure(ctx context.Context, id dfs.ChunkID, r chunks.Record, replicas []dfs.ServerID, why string) (chunks.Record, error) {
	return rs.reconfigureLosing(ctx, id, r, replicas, why, nil)
}

// reconfigureLosing is reconfigure to replicas that may lack the mutations from the version
// revertedTo on, unless that is nil. Later snapshots then lose their state of the chunk.
func (rs *Replicas) reconfigureLosing(
	ctx context.Context, id dfs.ChunkID, r chunks.Record, replicas []dfs.ServerID, why string, revertedTo *uint64,
) (chunks.Record, error) {
	var dropped []dfs.ServerID
	for _, s := range r.Replicas {
		if !slices.Contains(replicas, s) {
			dropped = append(dropped, s)
		}
	}
	replicas = upToDateFirst(replicas, &r)
	rs.fleet.exclude(id, dropped)
	rs.fleet.keepInherited(id, &r)
	cmd := &dfsv1.ReconfigureCommand{Chunk: uint64(id), ExpectVersion: uint64(r.Version), Replicas: dfs.Recast[uint64](replicas), RevertedTo: revertedTo}
	if err := rs.commit(ctx, &dfsv1.Command{Op: &dfsv1.Command_Reconfigure{Reconfigure: cmd}}); err != nil {
		if errors.Is(err, dfserr.ErrStaleVersion) || isGone(err) {
			// The command was definitely refused, so its outcome is no longer in doubt.
			rs.fleet.committed(id, dropped)
		}
		rs.resolveSoon(id, dropped)
		return r, err
	}
	rs.fleet.committed(id, dropped)
	rs.resolveSoon(id, dropped)
	rs.fleet.revokeLease(id)
	for _, s := range dropped {
		// A read-only replica cannot be deleted, so its other defects would keep the server's other
		// disks suspect forever.
		if rs.repairs.defectsOf(id, s)&defectReadOnly != 0 {
			rs.repairs.updateDefects(id, s, 0, defectUnsynced|defectStale)
		}
	}
	now, err := rs.chunkRecord(id)
	if err != nil {
		return r, err
	}
	level := hclog.Info
	if strings.HasPrefix(why, reasonRepair) && rs.repairs.status().Chunks > fewChunks {
		level = hclog.Debug // logCopies sums these up
	}
	rs.cfg.Log.Log(level, "chunk reconfigured", "chunk", id.String(), "from", r.Version, "to", now.Version,
		"replicas", len(now.Replicas), "dropped", len(dropped), "reason", why)
	rs.repairs.changed(id)
	return now, nil
}

// resolveSoon resolves the exclusions of the dropped servers in the background.
func (rs *Replicas) resolveSoon(id dfs.ChunkID, dropped []dfs.ServerID) {
	for _, s := range dropped {
		rs.background(func(ctx context.Context) { rs.resolveExclusion(ctx, exclusion{chunk: id, server: s}) })
	}
}

// resolveExclusion makes a server fence a replica that has left its chunk's configuration. The
// repair planner later decides whether to delete or complete it. If the server does not answer,
// tickLoop retries until its serving lease expires. No lock is needed: only versions below the
// current one are fenced, so a copy that joins meanwhile is unaffected.
func (rs *Replicas) resolveExclusion(ctx context.Context, e exclusion) {
	if e.unsure {
		// Once a later command of this leader is applied, the outcome of the uncertain one is
		// final.
		_, err := rs.meta.Propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_CutDone{CutDone: &dfsv1.CutDoneCommand{Chunk: uint64(e.chunk)}}})
		if err != nil && !isGone(err) {
			return
		}
		rs.fleet.committed(e.chunk, []dfs.ServerID{e.server})
	}
	r, err := rs.chunkRecord(e.chunk)
	item := replicaItem{chunk: e.chunk, version: r.Version - 1}
	switch {
	case isGone(err):
		index, err := rs.index()
		if err != nil {
			return
		}
		item.version = dfs.Version(index)
	case err != nil:
		return
	case slices.Contains(r.Replicas, e.server):
		rs.fleet.fenced(e.chunk, e.server)
		return
	}
	done, err := rs.deleteReplicas(ctx, e.server, []replicaItem{item}, fenceOnly)
	if err != nil {
		rs.cfg.Log.Debug("excluded replica not fenced yet", "chunk", e.chunk.String(), "server", e.server.String(), "error", err)
		return
	}
	if done[e.chunk] {
		rs.fleet.fenced(e.chunk, e.server)
		rs.repairs.recordStray(e.chunk, repair.Stray{Server: e.server, Version: item.version})
	}
}

// activateChunk makes the primary activate the chunk's configuration, and commits the result: the
// replicas exist, a seed is stored and a pending truncation is applied. It returns the record and
// the primary's committed length. The caller must not hold the chunk's lock.
func (rs *Replicas) activateChunk(ctx context.Context, id dfs.ChunkID) (chunks.Record, int64, error) {
	for {
		r, err := rs.chunkRecord(id)
		if err != nil {
			return r, 0, err
		}
		if err := rs.awaitFence(ctx, id, &r); err != nil {
			return r, 0, err
		}
		suspects := rs.suspects(id, &r)
		state, err := rs.activate(ctx, rs.config(id, &r), suspects)
		if err == nil {
			rs.clearCompared(id, suspects)
			return rs.activated(ctx, id, r, state)
		}
		if ctx.Err() != nil {
			return r, 0, err
		}
		if now, changed := rs.recoverFrom(ctx, id, r, err); !changed {
			return now, 0, err
		}
	}
}

// recoverFrom handles a failed call from the leader to a primary, and treats an unreachable primary
// as the subject of a complaint. It reports whether the configuration has changed since r, so that
// a retry is worthwhile.
func (rs *Replicas) recoverFrom(ctx context.Context, id dfs.ChunkID, r chunks.Record, cause error) (chunks.Record, bool) {
	if now, err := rs.chunkRecord(id); err != nil || now.Version != r.Version {
		return now, err == nil
	}
	unreachable := errors.Is(cause, dfserr.ErrUnavailable) || errors.Is(cause, dfserr.ErrRefused) || errors.Is(cause, context.DeadlineExceeded)
	if !unreachable {
		return r, false
	}
	now, err := rs.handleComplaint(ctx, complaint{chunk: id, version: r.Version, server: r.Replicas[0], reason: "master: " + cause.Error()})
	return now, err == nil && now.Version != r.Version
}

// activated commits the result of a successful activation, unless the record already shows it.
func (rs *Replicas) activated(ctx context.Context, id dfs.ChunkID, r chunks.Record, state *dfsv1.ReplicaState) (chunks.Record, int64, error) {
	length := state.GetLength()
	if r.Born && len(r.Seed) == 0 && !r.NeedsActivation {
		return r, length, nil
	}
	cmd := &dfsv1.CutDoneCommand{
		Chunk: uint64(id), CutVersion: uint64(r.TruncateVersion), SeedStored: len(r.Seed) > 0, Born: true, InStepVersion: uint64(r.Version),
	}
	if _, err := rs.meta.Propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_CutDone{CutDone: cmd}}); err != nil {
		return r, length, err
	}
	now, err := rs.chunkRecord(id)
	return now, length, err
}
