package chans

import (
	"context"
	"time"
)

// Poke signals a channel of capacity one without blocking.
func Poke(ch chan struct{}) {
	select {
	case ch <- struct{}{}:
	default:
	}
}

// WaitFor waits at most d for a channel, and reports whether it became ready.
func WaitFor(ctx context.Context, what <-chan struct{}, d time.Duration) (over bool, err error) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-what:
		return true, nil
	case <-timer.C:
		return false, nil
	case <-ctx.Done():
		return false, ctx.Err()
	}
}
