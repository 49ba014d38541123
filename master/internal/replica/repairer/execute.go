package repairer

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/internal/replica/chunkcalls"
	"dfs/master/internal/replica/garbage"
	"dfs/master/internal/replica/repairplan"
	"dfs/master/internal/state/flaw"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file executes the repair planner's commands.

// executeLoop takes commands from the planner and runs each in the background.
func (r *Repairer) executeLoop(ctx context.Context) {
	tick := time.NewTicker(repairTick)
	defer tick.Stop()
	for {
		select {
		case <-r.wakeExecute:
		case <-tick.C:
			r.updateLimits()
			r.expireSlow()
			r.awaitReports()
			r.pollCopies()
			r.logCopies()
		case <-ctx.Done():
			return
		}
		if r.Fleet.SafeMode().On {
			continue
		}
		r.mu.Lock()
		r.updatePlacerLocked()
		if r.planner.Queued() == 0 && r.planner.Running() == 0 {
			idle := r.changes == r.scanned
			r.mu.Unlock()
			if !idle {
				async.Wake(r.wakeScan)
			}
			continue
		}
		commands := slices.DeleteFunc(r.planner.Next(time.Now()), func(c repairplan.Command) bool { return !r.beginLocked(c) })
		r.mu.Unlock()
		for _, c := range commands {
			r.Go(func(ctx context.Context) { r.execute(ctx, c) })
		}
		if len(commands) > 0 {
			async.Wake(r.wakeFeed)
		}
	}
}

// copySum counts the copies that have ended since a time.
type copySum struct {
	since               time.Time
	done, failed, bytes int64
}

func (s *copySum) add(size int64, failed bool) {
	if s.since.IsZero() {
		s.since = time.Now()
	}
	if failed {
		s.failed++
	} else {
		s.done++
		s.bytes += size
	}
}

// copyLogInterval is the period whose copies one log line sums up.
const copyLogInterval = 10 * time.Second

// logCopies logs the sum of the recent copies. A line for each would flood the log when a server
// dies.
func (r *Repairer) logCopies() {
	r.mu.Lock()
	sum := r.copied
	due := !sum.since.IsZero() && time.Since(sum.since) >= copyLogInterval
	if due {
		r.copied = copySum{}
	}
	r.mu.Unlock()
	if due {
		r.Log.Info("replicas copied", "replicas", sum.done, "bytes", sum.bytes, "failed", sum.failed)
	}
}

// reasonRepair begins the reason for a configuration that the repair planner has asked for.
const reasonRepair = "repair: "

// SumsUp reports whether logCopies stands in for the log line of a reconfiguration with the given
// reason.
func (r *Repairer) SumsUp(why string) bool {
	return strings.HasPrefix(why, reasonRepair) && r.Status().Chunks > fewChunks
}

// copyPollInterval is how often the leader polls the target of a copy, because the target's
// ReplicaCopied call may be lost.
const copyPollInterval = 10 * time.Second

// pollCopies polls the targets of the copies that are due for it, and ends those that have timed
// out.
func (r *Repairer) pollCopies() {
	now := time.Now()
	timedOut := map[dfs.ChunkID]dfs.ServerID{}
	r.mu.Lock()
	for id, c := range r.inFlight {
		if !r.planner.IsRunning(id) {
			timedOut[id] = c.target
			continue
		}
		if now.Before(c.pollAt) || id.IsStripe() { // a rebuild answers its caller
			continue
		}
		c.pollAt = now.Add(copyPollInterval)
		r.inFlight[id] = c
		r.Go(func(ctx context.Context) {
			state, err := r.Calls.Stat(ctx, c.target, id)
			if err != nil || dfs.Version(state.GetVersion()) < c.version || flaw.Any(state, flaw.NotValid) {
				return // in progress, or failed, in which case the planner's timeout ends it
			}
			if err := r.finishCopy(ctx, id, c.target); err != nil {
				r.Log.Debug("cannot add copied replica to the configuration",
					"chunk", id.String(), "target", c.target.String(), "error", err)
			}
		})
	}
	r.mu.Unlock()
	for _, id := range slices.Sorted(maps.Keys(timedOut)) {
		r.endCopy(id, timedOut[id], true)
	}
}

