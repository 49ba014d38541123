// Package task holds a client's background goroutines and its operation timeout. It is
// implementation and may change.
package task

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"
)

// Group tracks a client's goroutines. It is safe for concurrent use.
type Group struct {
	sync.WaitGroup
	Life context.Context // ends when the client is closed
	End  context.CancelFunc

	opTimeout time.Duration
}

// NewGroup returns a Group with the given operation timeout.
func NewGroup(opTimeout time.Duration) *Group {
	g := &Group{opTimeout: opTimeout}
	g.Life, g.End = context.WithCancel(context.Background())
	return g
}

// Op returns a context that bounds one operation.
func (g *Group) Op(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, g.opTimeout)
}

// ID returns a random non-zero id, for a handle, a lock owner or an entry in a wait queue.
func ID() uint64 { return 1 + rand.Uint64N(1<<64-1) }
