package store

import (
	"errors"
	"slices"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// This file says when a disk is low on space, and makes writes wait for compactions.

const (
	// A disk is low on space when less than a twentieth of it is free beyond the reserve.
	// minLowSpace and maxLowSpace bound that threshold.
	minLowSpace = 4 * dfs.MiB
	maxLowSpace = 8 * dfs.GiB
	// A write waits compactWaitTimeout for space. While compactions make progress, it waits up to
	// maxCompactWait.
	compactWaitTimeout = 10 * time.Second
	maxCompactWait     = 2 * time.Minute
)

// headroom returns how many bytes a disk can take until it is low on space, which is negative once
// it is. limit is the low-space threshold, in bytes beyond the reserve.
func (d *disk) headroom() (spare, limit int64, err error) {
	capacity, free, err := d.usage()
	limit = max(minLowSpace, min(capacity/20, maxLowSpace))
	return free + d.reclaimable() - d.reserved() - limit, limit, err
}

// shortage says how urgently a disk needs space.
type shortage int

const (
	enoughSpace   shortage = iota
	lowSpace               // see minLowSpace
	criticalSpace          // less than half of that is free
)

func (d *disk) shortage() shortage { return d.shortageWith(0) }

// shortageWith returns the shortage that would remain if so many bytes were freed.
func (d *disk) shortageWith(freed int64) shortage {
	spare, limit, err := d.headroom()
	switch spare += freed; {
	case err != nil || spare >= 0 || d.failed() != nil:
		return enoughSpace
	case spare >= -limit/2:
		return lowSpace
	}
	return criticalSpace
}

// awaitSpace waits briefly, after a write found no space, for compactions on the given disks, or
// for a running one if no disk is given. It reports whether to retry: false if no space can be
// expected or the write has waited too long. *since is zero on the first call, which always allows
// a retry. The caller must hold no replica's lock, because compactions need them.
func (s *Store) awaitSpace(since *time.Time, disks ...*disk) bool {
	first, hope := since.IsZero(), len(disks) == 0
	for _, d := range disks {
		if d.shortage() > enoughSpace && s.startCompacting(d) {
			hope = true
			select {
			case d.spaceWanted <- struct{}{}:
			default:
			}
		}
	}
	if !s.mayWait(since) {
		return false
	}
	return hope && async.Sleep(s.background, spaceRetryInterval) == nil || first
}

// mayWait reports whether a write that found no space may retry. It sets a zero *since.
func (s *Store) mayWait(since *time.Time) bool {
	if since.IsZero() {
		*since = time.Now()
	}
	progresses := func(d *disk) bool { return time.Duration(d.budget.now()-d.compactedAt.Load()) < compactWaitTimeout }
	waited := time.Since(*since)
	return waited < compactWaitTimeout || waited < maxCompactWait && slices.ContainsFunc(s.disks, progresses)
}

// findSpace is called after a write found no space. It frees blocks that were allocated ahead, or
// moves the replica to another disk, or else waits as awaitSpace does. It reports whether to retry
// the write.
func (r *Replica) findSpace(since *time.Time) bool {
	if r.s.freeAllocated(r.onDisk()) {
		return true
	}
	err := r.move()
	if errors.Is(err, dfserr.ErrBusy) { // the replica is being compacted or moved
		return r.s.awaitSpace(since)
	}
	return err == nil && r.s.mayWait(since) || r.s.awaitSpace(since, r.onDisk())
}

// awaitAllocation is like allocate, but waits while the disk has dead bytes. Compactions must not
// depend on the caller.
func (d *disk) awaitAllocation(n int64) error {
	var since time.Time
	for {
		hope := d.dead.Load() > 0
		if err := d.allocate(n); !errors.Is(err, dfserr.ErrNoSpace) || !hope || !d.s.awaitSpace(&since, d) {
			return err
		}
	}
}
