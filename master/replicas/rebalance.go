package replicas

import (
	"context"
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/cluster"
	"dfs/master/repair"
)

// Making chunkservers equally full. A run goes in rounds: it looks at how full they are, plans
// moves, and has the repair planner make them, each as if the replica were on a server that is
// being emptied; it ends when nothing is left to do. Nothing of it stands in the metadata: who
// repeats it after a restart of the master gets what was left.

const (
	// moveRate is how many bytes per second are moved to or from one chunkserver at most: clients
	// come first.
	moveRate = 32 << 20
	// maxMoves is how many moves are planned at a time, maxMoving how many are under way, and
	// maxLooked how many are looked at per tick whether they may begin.
	maxMoves          = 65_536
	maxMoving         = 256
	maxCheckedPerTick = 4096
	// activeWriteWait is how long chunks that are being written are waited for: twice as long as a write
	// lease lasts.
	activeWriteWait = time.Minute
	// moveTimeout is how long a move, or others that must come first, may take before a run gives
	// up.
	moveTimeout = 15 * time.Minute
	// usageReportDelay is how long it takes after the last move until heartbeats tell how full the servers
	// are.
	usageReportDelay = 10 * time.Second
)

// balance is a run. Its fields are guarded by repairs.mu.
type balance struct {
	running   bool
	run       uint64 // its number: one that was cancelled does not go on as the next
	moved     int64  // replicas
	left      int64  // replicas that are to move, as far as is known
	leftBytes int64  // of those
	// moving are the moves that the planner has been given.
	moving map[dfs.ChunkID]repair.Move
}

// apply has the planner see a replica that is to move as one that leaves, and that does not come
// back once it has left.
func (b *balance) apply(c *repair.Chunk) {
	m, ok := b.moving[c.ID]
	if !ok {
		return
	}
	for i := range c.Members {
		if c.Members[i] == (repair.Replica{Server: m.From, Health: repair.Good}) {
			c.Members[i].Health, c.Target = repair.Draining, m.To
		}
	}
	for i := range c.Strays {
		c.Strays[i].Bad = c.Strays[i].Bad || c.Strays[i].Server == m.From
	}
}

// Balance says how the last run stands. Begun: there was one in this reign.
type Balance struct {
	Begun, Running bool
	Moved, Left    int64 // replicas
}

// Balance returns how the last run of Rebalance stands.
func (rs *Replicas) Balance() Balance {
	rs.repairs.mu.Lock()
	defer rs.repairs.mu.Unlock()
	b := &rs.repairs.balance
	return Balance{b.run > 0, b.running, b.moved, b.left}
}

// Rebalance has replicas moved until the chunkservers are about equally full. now is how they
// stand. One that runs already goes on. ErrSafeMode passes.
func (rs *Replicas) Rebalance(ctx context.Context, change Change) (now, plan *repair.Sketch, err error) {
	if change == Cancel {
		rs.repairs.endBalance(0)
		return nil, nil, nil
	}
	if safe := rs.fleet.safeMode(); safe.On {
		return nil, nil, dfserr.Errorf(dfserr.ErrSafeMode, "rebalance: %s", safe)
	}
	now = repair.NewSketch(rs.spaces())
	plan, moves, err := rs.sketchBalance(ctx)
	if err != nil || change == Plan || len(moves) == 0 {
		return now, plan, err
	}
	r := rs.repairs
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.balance.running {
		r.balance = balance{running: true, run: r.balance.run + 1, left: plan.Replicas, leftBytes: plan.Bytes, moving: map[dfs.ChunkID]repair.Move{}}
		run := r.balance.run
		rs.background(func(ctx context.Context) {
			r.runRebalance(ctx, run, plan, moves)
			r.endBalance(run)
		})
	}
	return now, plan, nil
}

// sketchBalance plans the moves that make the servers equally full, the first maxMoves of them in
// detail.
func (rs *Replicas) sketchBalance(ctx context.Context) (*repair.Sketch, []repair.Move, error) {
	sketch := repair.NewSketch(rs.spaces())
	var moves []repair.Move
	err := rs.eachChunk(ctx, func(c *repair.Chunk) {
		if m, ok := sketch.Rebalance(c); ok && len(moves) < maxMoves {
			moves = append(moves, m)
		}
	}, rs.servers())
	return sketch, moves, err
}

// endBalance ends a run, or with 0 whichever there is. Copies that have begun are finished, or
// given up, as the planner sees fit.
func (r *repairs) endBalance(run uint64) {
	r.mu.Lock()
	b := &r.balance
	if !b.running || run != 0 && run != b.run {
		r.mu.Unlock()
		return
	}
	moving := b.moving
	b.running, b.moving, b.left, b.leftBytes = false, nil, 0, 0
	moved := b.moved
	r.mu.Unlock()
	for id := range moving {
		r.observe(id)
	}
	r.rs.cfg.Log.Info("rebalancing has ended", "moved", moved)
}

