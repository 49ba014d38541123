package csi

import (
	"context"
	"path"
	"time"

	"dfs/internal/async"
)

// This file repairs the volumes about which Kubernetes makes no call.

const (
	// sweepInterval is the pause before each sweep.
	sweepInterval = time.Minute
	// sweepPace is the pause after each volume, which bounds the load on the leader.
	sweepPace = 100 * time.Millisecond
	// abandonedAge is how long an unfinished volume is kept after the last work on it. Until
	// then, another controller may be copying it.
	abandonedAge = 24 * time.Hour
)

// keepSwept sweeps until the controller is closed.
func (c *controller) keepSwept(s *store) {
	for async.Sleep(c.life, sweepInterval) == nil {
		c.sweep(c.life, s)
	}
}

// sweep corrects the quota of each volume on which no call is working, and discards abandoned ones.
func (c *controller) sweep(ctx context.Context, s *store) {
	entries, err := s.c.ReadDir(ctx, path.Join(s.root, volumesDir))
	if ignoreMissing(err) != nil && ctx.Err() == nil {
		c.log.Warn("cannot list the volumes", "error", plain(err))
	}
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
		if isNotFound(err) {
			err = s.discardUnfinished(ctx, volume, r)
		}
		if unlock(); async.Sleep(ctx, sweepPace) != nil {
			return
		}
		if err != nil && !isNotFound(err) {
			c.log.Warn("cannot check a volume", "volume", volume, "error", plain(err))
		}
	}
}

// keepFresh keeps another controller from taking a volume for abandoned, until stop is called.
func (s *store) keepFresh(ctx context.Context, volume string) (stop func()) {
	ctx, stop = context.WithCancel(ctx)
	go func() {
		for async.Sleep(ctx, sweepInterval) == nil {
			_ = s.c.Chtimes(ctx, s.dir(volume), time.Time{}, time.Now()) // one success in a day is enough
		}
	}()
	return stop
}

// discardUnfinished removes what interrupted calls have left of a volume that has no data, once
// that is old. If Kubernetes still wants the volume, it repeats its call.
func (s *store) discardUnfinished(ctx context.Context, volume string, r volumeRecord) error {
	dir, err := s.c.Lstat(ctx, s.dir(volume)) // each attempt adds a name to it
	if err != nil || time.Since(dir.ModTime()) < abandonedAge {
		return ignoreMissing(err)
	}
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