// stepRetryDelay is the delay before the chunk of a failed step is observed again.
const stepRetryDelay = time.Second

// step identifies a planner command other than a copy. The planner does not track these.
type step struct {
	kind    repairplan.Kind
	chunk   dfs.ChunkID
	version dfs.Version
	target  dfs.ServerID
}

func stepOf(c repairplan.Command) step { return step{c.Kind, c.Chunk, c.Version, c.Target} }

// beginLocked registers a command and reports whether to execute it. It refuses a step that is
// already running or is waiting after a failure, because that failure may itself have caused the
// chunk to be observed again.
func (r *Repairer) beginLocked(c repairplan.Command) bool {
	if c.Kind == repairplan.Copy {
		now := time.Now()
		r.inFlight[c.Chunk] = copyOrder{
			source: c.Source, target: c.Target, version: c.Version, pollAt: now.Add(copyPollInterval), beganAt: now, size: c.Size, salvage: c.Salvage,
		}
		return true
	}
	_, begun := r.steps[stepOf(c)]
	r.steps[stepOf(c)] = begun
	return !begun
}

// execute runs one command of the planner.
func (r *Repairer) execute(ctx context.Context, c repairplan.Command) {
	var err error
	var kept bool
	switch c.Kind {
	case repairplan.Copy:
		if c.Chunk.IsStripe() {
			r.rebuild(ctx, c)
			return
		}
		if err = r.orderCopy(ctx, c); err != nil {
			r.mu.Lock()
			r.endCopyLocked(c.Chunk, c.Target, true)
			r.mu.Unlock()
		}
	case repairplan.Reconfigure:
		if err = r.trim(ctx, c); err != nil && c.Salvage { // each attempt reads whole replicas
			_ = async.Sleep(ctx, jobRetryDelay)
		}
	case repairplan.Delete:
		err = r.garbage.DropStrays(ctx, &garbage.Pass{Server: c.Target}, []chunkcalls.Item{{Chunk: c.Chunk, Version: c.Version}}, garbage.Unexplained)
		kept = r.isStray(c.Chunk, c.Target)
	}
	if err != nil && ctx.Err() == nil {
		r.Log.Debug("repair step failed", "command", c.String(), "error", err)
	}
	if err != nil || kept { // without the delay, two kept strays would trigger each other's retry at once
		_ = async.Sleep(ctx, stepRetryDelay) // the context is checked below
	}
	r.mu.Lock()
	again := r.steps[stepOf(c)]
	delete(r.steps, stepOf(c))
	r.mu.Unlock()
	if (err != nil || again) && ctx.Err() == nil {
		r.Observe(c.Chunk)
	}
}

// isStray reports whether a server is known to have a replica outside the chunk's configuration.
func (r *Repairer) isStray(id dfs.ChunkID, server dfs.ServerID) bool {
	return slices.ContainsFunc(r.StraysOf(id), func(s repairplan.Stray) bool { return s.Server == server })
}

// orderCopy makes the target start a copy. The target reports the result through ReplicaCopied.
func (r *Repairer) orderCopy(ctx context.Context, c repairplan.Command) error {
	rec, err := r.Records.Chunk(c.Chunk)
	if err != nil {
		return err
	}
	if rec.Version != c.Version { // Each snapshot gives an open chunk a new version, perhaps sooner than a backoff would end.
		r.replan(c)
		return nil
	}
	rejoins, err := r.rejoinsForSalvage(ctx, c)
	if err != nil {
		return err
	}
	if rejoins || r.strayIsCurrent(ctx, c) || r.awaitsFirstWrite(ctx, c, &rec) {
		return r.finishCopy(ctx, c.Chunk, c.Target)
	}
	if len(rec.Pins) > 0 {
		fits, err := r.measure(ctx, c, &rec)
		if err != nil {
			return err
		}
		if !fits {
			r.replan(c)
			return nil
		}
	}
	return r.Calls.Copy(ctx, c.Target, r.Records.Config(c.Chunk, &rec), c.Source, c.Salvage, c.Share)
}

