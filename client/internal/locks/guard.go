package locks

import (
	"context"
	"errors"

	"dfs/client/internal/chunkio"
	"dfs/client/internal/masters"
	"dfs/internal/dfserr"
)

// Change runs a change of the file's bytes: a write, an append, a truncation, a punched hole. If
// the client has locks on the file, Change binds it to the session that holds them.
//
// While the masters do not confirm that session, the change waits, before it starts or wherever it
// has got to. Its requests are repeated by the retry loops that serve all requests, under their
// first numbers, so each takes effect once. Chunkservers know no sessions, so a mutation of a chunk
// is sent only while the session is certain to live (Guard). The masters refuse the calls of a
// session that has ended, and the context of do ends before the client opens the next one.
//
// ErrLocksLost: the session has ended, and the locks with it.
func (h Handle) Change(ctx context.Context, do func(context.Context) error) error {
	s, _, err := h.confirmed(ctx)
	if err != nil {
		return err
	}
	if s == nil {
		return do(ctx)
	}
	life := s.Life()
	bound, cancel := context.WithCancel(context.WithValue(life, guardKey{}, s))
	defer cancel()
	defer context.AfterFunc(ctx, cancel)()
	switch err := do(bound); {
	case err != nil && life.Err() != nil:
		return dfserr.Errorf(dfserr.ErrLocksLost, "the session ended while the file was being written (%v)", err)
	case errors.Is(err, context.Canceled) && ctx.Err() != nil:
		return ctx.Err() // it may be a deadline, which bound does not have
	default:
		return err
	}
}

// Certain returns a context that ends as soon as the client's locks on the file may have passed to
// another client. ErrLocksLost: it has none.
func (h Handle) Certain(ctx context.Context) (context.Context, error) {
	s, certain, err := h.confirmed(ctx)
	if s == nil && err == nil {
		err = dfserr.Errorf(dfserr.ErrLocksLost, "inode %d", h.inode)
	}
	return certain, err
}

// confirmed returns the session that holds the client's locks on the file, nil if there are none.
// If that session may have expired, it first waits until the leader has confirmed it. certain is
// the context of Session.Confirmed.
func (h Handle) confirmed(ctx context.Context) (_ *masters.Session, certain context.Context, _ error) {
	if h.t.tracked.Load() == 0 {
		return nil, nil, nil
	}
	conn := h.t.masters
	octx, cancel := h.t.tasks.Op(ctx)
	defer cancel()
	for {
		s := conn.Session() // before status: a session that ends in between takes its locks with it
		if locked, err := h.status(); !locked {
			return nil, nil, err
		}
		if s == nil { // the locks belong to a newer session, unless the client is closed
			if _, err := conn.OpenSession(octx); err != nil {
				return nil, nil, err
			}
			continue
		}
		certain, changed := s.Confirmed()
		if certain != nil {
			return s, certain, nil
		}
		select {
		case <-changed:
		case <-octx.Done():
			return nil, nil, conn.GaveUp(octx.Err(), dfserr.Errorf(dfserr.ErrUnavailable, "no master has confirmed the session that holds locks on the file"))
		}
	}
}

// guardKey is the key of the Guard in the context of a Change.
type guardKey struct{}

// Guard returns the guard for mutations made under ctx, or nil if they are not under locks.
func Guard(ctx context.Context) chunkio.Guard {
	g, _ := ctx.Value(guardKey{}).(chunkio.Guard)
	return g
}
