package replicas

import (
	"context"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"dfs/internal/dfs"
	"dfs/master/chunks"
	"dfs/master/cluster"
	"dfs/master/fsm"
	dfsv1 "dfs/proto/dfs/v1"
)

// What the walk over the records finds is done for every chunk that wants it, however many there
// are: no list of them is kept that could be cut off, and none that cannot be helped keeps others
// waiting.

// serverStates is what is known about all servers, by id.
type serverStates map[dfs.ServerID]cluster.Server

// walk calls each for every chunk record in order of id, and between after each page of them.
func (rs *Replicas) walk(ctx context.Context, each func(v *fsm.View, id dfs.ChunkID, r *chunks.Record, states serverStates), between func()) error {
	for after, n := dfs.ChunkID(0), scanPage; n == scanPage; {
		v, err := rs.meta.View()
		if err != nil {
			return err
		}
		n = 0
		states := rs.servers()
		err = v.Chunks(after, func(id dfs.ChunkID, r *chunks.Record) bool {
			each(v, id, r, states)
			after = id
			n++
			return n < scanPage
		})
		v.Close()
		if err != nil {
			return err
		}
		between()
		if err := ctx.Err(); err != nil {
			return err
		}
	}
	return nil
}

// maintain does something for every chunk that wants it, some at a time, and returns of how many that
// has worked and failed. The walk's own errors count for nothing: there will be another.
func (rs *Replicas) maintain(ctx context.Context, parallelism int, wants func(id dfs.ChunkID, r *chunks.Record, states serverStates) bool, do func(ctx context.Context, id dfs.ChunkID) error) (done, failed int64) {
	var page []dfs.ChunkID
	var successes, failures atomic.Int64
	err := rs.walk(ctx, func(_ *fsm.View, id dfs.ChunkID, r *chunks.Record, states serverStates) {
		if wants(id, r, states) {
			page = append(page, id)
		}
	}, func() {
		var g errgroup.Group
		g.SetLimit(parallelism)
		for _, id := range page {
			g.Go(func() error {
				if err := do(ctx, id); err == nil || isGone(err) {
					successes.Add(1)
				} else {
					failures.Add(1)
					rs.cfg.Log.Debug("a chunk is not as it should be yet", "chunk", id.String(), "error", err)
				}
				return ctx.Err()
			})
		}
		_ = g.Wait() // only ever the context's end
		page = page[:0]
	})
	if err != nil && ctx.Err() == nil {
		rs.cfg.Log.Warn("walk over the chunk records failed", "error", err)
	}
	return successes.Load(), failures.Load()
}

// How many chunks are tended at a time. Changes of configurations share the log's fsyncs.
const (
	activateParallelism = 16
	releaseParallelism  = 64
)

// needsActivationLocked reports whether having a chunk's replicas brought into step now would teach its
// record something: that the replicas exist and hold the seed, that a new version has reached them,
// or what a replica lacks that is in doubt. But for a seed that waits until no member is away: it
// would cost that one its place.
func (r *repairs) needsActivationLocked(id dfs.ChunkID, rec *chunks.Record, states serverStates) bool {
	if rec.Born && len(rec.Seed) > 0 {
		return true
	}
	suspects := func(s dfs.ServerID) bool { return r.defectsOfLocked(id, s)&(defectStale|defectUnsynced) != 0 }
	unborn := !rec.Born && !r.rs.fleet.inUse(id)
	return (rec.Unsettled || unborn || slices.ContainsFunc(rec.Replicas, suspects)) && noMemberAway(rec, states, untilDead)
}

// untilDead is the patience that has members waited for until they are given up.
const untilDead time.Duration = math.MaxInt64

