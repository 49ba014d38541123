package rpc

import (
	"context"
	"math/rand/v2"
	"time"
)

// Backoff paces one retry loop. Its interval doubles from First to Last, and each pause is drawn at
// random from the upper half of the interval. It is not safe for concurrent use.
type Backoff struct {
	First, Last time.Duration

	next time.Duration // zero: First
}

// Skip sets the interval to its value after n pauses.
func (b *Backoff) Skip(n int) { b.next = min(b.Last, b.First<<min(max(n, 0), 20)) }

// Reset sets the interval back to First.
func (b *Backoff) Reset() { b.next = 0 }

// Wait waits for the next pause, or returns ctx's error when that ends first.
func (b *Backoff) Wait(ctx context.Context) error {
	if b.next == 0 {
		b.next = b.First
	}
	t := time.NewTimer(b.next/2 + rand.N(b.next/2+1))
	defer t.Stop()
	b.next = min(2*b.next, b.Last)
	select {
	case <-t.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
