package kv

import (
	"context"
	"time"
)

// throttle holds back a long job that goes through many keys, and stops it when its context ends. After
// each slice of work it rests rests times as long as it has worked. The zero value never rests.
type throttle struct {
	sleepRatio int
	calls      int
	since      time.Time // begin of the slice
}

// workSlice is how long a job works before it rests: short, so that nobody who waits for the
// processor notices.
const workSlice = 5 * time.Millisecond

// step is called for each key.
func (p *throttle) step(ctx context.Context) error {
	if p.calls++; p.calls%64 != 0 {
		return nil
	}
	if err := ctx.Err(); err != nil || p.sleepRatio == 0 {
		return err
	}
	now := time.Now()
	if p.since.IsZero() {
		p.since = now
	}
	worked := now.Sub(p.since)
	if worked < workSlice {
		return nil
	}
	if err := sleep(ctx, worked*time.Duration(p.sleepRatio)); err != nil {
		return err
	}
	p.since = time.Now()
	return nil
}

// sleep returns after d, or when ctx has ended, with its error.
func sleep(ctx context.Context, d time.Duration) error {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
