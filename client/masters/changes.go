package masters

import (
	"context"
	"errors"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// Each change is made once: every attempt carries the same session and number, under which the
// masters keep their reply.

// Change makes one attempt of a change. It may be called again, with the same header.
type Change func(ctx context.Context, c dfsv1.MasterClient, h *dfsv1.MutationHeader) error

// window is how many changes may be outstanding: half of what the masters remember per session, so
// the reply of a request that is still being repeated is never overwritten.
const window = dfs.ReplyWindow / 2

// seqWindow are those of a session's changes. Multiples of dfs.ReplyWindow are for ChangeNames, which
// is called once at a time: it need not wait for calls that cannot be finished.
type seqWindow struct {
	acquiring  chan struct{}         // held while one is being drawn
	next  uint64                // guarded by turn
	slots [window]chan struct{} // full while the number with this remainder is free
	names uint64                // ChangeNames calls so far; used by ChangeNames alone
}

func newSeqWindow() (n seqWindow) {
	n.acquiring, n.next = make(chan struct{}, 1), 1
	for i := range n.slots {
		n.slots[i] = make(chan struct{}, 1)
		n.slots[i] <- struct{}{}
	}
	return n
}

// acquire returns the next number; release ends its use. Numbers are given out in order, and never one
// that is window or more above one still in use.
func (n *seqWindow) acquire(ctx context.Context) (seq uint64, release func(), err error) {
	select {
	case n.acquiring <- struct{}{}:
	case <-ctx.Done():
		return 0, nil, ctx.Err()
	}
	defer func() { <-n.acquiring }()
	if n.next%dfs.ReplyWindow == 0 {
		n.next++
	}
	slot := n.slots[n.next%window]
	select {
	case <-slot:
	case <-ctx.Done():
		return 0, nil, ctx.Err()
	}
	seq = n.next
	n.next++
	return seq, func() { slot <- struct{}{} }, nil
}

// Change makes a change in whatever session there is. When that is lost, a request that cannot have
// been carried out yet is made again in a new one; one whose outcome is in doubt gives
// ErrUnknownSession.
func (r Ready) Change(ctx context.Context, change Change) error {
	ctx, cancel := r.m.opContext(ctx)
	defer cancel()
	for {
		s, err := r.m.OpenSession(ctx)
		if err != nil {
			return err
		}
		doubt, err := r.changeIn(ctx, s, change)
		if !errors.Is(err, dfserr.ErrUnknownSession) {
			return err
		}
		r.m.Lose(s)
		if doubt {
			return dfserr.Errorf(dfserr.ErrUnknownSession, "the session was lost while the outcome of the operation was not known; it may have happened")
		}
	}
}

// ChangeIn makes a change in one session.
func (r Ready) ChangeIn(ctx context.Context, s *Session, change Change) error {
	_, err := r.changeIn(ctx, s, change)
	return err
}

// changeIn is ChangeIn. doubt: it may have been made although there is no answer.
func (r Ready) changeIn(ctx context.Context, s *Session, change Change) (doubt bool, err error) {
	seq, release, err := s.seqs.acquire(ctx)
	if err != nil {
		return false, err
	}
	defer release()
	return r.changeAs(ctx, s, seq, change)
}

// ChangeNames tells the masters of changes that the client has made by itself. It is called once at
// a time.
func (s *Session) ChangeNames(ctx context.Context, change Change) error {
	s.seqs.names++
	_, err := s.m.NoBarrier().changeAs(ctx, s, s.seqs.names*dfs.ReplyWindow, change)
	return err
}

// changeAs makes a change with a number.
func (r Ready) changeAs(ctx context.Context, s *Session, seq uint64, change Change) (doubt bool, err error) {
	h := &dfsv1.MutationHeader{Session: s.ID, Seq: seq, Caller: r.m.cfg.Caller}
	doubt, err = r.call(ctx, func(ctx context.Context, c dfsv1.MasterClient) error { return change(ctx, c, h) })
	if notify, ok := ctx.Value(abandonKey{}).(func(Abandoned)); ok && doubt && ctx.Err() != nil {
		notify(Abandoned{s, seq})
	}
	return doubt, err
}

// InSession makes a call that names the session without being a numbered change (Open), after
// Await.
func (m *Conn) InSession(ctx context.Context, p Barrier, call func(ctx context.Context, c dfsv1.MasterClient, session uint64) error, about ...dfs.InodeID) error {
	r, err := m.Await(ctx, p, about...)
	if err != nil {
		return err
	}
	ctx, cancel := m.opContext(ctx)
	defer cancel()
	for {
		s, err := m.OpenSession(ctx)
		if err != nil {
			return err
		}
		err = r.Call(ctx, func(ctx context.Context, c dfsv1.MasterClient) error { return call(ctx, c, s.ID) })
		if !errors.Is(err, dfserr.ErrUnknownSession) {
			return err
		}
		m.Lose(s)
	}
}

// Abandoned is a change that nobody waits for any more, and that may still be made.
type Abandoned struct {
	session *Session
	seq     uint64
}

type abandonKey struct{}

// OnAbandon returns a context under which note is told of each change that is given up when the
// context ends.
func OnAbandon(ctx context.Context, notify func(Abandoned)) context.Context {
	return context.WithValue(ctx, abandonKey{}, notify)
}

// ConsumeSeq makes a change that changes nothing under the number of one that was given up: that is not
// made any more then, unless it has been. s is the present session; others have ended, and with
// them their changes. An error is that of ctx.
func (r Ready) ConsumeSeq(ctx context.Context, s *Session, g Abandoned, noop Change) error {
	if g.session == s {
		_, _ = r.changeAs(ctx, s, g.seq, noop) // an error is that of the change, which has been made
	}
	return ctx.Err()
}
