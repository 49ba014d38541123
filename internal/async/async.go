// Package async has the primitives of background loops: waits that a context can end, wake-ups that
// never block, a lock for each key, and groups of goroutines.
package async

import (
	"context"
	"time"
)

// Sleep waits for d. If ctx ends first, it returns the context's error.
func Sleep(ctx context.Context, d time.Duration) error {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Wake puts a token into ch, unless its buffer is full. With a buffer of one, the receiver wakes at
// least once after each call, and calls that it has not yet seen are merged.
func Wake(ch chan<- struct{}) {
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
