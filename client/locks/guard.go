package locks

import (
	"context"

	"dfs/client/chunkio"
	"dfs/internal/dfserr"
)

// Change is a change of a file's bytes by a client that may have locks on it.
type Change struct {
	Ctx context.Context // for the change; below alive, whose end it does not outlive by a moment

	alive  context.Context // ends when the locks may be gone; nil: there are none
	cancel context.CancelFunc
	detach func() bool // from the caller's context
}

// Begin begins one; End ends it. A client that has locks on the file must be sure that it still has
// them: when it has not heard from a master for so long that its session may have ended, it waits
// until it has; and a change that is still under way by then is given up. ErrLocksLost when they
// are gone.
func (h Handle) Begin(ctx context.Context) (Change, error) {
	if h.t.noted.Load() == 0 {
		return Change{Ctx: ctx}, nil
	}
	conn := h.t.masters
	octx, cancel := h.t.tasks.Op(ctx)
	defer cancel()
	for {
		s := conn.Session() // before the locks are looked at: one that ends in between takes them along
		if locked, err := h.standing(); !locked {
			return Change{Ctx: ctx}, err
		}
		if s == nil { // they are of one that has begun since, unless the client is closed
			if _, err := conn.OpenSession(octx); err != nil {
				return Change{}, err
			}
			continue
		}
		alive, news := s.Sure()
		if alive != nil {
			c := Change{alive: alive}
			c.Ctx, c.cancel = context.WithCancel(context.WithValue(alive, guardKey{}, s))
			c.detach = context.AfterFunc(ctx, c.cancel)
			return c, nil
		}
		select {
		case <-news:
		case <-octx.Done():
			return Change{}, conn.GaveUp(octx.Err(), dfserr.Errorf(dfserr.ErrUnavailable, "no master has confirmed the session that holds locks on the file"))
		}
	}
}

// End ends the change and returns its error.
func (c Change) End(err error) error {
	if c.alive == nil {
		return err
	}
	if err != nil && c.alive.Err() != nil {
		err = dfserr.Errorf(dfserr.ErrLocksLost, "the session may have ended while the file was being written (%v)", err)
	}
	c.detach()
	c.cancel()
	return err
}

// guardKey is the key of the Guard in the context of a Change.
type guardKey struct{}

// Guard returns that of the mutations that are made under a context, nil when they are not under
// locks.
func Guard(ctx context.Context) chunkio.Guard {
	g, _ := ctx.Value(guardKey{}).(chunkio.Guard)
	return g
}
