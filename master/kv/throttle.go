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
}

// workSlice is how long a scan works before it sleeps. It is short, so that other goroutines do not
// wait noticeably for the CPU.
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
	if err := async.Sleep(ctx, worked*time.Duration(p.sleepRatio)); err != nil {
		return err
	}
	p.since = time.Now()
	return nil
}
