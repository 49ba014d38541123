// Package async has the two primitives of background loops: a sleep that a context can end, and a
// wake-up that never blocks.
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
