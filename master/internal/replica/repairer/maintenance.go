package repairer

import (
	"context"
	"errors"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/chunks"
	"dfs/master/internal/replica/chunkcalls"
	"dfs/master/internal/replica/cluster"
	"dfs/master/internal/replica/fleet"
	"dfs/master/internal/replica/records"
)

// The jobs that a scan starts walk the chunks with problems themselves, and handle every chunk that
// needs them. No list of chunks is kept that could overflow, and a chunk that cannot be fixed does
// not block the others.

// The parallelism of Store.Maintain. Concurrent reconfigurations share the Raft log's fsyncs.
const (
	activateParallelism = 16
	releaseParallelism  = 64
)

// needsActivationLocked reports whether an activation would establish something new about a chunk:
// that its replicas exist and hold the seed, that they have the new version, or what a suspect
// replica lacks. Except for a born chunk's seed, this waits until no member is away, because the
// activation would drop that member.
func (r *Repairer) needsActivationLocked(id dfs.ChunkID, rec *chunks.Record, states fleet.States) bool {
	if rec.Born && len(rec.Seed) > 0 || r.abandonedLocked(id, rec) {
		return true
	}
	suspects := func(s dfs.ServerID) bool { return r.Defects.ofLocked(id, s)&(DefectStale|DefectUnsynced) != 0 }
	if rec.Fragments != nil { // each fragment is confirmed by itself
		return slices.ContainsFunc(rec.Replicas, func(s dfs.ServerID) bool { return suspects(s) && states[s].State == cluster.Live })
	}
	unborn := !rec.Born && !r.Fleet.Leases.InUse(id)
	return (rec.NeedsActivation || unborn || slices.ContainsFunc(rec.Replicas, suspects)) && noMemberAway(rec, states, untilDead)
}

// untilDead is the timeout that makes noMemberAway wait for members until they are dead.
const untilDead time.Duration = math.MaxInt64

// noMemberAway reports whether at least one member is live, and every other is live, dead or has
// been silent for at least timeout. An activation then drops no member that may return soon.
func noMemberAway(rec *chunks.Record, states fleet.States, timeout time.Duration) bool {
	live := 0
	for _, s := range rec.Replicas {
		switch states[s].State {
		case cluster.Live:
			live++
		case cluster.Dead:
		default:
			if time.Since(states[s].HeardAt) < timeout {
				return false
			}
		}
	}
	return live > 0
}

// job is one kind of background work that scans find.
type job struct {
	busy   atomic.Bool
	failed atomic.Int64 // number of chunks that failed in the last run and are backing off
}

// startJob runs a job in the background if more chunks need it than are backing off, so that new
// work does not wait for chunks that cannot be fixed now.
func (r *Repairer) startJob(j *job, wanted int, do func(ctx context.Context) (failed int64)) {
	if int64(wanted) <= j.failed.Load() || !j.busy.CompareAndSwap(false, true) {
		return
	}
	r.Go(func(ctx context.Context) {
		began := time.Now()
		failed := do(ctx)
		j.failed.Store(failed)
		j.busy.Store(false)
		if failed > 0 && async.Sleep(ctx, max(jobRetryDelay, jobRetryFactor*time.Since(began))) == nil {
			j.failed.Store(0)
		}
		async.Wake(r.wakeScan) // also picks up work that was found meanwhile
	})
}

// activateChunks activates every chunk that needs it.
func (r *Repairer) activateChunks(ctx context.Context) (failed int64) {
	in, _ := r.problemScope()
	_, failed = r.Records.Maintain(ctx, in, activateParallelism, func(id dfs.ChunkID, rec *chunks.Record, states fleet.States) bool {
		r.mu.Lock()
		defer r.mu.Unlock()
		return r.needsActivationLocked(id, rec, states)
	}, r.synchronize)
	return failed
}

// jobRetryDelay is the minimum delay before failed chunks are retried. The delay is at least
// jobRetryFactor times the job's duration, because some chunks cannot be fixed for weeks.
const (
	jobRetryDelay  = time.Minute
	jobRetryFactor = 10
)

