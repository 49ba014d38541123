package kv

import (
	"context"
	"time"

	"dfs/internal/async"
)

// throttle slows down a long scan, and stops it when its context ends. After each slice of work it
// sleeps sleepRatio times as long as it worked. The zero value never sleeps.
type throttle struct {
	sleepRatio int
	calls      int
	since      time.Time // start of the current slice

	// If steps is not 0, the throttle sleeps less where necessary to finish so many steps within
	// the duration.
	steps  uint64
	within time.Duration
	began  time.Time
}

// workSlice is how long a scan works before it sleeps. It is short, so that other goroutines do not
// wait noticeably for the CPU.
const workSlice = 5 * time.Millisecond

// maxSlice is the most that counts as the work of one slice. More means that the process has
// stalled, which is no reason to sleep longer.
const maxSlice = 20 * workSlice

// step is called for each key.
func (t *throttle) step(ctx context.Context) error {
	if t.calls++; t.calls%64 != 0 {
		return nil
	}
	if err := ctx.Err(); err != nil || t.sleepRatio == 0 {
		return err
	}
	now := time.Now()
	if t.since.IsZero() {
		t.since, t.began = now, now
	}
	worked := now.Sub(t.since)
	if worked < workSlice {
		return nil
	}
	if err := async.Sleep(ctx, t.pause(worked, now.Sub(t.began))); err != nil {
		return err
	}
	t.since = time.Now()
	return nil
}

// pause returns how long to sleep after a slice of work, when the scan has run for elapsed.
func (t *throttle) pause(worked, elapsed time.Duration) time.Duration {
	pause := min(worked, maxSlice) * time.Duration(t.sleepRatio)
	if t.steps == 0 {
		return pause
	}
	due := time.Duration(float64(t.within) * float64(t.calls) / float64(t.steps))
	return max(0, min(pause, due-elapsed))
}
