package async

import (
	"context"
	"sync"
	"time"
)

// Group tracks background goroutines that end together, and holds the timeout of their operations.
// It is safe for concurrent use.
type Group struct {
	sync.WaitGroup
	Life context.Context // ends when the owner calls End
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
