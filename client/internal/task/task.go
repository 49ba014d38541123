// Package task holds what the parts of one client do in the background, and how long an operation
// may take.
package task

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"
)

// Group is the goroutines of a client. Safe for concurrent use.
type Group struct {
	sync.WaitGroup
	Life context.Context // ends when the client is closed
	End  context.CancelFunc

	opTimeout time.Duration
}

// NewGroup returns the Group of a client whose operations take opTimeout at most.
func NewGroup(opTimeout time.Duration) *Group {
	g := &Group{opTimeout: opTimeout}
	g.Life, g.End = context.WithCancel(context.Background())
	return g
}

// Op bounds one operation.
func (g *Group) Op(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, g.opTimeout)
}

// ID draws a number that is not zero: of a handle, an owner of locks, a place in a queue.
func ID() uint64 { return 1 + rand.Uint64N(1<<64-1) }