// synchronize makes the replicas of a chunk equal, by an activation or by adoptCopies. It confirms
// the fragments of a stripe instead. If an encode was abandoned, it only deletes the incomplete
// stripe, and the next scan finds the rest to do.
func (r *Repairer) synchronize(ctx context.Context, id dfs.ChunkID) error {
	rec, err := r.Records.Chunk(id)
	r.mu.Lock()
	abandoned := r.abandonedLocked(id, &rec)
	r.mu.Unlock()
	switch {
	case err != nil:
		return err
	case abandoned:
		defer r.Changed(id)
		return r.coder.Abandon(ctx, id)
	case rec.Fragments != nil:
		return r.confirmSuspects(ctx, id, &rec)
	case len(rec.Joining) > 0 && r.Defects.onFailedDisks(id, &rec):
		return r.adoptCopies(ctx, id)
	}
	_, _, err = r.configs.Activate(ctx, id)
	if errors.Is(err, dfserr.ErrNoReplica) && !rec.NeedsActivation {
		return errors.Join(err, r.CheckRequired(ctx, id))
	}
	return err
}

// hasMissingLocked reports whether the replica of any member of a chunk is missing.
func (r *Repairer) hasMissingLocked(id dfs.ChunkID, rec *chunks.Record) bool {
	return slices.ContainsFunc(rec.Replicas, func(s dfs.ServerID) bool { return r.Defects.ofLocked(id, s)&DefectMissing != 0 })
}

// dropMissing removes the servers whose replicas are missing from the configurations. It asks each
// server once more, because the replica may have been created since its chunk report. A stripe
// keeps such a server until its fragment is rebuilt.
func (r *Repairer) dropMissing(ctx context.Context) (failed int64) {
	in, _ := r.problemScope()
	_, failed = r.Records.Maintain(ctx, in, releaseParallelism, func(id dfs.ChunkID, rec *chunks.Record, _ fleet.States) bool {
		r.mu.Lock()
		defer r.mu.Unlock()
		return r.hasMissingLocked(id, rec)
	}, func(ctx context.Context, id dfs.ChunkID) error {
		rec, err := r.Records.Chunk(id)
		if err != nil {
			return err
		}
		if rec.Fragments != nil {
			return r.confirmSuspects(ctx, id, &rec)
		}
		for _, s := range rec.Replicas {
			if r.Defects.Of(id, s)&DefectMissing == 0 {
				continue
			}
			if _, err := r.Calls.Stat(ctx, s, id); err == nil {
				r.Defects.Update(id, s, 0, DefectMissing)
				continue
			} else if !records.IsGone(err) {
				return err
			}
			if err := r.dropIfMissing(ctx, id, s); err != nil {
				return err
			}
		}
		return nil
	})
	return failed
}

// dropIfMissing removes a server that has no log of a chunk. The chunk's loss may just have been
// accepted, which leaves it without logs and without defects until its next activation.
func (r *Repairer) dropIfMissing(ctx context.Context, id dfs.ChunkID, server dfs.ServerID) error {
	unlock, err := r.Locks.Lock(ctx, id)
	if err != nil {
		return err
	}
	defer unlock()
	rec, err := r.Records.Chunk(id)
	if err != nil || r.Defects.Of(id, server)&DefectMissing == 0 {
		return err
	}
	if err := r.markBornUnlessUnwritten(ctx, id, &rec); err != nil {
		return err
	}
	gone, err := r.releaseLocked(ctx, id, server, Begin, "its server has lost its replica")
	mayHelp := func(s dfs.ServerID) bool { return !r.Fleet.Dead(s) && r.Defects.StateOf(id, s, &rec) < DefectStale }
	if err == nil && !gone && !slices.ContainsFunc(rec.Replicas, mayHelp) { // the job must back off
		return dfserr.Errorf(dfserr.ErrNoReplica, "chunk %s", id)
	}
	return err
}