// replan withdraws a copy that has not been ordered, and has the planner look at its chunk again.
// That counts as no failure.
func (r *Repairer) replan(c repairplan.Command) {
	r.mu.Lock()
	r.withdrawLocked(c)
	r.mu.Unlock()
	r.Observe(c.Chunk)
}

// withdrawLocked ends a copy without a backoff, unless it has failed meanwhile.
func (r *Repairer) withdrawLocked(c repairplan.Command) {
	if r.inFlight[c.Chunk].target == c.Target {
		delete(r.inFlight, c.Chunk)
		r.planner.Withdraw(c.Chunk)
		r.changes++ // the next scan counts the chunk if it has no target now
	}
}

// trim executes a Reconfigure command, which usually shrinks the configuration. It first checks
// that the remaining replicas have all the data.
func (r *Repairer) trim(ctx context.Context, c repairplan.Command) error {
	if err := r.verifyBeforeTrim(ctx, c); err != nil {
		return err
	}
	if err := r.activateBeforeTrim(ctx, c); err != nil {
		return err
	}
	unlock, err := r.Locks.Lock(ctx, c.Chunk)
	if err != nil {
		return err
	}
	defer unlock()
	rec, err := r.Records.Chunk(c.Chunk)
	if err != nil {
		return err
	}
	if rec.Version != c.Version {
		return dfserr.Errorf(dfserr.ErrStaleVersion, "reconfigure chunk %s", c.Chunk)
	}
	r.noteRejoins(c, &rec)
	_, err = r.configs.Reconfigure(ctx, c.Chunk, rec, c.Replicas, reasonRepair+c.Reason)
	return err
}

// activateBeforeTrim activates a chunk before a command drops a replica that may be good. This
// ensures that the remaining replicas have everything: one that was just copied, or lost power, may
// lack the last writes.
func (r *Repairer) activateBeforeTrim(ctx context.Context, c repairplan.Command) error {
	rec, err := r.Records.Chunk(c.Chunk)
	if err != nil {
		return err
	}
	joining := func(s dfs.ServerID) bool { return slices.Contains(rec.Joining, s) }
	dropped := func(s dfs.ServerID) bool { return !slices.Contains(c.Replicas, s) && !r.Defects.isCorrupt(c.Chunk, s) }
	if !slices.ContainsFunc(rec.Replicas, dropped) {
		return nil
	}
	rec, _, err = r.configs.Activate(ctx, c.Chunk)
	if err == nil && slices.ContainsFunc(c.Replicas, joining) {
		err = dfserr.Errorf(dfserr.ErrBusy, "chunk %s: its replicas are not synchronized yet", c.Chunk)
	}
	return err
}

// ReplicaCopied handles a target's report that a copy has ended. A complete replica joins the
// configuration, and the primary then sends it the latest mutations.
func (r *Repairer) ReplicaCopied(ctx context.Context, req *dfsv1.ReplicaCopiedRequest) (*dfsv1.ReplicaCopiedReply, error) {
	id, target := dfs.ChunkID(req.GetChunk()), dfs.ServerID(req.GetServer())
	if err := r.CheckCaller(ctx, target); err != nil {
		return nil, err
	}
	if req.GetError() != "" {
		r.Log.Warn("cannot copy replica", "chunk", id.String(), "target", target.String(), "error", req.GetError())
		r.endCopy(id, target, true)
		if req.GetErrorReason() == dfserr.Reason(dfserr.ErrNoSpace) {
			r.recordNoSpace(id)
		}
		return &dfsv1.ReplicaCopiedReply{}, nil
	}
	if err := r.finishCopy(ctx, id, target); err != nil {
		// Only the server's next registration would reveal the copy otherwise.
		r.RecordStray(id, repairplan.Stray{Server: target, Version: dfs.Version(req.GetVersion())})
		return nil, err
	}
	return &dfsv1.ReplicaCopiedReply{}, nil
}

