package chunkconfigs

import (
	"context"
	"errors"
	"slices"

	"github.com/hashicorp/go-hclog"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/chunks"
	"dfs/master/internal/replica/chunkcalls"
	"dfs/master/internal/replica/fleet"
	"dfs/master/internal/replica/records"
	"dfs/master/internal/replica/repairplan"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file changes chunk configurations. The caller holds the chunk's lock (Env.Locks) from
// reading the record until the commit, so that reports about one chunk coalesce and a deletion
// never races with a copy.

// Reconfigure replaces the configuration in r with the given servers, primary first, and starts
// fencing the dropped replicas. It returns the new record, or ErrNoReplica if the chunk cannot do
// without a member that would leave. The caller holds the chunk's lock.
func (co *Coordinator) Reconfigure(ctx context.Context, id dfs.ChunkID, r chunks.Record, replicas []dfs.ServerID, why string) (chunks.Record, error) {
	return co.ReconfigureLosing(ctx, id, r, replicas, why, nil)
}

// PowerFailure is the reason of the reconfigurations that follow one. The leader logs their files
// instead.
const PowerFailure = "a power failure has taken unsynced writes"

// Loss is a loss of writes that an administrator or the recovery from a power failure accepts.
type Loss struct {
	// RevertedTo, if not nil, is the version from which the replicas may lack synced mutations.
	// Later snapshots then lose their state of the chunk.
	RevertedTo *uint64
	// Survivor, if not nil, is the log with which the chunk continues.
	Survivor *dfsv1.SurvivingLog
}

// ReconfigureLosing is Reconfigure to replicas that may lack writes, unless loss is nil.
func (co *Coordinator) ReconfigureLosing(
	ctx context.Context, id dfs.ChunkID, r chunks.Record, replicas []dfs.ServerID, why string, loss *Loss,
) (chunks.Record, error) {
	var dropped []dfs.ServerID
	for _, s := range r.Replicas {
		if !slices.Contains(replicas, s) {
			dropped = append(dropped, s)
		}
	}
	if len(dropped) > 0 && loss == nil && !co.defects.MayReduceAsking(ctx, id, &r, replicas) {
		return r, dfserr.Errorf(dfserr.ErrNoReplica, "chunk %s: the replicas that would stay may lack data that another has", id)
	}
	replicas = records.UpToDateFirst(replicas, &r)
	excluded := co.Fleet.Exclusions.Add(id, dropped)
	co.Fleet.Inherited.Keep(id, &r)
	cmd := &dfsv1.ReconfigureCommand{Chunk: uint64(id), ExpectVersion: uint64(r.Version), Replicas: dfs.Recast[uint64](replicas)}
	if loss != nil {
		cmd.RevertedTo, cmd.Survivor = loss.RevertedTo, loss.Survivor
	}
	if err := co.Records.Commit(ctx, &dfsv1.Command{Op: &dfsv1.Command_Reconfigure{Reconfigure: cmd}}); err != nil {
		refused := errors.Is(err, dfserr.ErrStaleVersion) || records.IsGone(err)
		co.resolveSoon(excluded, refused)
		return r, err
	}
	co.resolveSoon(excluded, true)
	co.Fleet.Leases.Revoke(id)
	co.defects.Dropped(id, dropped)
	now, err := co.Records.Chunk(id)
	if err != nil {
		return r, err
	}
	level := hclog.Info
	if co.repairs.SumsUp(why) || why == PowerFailure || loss != nil {
		level = hclog.Debug
	}
	co.Log.Log(level, "chunk reconfigured", "chunk", id.String(), "from", r.Version, "to", now.Version,
		"replicas", len(now.Replicas), "dropped", len(dropped), "reason", why)
	co.repairs.Changed(id)
	return now, nil
}

// resolveSoon resolves exclusions in the background. decided means that their command has been
// applied or refused.
func (co *Coordinator) resolveSoon(excluded []fleet.Exclusion, decided bool) {
	if decided {
		co.Fleet.Exclusions.Committed(excluded...)
	}
	for _, e := range excluded {
		e.Unsure = !decided
		co.Go(func(ctx context.Context) { co.resolveExclusion(ctx, e) })
	}
}

// maxResolve bounds the exclusions retried per tick.
const maxResolve = 64

// RetryExclusions resolves pending exclusions in the background, unless their chunks are locked.
func (co *Coordinator) RetryExclusions() {
	for _, e := range co.Fleet.Exclusions.Pending(maxResolve) {
		if unlock, ok := co.Locks.TryLock(e.Chunk); ok {
			unlock()
			co.Go(func(ctx context.Context) { co.resolveExclusion(ctx, e) })
		}
	}
}

// resolveExclusion makes a server fence a replica that has left its chunk's configuration. The
// repair planner later decides whether to delete or complete it. If the server does not answer,
// RetryExclusions repeats this until its serving lease expires. No lock is needed: only versions
// below the current one are fenced, so a copy that joins meanwhile is unaffected.
//
// An exclusion whose command has an unknown outcome needs another commit first. Otherwise:
//
//  1. The proposal of a reconfiguration times out.
//  2. resolveExclusion finds the server still in the record, and ends the exclusion.
//  3. The command commits after all, and nothing fences the server.
func (co *Coordinator) resolveExclusion(ctx context.Context, e fleet.Exclusion) {
	if e.Unsure {
		if co.Records.Barrier(ctx) != nil {
			return
		}
		co.Fleet.Exclusions.Committed(e)
	}
	if version, stray := co.fenceExcluded(ctx, e); stray {
		co.repairs.RecordStray(e.Chunk, repairplan.Stray{Server: e.Server, Version: version})
	}
}

// fenceExcluded makes one attempt to end an exclusion whose command is decided. stray means that
// the server may have a replica of at most the returned version, which the chunk may need again.
//
// The server of a coded chunk is fenced even if it has a fragment, and then only looks the chunk up
// again.
func (co *Coordinator) fenceExcluded(ctx context.Context, e fleet.Exclusion) (version dfs.Version, stray bool) {
	r, err := co.Records.Chunk(e.Chunk)
	version = r.Version - 1
	switch {
	case records.IsGone(err):
		index, err := co.Records.Index()
		if err != nil {
			return 0, false
		}
		version = dfs.Version(index)
	case err != nil:
		return 0, false
	case r.Coded != nil:
		version = r.Version
	case slices.Contains(r.Replicas, e.Server):
		co.Fleet.Exclusions.Resolved(e)
		return 0, false
	}
	done, err := co.Calls.Delete(ctx, e.Server, []chunkcalls.Item{{Chunk: e.Chunk, Version: version}}, chunkcalls.FenceOnly)
	if err != nil {
		co.Log.Debug("excluded replica not fenced yet", "chunk", e.Chunk.String(), "server", e.Server.String(), "error", err)
	}
	if done[e.Chunk] {
		co.Fleet.Exclusions.Resolved(e)
	}
	// After a failure this may be the last attempt, because the exclusion ends with the serving
	// lease. A server that is away may leave many strays, so one report replaces their list.
	if err != nil && !co.Fleet.Alive(e.Server) {
		co.Fleet.WantReport(e.Server)
		return 0, false
	}
	return version, true
}

// Activate makes the primary activate the chunk's configuration, and commits the result: the
// replicas exist, a seed is stored and a pending truncation is applied. It returns the record and
// the primary's committed length. A coded chunk needs no activation. The caller must not hold the
// chunk's lock.
func (co *Coordinator) Activate(ctx context.Context, id dfs.ChunkID) (chunks.Record, int64, error) {
	for {
		r, err := co.Records.Chunk(id)
		if err != nil {
			return r, 0, err
		}
		if r.Coded != nil {
			return r, r.Coded.Length, nil
		}
		if r.Fragments != nil {
			return r, 0, dfserr.Errorf(dfserr.ErrInvalid, "activate %s: it is a stripe", id)
		}
		if err := co.awaitFence(ctx, id, &r); err != nil {
			return r, 0, err
		}
		suspects := co.defects.Suspects(id, &r)
		state, err := co.Calls.Activate(ctx, co.Records.Config(id, &r), suspects)
		if err == nil {
			co.defects.ClearCompared(id, suspects)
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
	if now, err := co.Records.Chunk(id); err != nil || now.Version != r.Version {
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
	keepsSeed := r.NeedsSeed(co.Settings().MinReplicas) && state.GetSeq() <= 1 // A later mutation outdates it.
	if (r.Born && len(r.Seed) == 0 || keepsSeed) && !r.NeedsActivation {
		return r, length, nil
	}
	cmd := &dfsv1.CutDoneCommand{
		Chunk: uint64(id), CutVersion: uint64(r.TruncateVersion), SeedStored: len(r.Seed) > 0 && !keepsSeed, Born: true, InStepVersion: uint64(r.Version),
	}
	if _, err := co.Meta.Propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_CutDone{CutDone: cmd}}); err != nil {
		return r, length, err
	}
	now, err := co.Records.Chunk(id)
	return now, length, err
}
