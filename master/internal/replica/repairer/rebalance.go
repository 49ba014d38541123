package repairer

import (
	"context"
	"maps"
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/internal/replica/cluster"
	"dfs/master/internal/replica/records"
	"dfs/master/internal/replica/repairplan"
)

// Rebalancing makes the chunkservers of each class equally full. A run proceeds in rounds until
// nothing is left to move. Each round measures the fill, plans moves, and hands them to the repair
// planner as if each replica were on a draining server. A run is not recorded in the metadata; an
// administrator who repeats it after a restart of the master gets the remaining moves.

const (
	// maxMoves bounds the moves planned per round, minMoving those in progress with few disks, and
	// maxCheckedPerTick those checked in one tick for whether they can start.
	maxMoves          = 65_536
	minMoving         = 256
	maxCheckedPerTick = 4096
	// activeWriteWait is how long a round waits for chunks that are being written: twice the length
	// of a write lease.
	activeWriteWait = time.Minute
	// moveTimeout is how long a run waits for a move, or for more urgent repairs, before it gives
	// up.
	moveTimeout = 15 * time.Minute
	// usageReportDelay is the time after the last move until heartbeats show the new disk usage.
	usageReportDelay = repairplan.UsageDelay
)

// balance is the state of a rebalancing run. Its fields are guarded by Repairer.mu.
type balance struct {
	running   bool
	run       uint64 // the run's number, so that a cancelled run cannot continue as the next one
	moved     int64  // replicas moved
	left      int64  // estimated replicas still to move
	leftBytes int64  // their size
	// moving holds the moves that were handed to the planner.
	moving map[dfs.ChunkID]repairplan.Move
}

// apply presents a replica that is being moved to the planner as draining. Once it has left the
// configuration, apply marks its stray as bad so that the planner does not reuse it.
func (b *balance) apply(c *repairplan.Chunk) {
	m, ok := b.moving[c.ID]
	if !ok {
		return
	}
	for i := range c.Members {
		if c.Members[i] == (repairplan.Replica{Server: m.From, Health: repairplan.Good}) {
			c.Members[i].Health, c.Target = repairplan.Draining, m.To
		}
	}
	for i := range c.Strays {
		c.Strays[i].Bad = c.Strays[i].Bad || c.Strays[i].Server == m.From
	}
}

// Balance is the progress of the last rebalancing run. Begun is true if this term has had one.
type Balance struct {
	Begun, Running bool
	Moved, Left    int64 // replicas
}

// Balance returns the progress of the last run of Rebalance.
func (mv *Mover) Balance() Balance {
	mv.repairer.mu.Lock()
	defer mv.repairer.mu.Unlock()
	b := &mv.balance
	return Balance{b.run > 0, b.running, b.moved, b.left}
}

// Rebalance starts moving replicas until the chunkservers are about equally full. now describes
// their current fill, and plan the expected result. A run in progress just continues. ErrSafeMode
// is temporary.
func (mv *Mover) Rebalance(ctx context.Context, change Change) (now, plan *repairplan.Sketch, err error) {
	if change == Cancel {
		mv.endBalance(0)
		return nil, nil, nil
	}
	if safe := mv.Fleet.SafeMode(); safe.On {
		return nil, nil, dfserr.Errorf(dfserr.ErrSafeMode, "rebalance: %s", safe)
	}
	now = repairplan.NewSketch(mv.spaces())
	plan, moves, err := mv.sketchBalance(ctx)
	if err != nil || change == Plan || len(moves) == 0 {
		return now, plan, err
	}
	mv.repairer.mu.Lock()
	defer mv.repairer.mu.Unlock()
	if !mv.balance.running {
		mv.balance = balance{running: true, run: mv.balance.run + 1, left: plan.Replicas, leftBytes: plan.Bytes, moving: map[dfs.ChunkID]repairplan.Move{}}
		run := mv.balance.run
		mv.Go(func(ctx context.Context) {
			mv.runRebalance(ctx, run, plan, moves)
			mv.endBalance(run)
		})
	}
	return now, plan, nil
}

