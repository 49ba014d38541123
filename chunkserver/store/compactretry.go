package store

import (
	"errors"
	"fmt"
	"maps"
	"time"

	"dfs/internal/dfs"
)

// A compaction fails if another program has used up the disk's reserve, or if the log cannot be
// read. The log's dead bytes then stop counting as free, until a retry may succeed.

// noRoomWarningInterval is the least time between two warnings that a disk cannot rewrite its logs.
const noRoomWarningInterval = 5 * time.Minute

// postpone leaves a compaction that has failed with err to RetryPostponed.
func (r *Replica) postpone(err error) {
	var need int64
	if placement := (*placementError)(nil); errors.As(err, &placement) {
		need = placement.need
	}
	r.s.mu.Lock()
	defer r.s.mu.Unlock()
	if r.disk.postponed == nil {
		r.disk.postponed = map[*Replica]int64{}
	}
	r.disk.postponed[r] = need
	r.uncountDeadLocked()
}

// RetryPostponed allows the named disk's postponed compactions for which there is now space, and
// warns of the others. The caller calls it periodically, from one goroutine for each disk. It may
// wait for the disk.
func (s *Store) RetryPostponed(name string) {
	d := s.diskNamed(name)
	if d == nil {
		return
	}
	d.s.mu.Lock()
	postponed := maps.Clone(d.postponed)
	d.s.mu.Unlock()
	if len(postponed) == 0 || d.failed() != nil {
		return
	}
	room, err := d.freeBeyond(d.baseReserve() / untouchedShare)
	if err != nil {
		return
	}
	room = max(0, room+d.reclaimable())
	waiting, most := 0, int64(0)
	for r, need := range postponed {
		if need > room && !r.left(d) && !r.Discarded() && r.emptierDisk(need) == nil {
			waiting, most = waiting+1, max(most, need)
			continue
		}
		d.s.mu.Lock()
		delete(d.postponed, r)
		r.countDeadLocked(longAgo())
		d.s.mu.Unlock()
	}
	if waiting > 0 && time.Since(d.warnedOfNoRoomAt) >= noRoomWarningInterval {
		d.warnedOfNoRoomAt = time.Now()
		d.s.logger.Warn("cannot free the space of overwritten data and deleted snapshots", "disk", d.Name, "logs", waiting,
			"cause", fmt.Sprintf("the disk needs %d MiB to rewrite a log, has %d MiB", (most+dfs.MiB-1)/dfs.MiB, room/dfs.MiB))
	}
}