// finishCopy adds a complete copy to the configuration. In the background it then activates the
// chunk and ends the copy order.
func (r *Repairer) finishCopy(ctx context.Context, id dfs.ChunkID, target dfs.ServerID) error {
	r.mu.Lock()
	ordered := r.inFlight[id].target == target && !id.IsStripe()
	r.mu.Unlock()
	if !ordered {
		return dfserr.Errorf(dfserr.ErrStaleVersion, "copy of chunk %s on server %s was not ordered by this master, or has timed out", id, target)
	}
	if err := r.admitReplica(ctx, id, target); err != nil {
		r.endCopy(id, target, true)
		return err
	}
	r.Go(func(ctx context.Context) {
		// An activation would drop a member that is away. In that case the chunk's next use
		// activates it.
		rec, err := r.Records.Chunk(id)
		if err == nil && noMemberAway(&rec, r.Fleet.States(), untilDead) {
			if err := r.synchronize(ctx, id); err != nil && ctx.Err() == nil {
				r.Log.Debug("new configuration is not active yet", "chunk", id.String(), "error", err)
			}
			rec, err = r.Records.Chunk(id)
		}
		// If the activation dropped the target again, the copy counts as failed, so that it is not
		// retried at once.
		r.endCopy(id, target, err == nil && !slices.Contains(rec.Replicas, target))
		r.Changed(id)
	})
	return nil
}

// endCopy ends a copy order. After a failure it queues the chunk again, because writers may be
// waiting for the copy, and no scan starts while the planner has other tasks.
func (r *Repairer) endCopy(id dfs.ChunkID, target dfs.ServerID, failed bool) {
	r.mu.Lock()
	r.endCopyLocked(id, target, failed)
	r.mu.Unlock()
	if failed {
		r.Observe(id)
	}
}

// admitReplica commits the configuration that follows a complete copy (repairplan.Joined). It adds
// the target and omits dead, bad and slow members.
func (r *Repairer) admitReplica(ctx context.Context, id dfs.ChunkID, target dfs.ServerID) error {
	unlock, err := r.Locks.Lock(ctx, id)
	if err != nil {
		return err
	}
	defer unlock()
	rec, err := r.Records.Chunk(id)
	if err != nil {
		return err
	}
	if slices.Contains(rec.Replicas, target) {
		return nil
	}
	if rec.Coded != nil {
		r.RecordStray(id, repairplan.Stray{Server: target, Version: rec.Version})
		return dfserr.Errorf(dfserr.ErrStaleVersion, "chunk %s has been coded during the copy", id)
	}
	states := r.Fleet.States()
	r.mu.Lock()
	c := r.chunkLocked(id, &rec, 0, states)
	source, salvage := r.inFlight[id].source, r.inFlight[id].salvage
	r.mu.Unlock()
	replicas := repairplan.Joined(c, target)
	if salvage {
		replicas = repairplan.Salvaged(c, target)
	}
	// A dropped source may have had a mutation that the others have gone on without.
	if replicas == nil || !slices.Contains(rec.Replicas, source) {
		return dfserr.Errorf(dfserr.ErrNoReplica, "chunk %s: the source of the copy is gone", id)
	}
	if r.waitsForHungDisk(ctx, id, &rec, source) {
		return dfserr.Errorf(dfserr.ErrBusy, "chunk %s: its last replica is on a disk that hangs", id)
	}
	reason := "replica copied"
	if fast := r.withoutSlow(ctx, c, &rec, source, target); fast != nil {
		replicas, reason = fast, "slow replica replaced"
	}
	if _, err = r.configs.Reconfigure(ctx, id, rec, replicas, reasonRepair+reason); err == nil {
		r.Replaced(id, target)
		if salvage { // a repair in place finds out if the copy is whole
			r.RecordCorrupt(id, target)
		}
	}
	return err
}