// sketchBalance plans the moves that make the servers equally full, and lists the first maxMoves of
// them.
func (mv *Mover) sketchBalance(ctx context.Context) (*repairplan.Sketch, []repairplan.Move, error) {
	sketch := repairplan.NewSketch(mv.spaces())
	var moves []repairplan.Move
	err := mv.eachChunk(ctx, records.AllChunks(), func(c *repairplan.Chunk) {
		if m, ok := sketch.Rebalance(c); ok && len(moves) < maxMoves {
			moves = append(moves, m)
		}
	}, mv.Fleet.States())
	return sketch, moves, err
}

// endBalance ends the given run, or any run if run is 0. The planner decides whether copies in
// progress are finished or abandoned.
func (mv *Mover) endBalance(run uint64) {
	mv.repairer.mu.Lock()
	b := &mv.balance
	if !b.running || run != 0 && run != b.run {
		mv.repairer.mu.Unlock()
		return
	}
	moving := b.moving
	b.running, b.moving, b.left, b.leftBytes = false, nil, 0, 0
	moved := b.moved
	mv.repairer.mu.Unlock()
	for id := range moving {
		mv.repairer.Observe(id)
	}
	mv.Log.Info("rebalance finished", "moved", moved)
}

// runRebalance executes the rounds of a run.
func (mv *Mover) runRebalance(ctx context.Context, run uint64, plan *repairplan.Sketch, moves []repairplan.Move) {
	mv.Log.Info("rebalance started", "replicas", plan.Replicas, "bytes", plan.Bytes)
	for {
		moved, ok := mv.makeMoves(ctx, run, moves)
		if !ok || !mv.awaitIdle(ctx, run) {
			return
		}
		next, more, err := mv.sketchBalance(ctx)
		// The remaining bytes must have shrunk by at least half of the bytes moved. This guarantees
		// that the run ends, whatever clients do meanwhile.
		if err != nil || len(more) == 0 || next.Bytes > plan.Bytes-moved/2 || moved == 0 {
			return
		}
		mv.repairer.mu.Lock()
		if mv.rebalancingLocked(run) {
			mv.balance.left, mv.balance.leftBytes = next.Replicas, next.Bytes
		}
		mv.repairer.mu.Unlock()
		plan, moves = next, more
	}
}

// rebalancingLocked reports whether the given run is still active.
func (mv *Mover) rebalancingLocked(run uint64) bool {
	return mv.balance.running && mv.balance.run == run
}

// awaitIdle waits until the planner has been idle for usageReportDelay. It returns false if the run
// was cancelled or the wait timed out.
func (mv *Mover) awaitIdle(ctx context.Context, run uint64) bool {
	tick := time.NewTicker(repairTick)
	defer tick.Stop()
	quietAt, end := time.Time{}, time.Now().Add(moveTimeout)
	for now := time.Now(); now.Before(end); now = time.Now() {
		mv.repairer.mu.Lock()
		busy, rebalancing := mv.repairer.planner.Queued() > 0 || mv.repairer.planner.Running() > 0, mv.rebalancingLocked(run)
		mv.repairer.mu.Unlock()
		switch {
		case !rebalancing:
			return false
		case busy:
			quietAt = time.Time{}
		case quietAt.IsZero():
			quietAt = now
		case now.Sub(quietAt) >= usageReportDelay:
			return true
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return false
		}
	}
	return false
}

