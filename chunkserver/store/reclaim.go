package store

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// This file decides which logs a disk compacts, and when (docs/design/storage.md). While the disk
// has more dead bytes (dead.go) than it may, it compacts those that gain the most for their work.

const (
	// A log is idle once none of its bytes has died for idleAfter. Idle logs may have 1/idleShare
	// as many dead bytes as the disk has live ones.
	idleAfter = 5 * time.Minute
	idleShare = 3
	// deadPerFree is how many dead bytes a disk may have for each free one, not counting
	// roomForWrites.
	deadPerFree   = 3
	roomForWrites = dfs.FrameSize + dfs.BlockSize
	// logCost stands for the work of replacing a log besides copying it, in bytes.
	logCost = 64 * dfs.KiB
	// Up to logsPerRound logs are compacted together and share their syncs, if they have at most
	// roundBytes to copy.
	logsPerRound = 64
	roundBytes   = dfs.MiB
	// compactionRest is how many times as long as a round the store then leaves the disk to
	// clients.
	compactionRest = 3
	// reclaimBackoff is how long the store does not retry after it found nothing to reclaim on a
	// disk.
	reclaimBackoff = 3 * time.Second
)

// mostDead returns how many dead bytes a disk or a long log may have beside its live ones. That is
// more than the headers of lines of ordinary length, so a growing log file is not rewritten.
func mostDead(live int64) int64 { return live + live/4 }

// excess returns how many dead bytes the disk has too many, whether or not their logs are idle.
func (d *disk) excess() int64 {
	dead := d.dead.Load()
	if dead == 0 || d.failed() != nil {
		return 0
	}
	allowed := max(mostDead(d.live()), d.s.opts.CompactMin)
	if spare, limit, err := d.headroom(); err == nil {
		allowed = min(allowed, deadPerFree*max(0, spare+limit-roomForWrites))
	}
	return dead - allowed
}

// idleExcess returns how many of the given dead bytes idle logs may not have.
func (d *disk) idleExcess(dead int64) int64 { return dead - d.live()/idleShare }

// dueLogs returns the logs that the disk may compact, the best first, and how many bytes it should
// free.
func (d *disk) dueLogs() (best []candidate, excess int64) {
	s, now := d.s, time.Now()
	excess = d.excess()
	if excess <= 0 && d.idleExcess(d.dead.Load()) <= 0 || d.failed() != nil {
		return nil, 0
	}
	var dead int64
	s.mu.Lock()
	for r, diedAt := range d.wasteful {
		if (excess > 0 || now.Sub(diedAt) >= idleAfter) && s.replicas[r.id] == r { // A new copy is not listed at once.
			dead += r.dead.Load()
			best = append(best, candidate{r, r.dead.Load() * dfs.KiB / (r.live() + logCost)})
		}
		s.yieldLocked()
	}
	s.mu.Unlock()
	if excess <= 0 {
		excess = d.idleExcess(dead)
	}
	if excess <= 0 {
		return nil, 0
	}
	return sortCandidates(best), excess
}

// compactBest compacts some of the due logs, and reports whether any compaction has succeeded.
func (s *Store) compactBest(d *disk) (won bool) {
	best, excess := d.dueLogs()
	// A ranking serves for more logs if it took longer.
	least, most := len(best)/scanBatch, max(scanBatch, len(best)/scanBatch)
	for done := 0; done < len(best) && s.background.Err() == nil; {
		if won && (done >= most || done >= least && excess <= 0) {
			break
		}
		round := nextRound(best[done:])
		for _, r := range round {
			excess -= r.dead.Load()
		}
		won, done = s.compactRound(d, round) || won, done+len(round)
	}
	return won
}

// nextRound returns the first logs of a ranking that are compacted together.
func nextRound(best []candidate) (round []*Replica) {
	var bytes int64
	for _, c := range best[:min(len(best), logsPerRound)] {
		if bytes += c.r.live(); bytes > roundBytes && len(round) > 0 {
			break
		}
		round = append(round, c.r)
	}
	return round
}

// compactRound compacts logs together, and reports whether any compaction has succeeded. Then it
// leaves the disk to its clients for a while, unless they need the space.
func (s *Store) compactRound(d *disk, round []*Replica) (won bool) {
	began, errs := time.Now(), make([]error, len(round))
	var all sync.WaitGroup
	for i, r := range round {
		all.Go(func() { errs[i] = r.compact(len(round) > 1) })
	}
	all.Wait()
	for i, r := range round {
		if len(round) > 1 && errors.Is(errs[i], dfserr.ErrNoSpace) { // The others may have had the reserve.
			errs[i] = r.compact(false)
		}
		r.compactionEnded(errs[i])
	}
	if b := d.budget; b.now() < b.clientsUntil.Load() && d.shortage() < criticalSpace {
		_, _ = async.WaitFor(s.background, d.spaceWanted, async.Rest(compactionRest, time.Since(began), maxRest)) // The caller checks the context.
	}
	return slices.Contains(errs, nil)
}