// markBornUnlessUnwritten marks a chunk with a missing replica as born, so that a loss never reads
// as a hole. The exception is a chunk that a member without defects and without lost writes has no
// replica of. No write can have been acknowledged then, and the mark would block the chunk:
//
//  1. The primary forwards a chunk's first write, which reaches no secondary, and is removed.
//  2. One secondary has lost power, so its replica counts as missing, and it is removed too.
//  3. The other becomes the primary. It may not create the replica of a born chunk.
func (r *Repairer) markBornUnlessUnwritten(ctx context.Context, id dfs.ChunkID, rec *chunks.Record) error {
	for _, s := range rec.Replicas {
		server, _ := r.Fleet.Lookup(s)
		hasEveryWrite := server.Reported && r.Fleet.CompleteFrom(s, rec.Birth) && records.UpToDate(s, rec) && r.Defects.Of(id, s) == 0
		if rec.Born || !hasEveryWrite || !r.Fleet.Alive(s) {
			continue
		}
		if _, err := r.Calls.Stat(ctx, s, id); records.IsGone(err) {
			return nil
		} else if err != nil {
			return err
		}
	}
	return r.Records.MarkBorn(ctx, id, rec)
}

// Release removes a dead server from the configurations of its chunks, or with Plan only checks
// whether it could. It returns the number of chunks that must keep the server because no live
// replica is as good.
func (r *Repairer) Release(ctx context.Context, server dfs.ServerID, change Change) (only int64, err error) {
	var kept atomic.Int64
	why := "another machine replaces chunkserver " + server.String()
	_, failed := r.Records.Maintain(ctx, records.OnServers(server), releaseParallelism, func(_ dfs.ChunkID, rec *chunks.Record, _ fleet.States) bool {
		return slices.Contains(rec.Replicas, server)
	}, func(ctx context.Context, id dfs.ChunkID) error {
		gone, err := r.releaseChunk(ctx, id, server, change, why)
		if err == nil && !gone {
			r.awaitLogs(ctx, id)
			gone, err = r.releaseChunk(ctx, id, server, change, why)
		}
		if err == nil && !gone {
			kept.Add(1)
		}
		return err
	})
	if failed > 0 {
		err = dfserr.Errorf(dfserr.ErrUnavailable, "some chunks of chunkserver %s could not be read or reconfigured", server)
	}
	return kept.Load(), errors.Join(err, ctx.Err())
}

// awaitLogs waits until the live members of a chunk have opened their logs. The check of a removal
// holds the chunk's lock, and so cannot wait for a hard disk that opens many logs at once.
func (r *Repairer) awaitLogs(ctx context.Context, id dfs.ChunkID) {
	rec, _ := r.Records.Chunk(id) // the next check meets any error again
	for _, s := range rec.Replicas {
		if r.Fleet.Alive(s) {
			_, _ = r.Calls.StatWithin(ctx, chunkcalls.MeasureTimeout, s, id)
		}
	}
}

// releaseChunk removes a server from a chunk's configuration, unless it may have data that no other
// replica has. It reports whether the server is out or, with Plan, could be removed. A stripe
// keeps the server, and counts it as out if it can rebuild its fragment.
func (r *Repairer) releaseChunk(ctx context.Context, id dfs.ChunkID, server dfs.ServerID, change Change, why string) (gone bool, err error) {
	unlock, err := r.Locks.Lock(ctx, id)
	if err != nil {
		return false, err
	}
	defer unlock()
	return r.releaseLocked(ctx, id, server, change, why)
}

// releaseLocked is releaseChunk for a caller that holds the chunk's lock.
func (r *Repairer) releaseLocked(ctx context.Context, id dfs.ChunkID, server dfs.ServerID, change Change, why string) (gone bool, err error) {
	rec, err := r.Records.Chunk(id)
	if records.IsGone(err) {
		return true, nil
	}
	if err != nil || !slices.Contains(rec.Replicas, server) {
		return err == nil, err
	}
	if rec.Fragments != nil {
		return r.readableWithout(ctx, id, &rec, server), nil
	}
	left := slices.DeleteFunc(slices.Clone(rec.Replicas), func(s dfs.ServerID) bool { return s == server })
	if change == Plan {
		return r.Defects.MayReduceAsking(ctx, id, &rec, left), nil
	}
	if _, err = r.configs.Reconfigure(ctx, id, rec, left, why); errors.Is(err, dfserr.ErrNoReplica) {
		return false, nil
	}
	return err == nil, err
}