// makeMoves executes the moves of one round and returns the bytes moved. ok is false if the run was
// cancelled or has given up.
func (mv *Mover) makeMoves(ctx context.Context, run uint64, moves []repairplan.Move) (moved int64, ok bool) {
	tick := time.NewTicker(repairTick)
	defer tick.Stop()
	pace := repairplan.Pace{}
	progressAt, begunAt := time.Now(), time.Now()
	for {
		done, inFlight, running := mv.finishMoves(run)
		if !running {
			return moved, false
		}
		if moved += done; done > 0 {
			progressAt = time.Now()
		}
		if inFlight == 0 && (len(moves) == 0 || time.Since(begunAt) >= activeWriteWait) {
			return moved, true
		}
		if time.Since(progressAt) >= moveTimeout {
			mv.Log.Warn("rebalance abandoned: no replica was moved for a long time", "timeout", moveTimeout)
			return moved, false
		}
		if mv.urgent() {
			begunAt = time.Now()
		} else {
			checked, maxMoving := 0, mv.repairer.maxMoving()
			moves = slices.DeleteFunc(moves, func(m repairplan.Move) bool {
				now := time.Now()
				if inFlight >= maxMoving || checked >= maxCheckedPerTick || !pace.Allows(now, m.From, m.To) {
					return false
				}
				checked++
				begun, later := mv.beginMove(run, m)
				if begun {
					inFlight++
					begunAt = now
					pace.Record(now, m.Size, mv.repairer.withoutBudgets(m.From, m.To)...)
				}
				return !later
			})
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return moved, false
		}
	}
}

// urgent reports whether the planner has work that is more urgent than rebalancing.
func (mv *Mover) urgent() bool {
	mv.repairer.mu.Lock()
	defer mv.repairer.mu.Unlock()
	return mv.repairer.planner.Urgent()
}

// beginMove hands a move to the planner, or drops it if the chunk has changed. later means that the
// caller should retry, because the chunk is being written or awaits activation.
func (mv *Mover) beginMove(run uint64, m repairplan.Move) (begun, later bool) {
	rec, err := mv.Records.Chunk(m.Chunk)
	if err != nil || !slices.Contains(rec.Replicas, m.From) || slices.Contains(rec.Replicas, m.To) {
		return false, false
	}
	if rec.NeedsActivation || mv.Fleet.Leases.BeingWritten(m.Chunk) {
		return false, true
	}
	mv.repairer.mu.Lock()
	if !mv.rebalancingLocked(run) {
		mv.repairer.mu.Unlock()
		return false, false
	}
	mv.balance.moving[m.Chunk] = m
	mv.repairer.mu.Unlock()
	mv.repairer.Observe(m.Chunk)
	return true, false
}

// finishMoves removes the moves that are complete or have become impossible. It returns the bytes
// of the completed moves and the number still in progress.
func (mv *Mover) finishMoves(run uint64) (done int64, left int, running bool) {
	mv.repairer.mu.Lock()
	running = mv.rebalancingLocked(run)
	moving := slices.Collect(maps.Values(mv.balance.moving))
	mv.repairer.mu.Unlock()
	if !running {
		return 0, 0, false
	}
	states := mv.Fleet.States()
	for _, m := range moving {
		rec, err := mv.Records.Chunk(m.Chunk)
		gone := err != nil || !slices.Contains(rec.Replicas, m.From)
		from, to := states[m.From], states[m.To]
		size := max(m.Size, mv.repairer.MeasuredSize(m.Chunk, rec.Version))
		possible := from.State == cluster.Live && to.State == cluster.Live && !to.Draining && (slices.Contains(rec.Replicas, m.To) || !to.Full(size))
		if !gone && possible {
			left++
			continue
		}
		mv.repairer.mu.Lock()
		delete(mv.balance.moving, m.Chunk)
		if gone && err == nil {
			done += m.Size
			mv.balance.moved++
		}
		mv.balance.left, mv.balance.leftBytes = max(0, mv.balance.left-1), max(0, mv.balance.leftBytes-m.Size)
		mv.repairer.mu.Unlock()
		if !gone {
			mv.repairer.Observe(m.Chunk)
		}
	}
	return done, left, true
}