// compact runs one background compaction.
func (r *Replica) compact(sharedSync bool) error {
	s := r.s
	s.mu.Lock()
	r.dequeueLocked()
	r.queued = true // Writes must not queue it for the dead bytes that are about to go.
	discarded := r.garbage != nil
	s.mu.Unlock()
	defer func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		r.queued = false
	}()
	if discarded {
		return dfserr.Errorf(dfserr.ErrNotExist, "chunk %v was deleted", r.id)
	}
	before := r.dead.Load()
	how := rewriteOptions{speculative: true, sharedSync: sharedSync}
	err := r.rewrite(s.background, how)
	if how.speculative = false; errors.Is(err, errUncommitted) {
		if err = r.rewrite(s.background, how); err == nil {
			r.skipIfUncommitted(before)
		}
	}
	return err
}

// skipIfUncommitted is called after a compaction of a log that had so many dead bytes. If most are
// left because their mutations are not committed, they do not count until the next commit.
func (r *Replica) skipIfUncommitted(before int64) {
	o := r.logIfOpen()
	if o == nil {
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.x.committed < o.x.lastSeq && r.dead.Load() > before/2 {
		o.skipped = true
		r.setDead(0, longAgo())
		r.s.mu.Lock()
		defer r.s.mu.Unlock()
		r.s.uncommitted = append(r.s.uncommitted, r.id)
	}
}

// TakeUncommitted returns the chunks whose compactions have begun to wait for SetCommitted since
// the last call. Their dead bytes count as used until then.
func (s *Store) TakeUncommitted() []dfs.ChunkID {
	s.mu.Lock()
	defer s.mu.Unlock()
	ids := s.uncommitted
	s.uncommitted = nil
	return ids
}

// compactionEnded logs the outcome of a background compaction, and postpones the next after a
// failure.
func (r *Replica) compactionEnded(err error) {
	switch logger := r.s.logger; {
	case err == nil:
		logger.Debug("compacted", "chunk", r.id)
	case errors.Is(err, dfserr.ErrBusy), errors.Is(err, dfserr.ErrClosed), errors.Is(err, dfserr.ErrNotExist), errors.Is(err, context.Canceled):
		logger.Debug("compaction abandoned", "chunk", r.id, "error", err)
	case errors.Is(err, dfserr.ErrNoSpace):
		logger.Debug("compaction abandoned", "chunk", r.id, "error", err)
		r.postpone(err)
	default:
		logger.Warn("compaction failed; the log is unchanged", "chunk", r.id, "error", err)
		r.postpone(err)
	}
}

// startCompacting starts reclaiming space on a disk in the background. It returns false if it
// cannot, or if the disk has no dead bytes and a recent attempt found nothing else to reclaim.
func (s *Store) startCompacting(d *disk) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.opts.NoCompaction || s.closed || d.failed() != nil {
		return false
	}
	if !d.compacting && d.dead.Load() == 0 && time.Since(d.nothingToReclaimAt) < reclaimBackoff {
		return false
	}
	s.startCompactingLocked(d)
	return true
}

func (s *Store) startCompactingLocked(d *disk) {
	if !d.compacting {
		d.compacting = true
		s.wg.Add(1)
		go s.compactDisk(d)
	}
}

// compactDisk reclaims space on a disk, and compacts its queued logs, until nothing is left to do.
// Store.close waits for it.
func (s *Store) compactDisk(d *disk) {
	defer s.wg.Done()
	for {
		low := d.shortage() > enoughSpace
		s.mu.Lock()
		queued := len(d.toCompact) > 0
		s.mu.Unlock()
		if (low || !queued) && s.reclaimSpace(d, low) && s.background.Err() == nil {
			continue
		}
		s.mu.Lock()
		if low {
			d.nothingToReclaimAt = time.Now()
		}
		if len(d.toCompact) == 0 || s.closed {
			d.compacting = false
			s.mu.Unlock()
			return
		}
		r := d.toCompact[0]
		d.toCompact = d.toCompact[1:]
		s.mu.Unlock()
		s.compactRound(d, []*Replica{r})
	}
}

// reclaimSpace compacts due logs. If the disk is low on space, it also frees preallocation, moves
// logs away, and looks for dead bytes that it does not know yet. It returns false if it had nothing
// to do.
func (s *Store) reclaimSpace(d *disk, low bool) bool {
	if !low {
		return s.compactBest(d)
	}
	s.freeAllocated(d)
	moved := s.moveLogsAway(d)
	return s.compactBest(d) || moved || d.countLogs()
}