// noMemberAway reports whether a member is alive, and all others are, or are dead, or were silent for
// longer than they are waited for: then an activation costs nobody a place who may come back soon.
func noMemberAway(rec *chunks.Record, states serverStates, timeout time.Duration) bool {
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

// job is one kind of work that walks over the records find.
type job struct {
	busy   atomic.Bool
	failed atomic.Int64 // so many could not be helped, and rest
}

// startJob does a chore in the background when there is more of it than what rests: nothing new waits
// for what cannot be helped now.
func (r *repairs) startJob(c *job, wanted int, do func(ctx context.Context) (failed int64)) {
	if int64(wanted) <= c.failed.Load() || !c.busy.CompareAndSwap(false, true) {
		return
	}
	r.rs.background(func(ctx context.Context) {
		began := time.Now()
		failed := do(ctx)
		c.failed.Store(failed)
		c.busy.Store(false)
		if failed > 0 && sleep(ctx, max(jobRetryDelay, jobRetryFactor*time.Since(began))) == nil {
			c.failed.Store(0)
		}
		poke(r.trigger) // also for what was found meanwhile
	})
}

// activateChunks has primaries bring the replicas of chunks into step.
func (r *repairs) activateChunks(ctx context.Context) (failed int64) {
	_, failed = r.rs.maintain(ctx, activateParallelism, func(id dfs.ChunkID, rec *chunks.Record, states serverStates) bool {
		r.mu.Lock()
		defer r.mu.Unlock()
		return r.needsActivationLocked(id, rec, states)
	}, r.rs.synchronize)
	return failed
}

// jobRetryDelay is the least time before what has failed is tried again. It is never less than
// tendPauseFactor times what trying takes: some chunks cannot be helped for weeks.
const (
	jobRetryDelay  = time.Minute
	jobRetryFactor = 10
)

// sleep returns after a pause, or with the error of a context that has ended.
func sleep(ctx context.Context, pause time.Duration) error {
	t := time.NewTimer(pause)
	defer t.Stop()
	select {
	case <-t.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// synchronize brings the replicas of a chunk into step.
func (rs *Replicas) synchronize(ctx context.Context, id dfs.ChunkID) error {
	if r, err := rs.chunkRecord(id); err == nil && len(r.Joining) > 0 && rs.onFailedDisks(id, &r) {
		return rs.adoptCopies(ctx, id)
	}
	_, _, err := rs.activateChunk(ctx, id)
	return err
}

// hasMissingLocked reports whether a member of a chunk has no replica.
func (r *repairs) hasMissingLocked(id dfs.ChunkID, rec *chunks.Record) bool {
	return slices.ContainsFunc(rec.Replicas, func(s dfs.ServerID) bool { return r.defectsOfLocked(id, s)&defectMissing != 0 })
}

// dropMissing takes servers that have lost their replicas out of the configurations. Each is asked
// once more: a replica may have been made since it told of all that it had.
func (r *repairs) dropMissing(ctx context.Context) (failed int64) {
	rs := r.rs
	_, failed = rs.maintain(ctx, releaseParallelism, func(id dfs.ChunkID, rec *chunks.Record, _ serverStates) bool {
		r.mu.Lock()
		defer r.mu.Unlock()
		return r.hasMissingLocked(id, rec)
	}, func(ctx context.Context, id dfs.ChunkID) error {
		rec, err := rs.chunkRecord(id)
		if err != nil {
			return err
		}
		for _, s := range rec.Replicas {
			if r.defectsOf(id, s)&defectMissing == 0 {
				continue
			}
			if _, err := rs.statReplica(ctx, s, id); err == nil {
				r.updateDefects(id, s, 0, defectMissing)
				continue
			} else if !isGone(err) {
				return err
			}
			if err := rs.markBorn(ctx, id, &rec); err != nil {
				return err
			}
			if _, err := rs.releaseChunk(ctx, id, s, Begin, "its server has lost its replica"); err != nil {
				return err
			}
		}
		return nil
	})
	return failed
}

// markBorn notes that a chunk has had replicas: none is made of nothing again.
func (rs *Replicas) markBorn(ctx context.Context, id dfs.ChunkID, r *chunks.Record) error {
	if r.Born {
		return nil
	}
	_, err := rs.meta.Propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_CutDone{CutDone: &dfsv1.CutDoneCommand{Chunk: uint64(id), Born: true}}})
	return err
}
