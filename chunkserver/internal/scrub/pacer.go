package scrub

import (
	"context"
	"time"

	"dfs/internal/async"
)

const (
	// restRatio leaves three quarters of a disk's time to others. A read's time includes its wait
	// in the disk's queue, so the scrubber takes less of a busy disk.
	restRatio = 3
	// maxStep is the most that counts as the time of a step, so that a stall causes no long rest.
	maxStep = 2 * time.Second
	// slack is how far reading may run ahead, so that small reads do not each wait.
	slack = 20 * time.Millisecond
)

// pacer limits the scrubber's rate, and its share of a disk's time.
type pacer struct {
	rate  int64 // in bytes per second; 0: unlimited
	hurry bool  // rest only as long as the work took

	resumedAt time.Time     // when the current step began
	bytes     int           // that it reads
	owed      time.Duration // rest that was too short to take
}

func newPacer(rate int64) *pacer { return &pacer{rate: rate, resumedAt: time.Now()} }

// pace rests after the step that has just ended, and begins one of the given size.
func (p *pacer) pace(ctx context.Context, bytes int) error {
	took, ratio := time.Since(p.resumedAt), restRatio
	if p.hurry {
		ratio = 1
	}
	rest := async.Rest(ratio, took, maxStep)
	if p.rate > 0 {
		rest = max(rest, time.Duration(p.bytes)*time.Second/time.Duration(p.rate)-took)
	}
	if p.owed += rest; p.owed > slack {
		pause(ctx, p.owed)
		p.owed = 0
	}
	p.resumedAt, p.bytes = time.Now(), bytes
	return ctx.Err()
}
