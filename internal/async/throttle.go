package async

import (
	"context"
	"time"
)

// Rest returns how long a background task rests after it has worked: ratio times as long. At most
// limit counts as work. More means that the process or its disk has stalled, which is no reason to
// rest longer.
func Rest(ratio int, worked, limit time.Duration) time.Duration {
	return time.Duration(ratio) * min(worked, limit)
}

// MaxSlice is the limit of Rest for work that takes a few milliseconds, such as reading a page of
// about a thousand records.
const MaxSlice = 100 * time.Millisecond

// MaxPass returns the limit of Rest for a pass that reads so many records without a rest.
func MaxPass(records int64) time.Duration { return MaxSlice * time.Duration(1+records/1000) }

// workSlice is how long a scan works before it sleeps. It is short, so that other goroutines do not
// wait noticeably for the CPU.
const workSlice = 5 * time.Millisecond

// Throttle slows down a long scan, and stops it when its context ends. The zero value never sleeps.
// It is not safe for concurrent use.
type Throttle struct {
	// After each slice of work, the scan sleeps Ratio times as long as it has worked.
	Ratio int
	// If Steps is not 0, it sleeps less where necessary to finish so many steps within the
	// duration.
	Steps  uint64
	Within time.Duration

	calls int
	began time.Time
	since time.Time // start of the current slice
}

// Step is called for each record. It returns the error of a context that has ended.
func (t *Throttle) Step(ctx context.Context) error {
	if t.calls++; t.calls%64 != 0 {
		return nil
	}
	if err := ctx.Err(); err != nil || t.Ratio == 0 {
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
	if err := Sleep(ctx, t.pause(worked, now.Sub(t.began))); err != nil {
		return err
	}
	t.since = time.Now()
	return nil
}

// pause returns how long to sleep after a slice of work, when the scan has run for elapsed.
func (t *Throttle) pause(worked, elapsed time.Duration) time.Duration {
	pause := Rest(t.Ratio, worked, MaxSlice)
	if t.Steps == 0 {
		return pause
	}
	due := time.Duration(float64(t.Within) * float64(t.calls) / float64(t.Steps))
	return max(0, min(pause, due-elapsed))
}
