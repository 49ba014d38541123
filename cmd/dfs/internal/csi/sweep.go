package csi

import (
	"context"
	"path"
	"time"

	"dfs/internal/async"
)

// This file repairs the volumes about which Kubernetes makes no call.

const (
	// sweepInterval is the pause before each sweep. By the first one, an upgrade has stopped the
	// previous controller.
	sweepInterval = time.Minute
	// sweepPace is the pause after each volume, which bounds the load on the leader.
	sweepPace = 100 * time.Millisecond
)

// keepSwept sweeps until the controller is closed. It discards unfinished volumes only at first,
// because later ones may be the work of its successor.
func (c *controller) keepSwept(s *store) {
	for discard := true; async.Sleep(c.life, sweepInterval) == nil; {
		if c.sweep(c.life, s, discard) {
			discard = false
		}
	}
}

// sweep corrects the quota of each volume on which no call is working. It reports whether the
// cluster has answered for all of them.
func (c *controller) sweep(ctx context.Context, s *store, discard bool) bool {
	entries, err := s.c.ReadDir(ctx, path.Join(s.root, volumesDir))
	complete := ignoreMissing(err) == nil
	for _, e := range entries {
		volume := e.Name()
		if !e.IsDir() || !isFileName(volume) {
			continue
		}
		unlock, ok := c.volumes.TryLock(volume)
		if !ok {
			continue
		}
		r, err := s.open(ctx, volume)
		if discard && isNotFound(err) {
			err = s.discardUnfinished(ctx, volume, r)
		}
		if unlock(); async.Sleep(ctx, sweepPace) != nil {
			return false
		}
		if err != nil && !isNotFound(err) {
			c.log.Warn("cannot check a volume", "volume", volume, "error", plain(err))
			complete = complete && !inDoubt(err)
		}
	}
	return complete
}

// discardUnfinished removes what interrupted calls have left of a volume that has no data. If
// Kubernetes still wants the volume, it repeats its call.
func (s *store) discardUnfinished(ctx context.Context, volume string, r volumeRecord) error {
	entries, err := s.c.ReadDir(ctx, s.dir(volume))
	if err != nil {
		return ignoreMissing(err)
	}
	q, err := s.quotaOf(ctx, volume, s.dir(volume))
	if err != nil {
		return ignoreMissing(err)
	}
	if len(entries) == 0 && q.SpaceLimit > 0 { // it was complete, and an administrator may put its data back
		return s.dropUnusedCloneSnapshots(ctx, volume)
	}
	return s.removeRemains(ctx, volume, r)
}