// runRebalance makes moves, round by round.
func (r *repairs) runRebalance(ctx context.Context, run uint64, plan *repair.Sketch, moves []repair.Move) {
	r.rs.cfg.Log.Info("rebalancing begins", "replicas", plan.Replicas, "bytes", plan.Bytes)
	for {
		moved, ok := r.makeMoves(ctx, run, moves)
		if !ok || !r.awaitIdle(ctx, run) {
			return
		}
		next, more, err := r.rs.sketchBalance(ctx)
		// What is left must have become less by half of what was moved at least: the run ends,
		// whatever clients do meanwhile.
		if err != nil || len(more) == 0 || next.Bytes > plan.Bytes-moved/2 || moved == 0 {
			return
		}
		r.mu.Lock()
		if r.rebalancingLocked(run) {
			r.balance.left, r.balance.leftBytes = next.Replicas, next.Bytes
		}
		r.mu.Unlock()
		plan, moves = next, more
	}
}

// rebalancingLocked reports whether a run goes on.
func (r *repairs) rebalancingLocked(run uint64) bool {
	return r.balance.running && r.balance.run == run
}

// awaitIdle waits until the planner has nothing to do, and then for heartbeats. False: the run was
// cancelled, or has given up.
func (r *repairs) awaitIdle(ctx context.Context, run uint64) bool {
	tick := time.NewTicker(repairTick)
	defer tick.Stop()
	quietAt, end := time.Time{}, time.Now().Add(moveTimeout)
	for now := time.Now(); now.Before(end); now = time.Now() {
		r.mu.Lock()
		busy, rebalancing := r.planner.Queued() > 0 || r.planner.Running() > 0, r.rebalancingLocked(run)
		r.mu.Unlock()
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

// makeMoves has replicas moved, and returns how many bytes that were. False: the run was cancelled,
// or has given up.
func (r *repairs) makeMoves(ctx context.Context, run uint64, moves []repair.Move) (moved int64, ok bool) {
	tick := time.NewTicker(repairTick)
	defer tick.Stop()
	pace := pace{}
	progressAt, begunAt := time.Now(), time.Now()
	for {
		done, inFlight, running := r.finishMoves(run)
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
			r.rs.cfg.Log.Warn("rebalancing gives up: nothing was moved for a long time", "for", moveTimeout)
			return moved, false
		}
		if r.urgent() {
			begunAt = time.Now()
		} else {
			looked := 0
			moves = slices.DeleteFunc(moves, func(m repair.Move) bool {
				now := time.Now()
				if inFlight >= maxMoving || looked >= maxCheckedPerTick || !pace.allows(m, now) {
					return false
				}
				looked++
				begun, later := r.beginMove(run, m)
				if begun {
					inFlight++
					begunAt = now
					pace.record(m, now)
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

// pace says until when a server has had its share of moves, by moveRate.
type pace map[dfs.ServerID]time.Time

// allows reports whether a move may begin in this tick.
func (p pace) allows(m repair.Move, now time.Time) bool {
	soon := now.Add(repairTick)
	return p[m.From].Before(soon) && p[m.To].Before(soon)
}

func (p pace) record(m repair.Move, now time.Time) {
	takes := time.Duration(float64(m.Size) / moveRate * float64(time.Second))
	for _, id := range []dfs.ServerID{m.From, m.To} {
		if p[id].Before(now) {
			p[id] = now
		}
		p[id] = p[id].Add(takes)
	}
}

// urgent reports whether the planner has more urgent things to do.
func (r *repairs) urgent() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.planner.Urgent()
}

// beginMove gives a move to the planner, unless the chunk has changed: then it stays where it is.
// later: it is being written, or was until just now.
func (r *repairs) beginMove(run uint64, m repair.Move) (begun, later bool) {
	rec, err := r.rs.chunkRecord(m.Chunk)
	if err != nil || !slices.Contains(rec.Replicas, m.From) || slices.Contains(rec.Replicas, m.To) {
		return false, false
	}
	if rec.Unsettled || r.rs.fleet.beingWritten(m.Chunk) {
		return false, true
	}
	r.mu.Lock()
	if !r.rebalancingLocked(run) {
		r.mu.Unlock()
		return false, false
	}
	r.balance.moving[m.Chunk] = m
	r.mu.Unlock()
	r.observe(m.Chunk)
	return true, false
}

// finishMoves takes moves off the books that are done, or have become impossible, and returns the
// bytes of the first and how many are left.
func (r *repairs) finishMoves(run uint64) (done int64, left int, running bool) {
	r.mu.Lock()
	running = r.rebalancingLocked(run)
	var moving []repair.Move
	for _, m := range r.balance.moving {
		moving = append(moving, m)
	}
	r.mu.Unlock()
	if !running {
		return 0, 0, false
	}
	states := r.rs.servers()
	for _, m := range moving {
		rec, err := r.rs.chunkRecord(m.Chunk)
		gone := err != nil || !slices.Contains(rec.Replicas, m.From)
		from, to := states[m.From], states[m.To]
		possible := from.State == cluster.Live && to.State == cluster.Live && !to.Draining && (slices.Contains(rec.Replicas, m.To) || !to.Full(m.Size))
		if !gone && possible {
			left++
			continue
		}
		r.mu.Lock()
		delete(r.balance.moving, m.Chunk)
		if gone && err == nil {
			done += m.Size
			r.balance.moved++
		}
		r.balance.left, r.balance.leftBytes = max(0, r.balance.left-1), max(0, r.balance.leftBytes-m.Size)
		r.mu.Unlock()
		if !gone {
			r.observe(m.Chunk)
		}
	}
	return done, left, true
}
