package masters

import (
	"context"
	"errors"
	"sync"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// Each change is applied exactly once: all its attempts carry the same session and sequence number,
// under which the masters store the reply.

// Change makes one attempt of a change. It may be called again, with the same header.
type Change func(ctx context.Context, c dfsv1.MasterClient, h *dfsv1.MutationHeader) error

// seqWindow hands out a session's sequence numbers. The masters store each reply in the slot of the
// number's remainder, so no two outstanding changes may have the same one. Slot 0 is reserved for
// ChangeNames, whose calls are serial, so that it never waits for calls that cannot finish.
type seqWindow struct {
	free  async.Slots // has a place for each of the other slots
	names uint64      // ChangeNames calls so far; only ChangeNames uses it

	mu   sync.Mutex
	last uint64                // guarded by mu
	busy [dfs.ReplyWindow]bool // guarded by mu
}

func newSeqWindow() *seqWindow { return &seqWindow{free: make(async.Slots, dfs.ReplyWindow-1)} }

// acquire returns the next sequence number whose slot is free, and a function that releases it. A
// change that waits for long thus holds up no other.
func (w *seqWindow) acquire(ctx context.Context) (seq uint64, release func(), err error) {
	if err := w.free.Take(ctx); err != nil {
		return 0, nil, err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.last++
	for w.last%dfs.ReplyWindow == 0 || w.busy[w.last%dfs.ReplyWindow] {
		w.last++
	}
	slot := w.last % dfs.ReplyWindow
	w.busy[slot] = true
	return w.last, func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.busy[slot] = false
		w.free.Release()
	}, nil
}

// Change applies a change in the current session, which it opens if necessary. If the session is
// lost, Change retries in a new one, provided that the request cannot have been applied. If the
// outcome is in doubt, it returns ErrUnknownSession.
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
			return dfserr.Errorf(dfserr.ErrUnknownSession, "the session was lost during the operation, which may or may not have taken effect")
		}
	}
}

// ChangeIn applies a change in the given session.
func (r Ready) ChangeIn(ctx context.Context, s *Session, change Change) error {
	_, err := r.changeIn(ctx, s, change)
	return err
}

// changeIn implements ChangeIn. doubt is true if the change may have been applied without a reply.
func (r Ready) changeIn(ctx context.Context, s *Session, change Change) (doubt bool, err error) {
	seq, release, err := s.seqs.acquire(ctx)
	if err != nil {
		return false, err
	}
	defer release()
	return r.changeAs(ctx, s, seq, change)
}

// ChangeNames commits a batch of write-back changes. Calls must not overlap.
func (s *Session) ChangeNames(ctx context.Context, change Change) error {
	s.seqs.names++
	_, err := s.m.NoBarrier().changeAs(ctx, s, s.seqs.names*dfs.ReplyWindow, change)
	return err
}

// changeAs applies a change under the given sequence number.
func (r Ready) changeAs(ctx context.Context, s *Session, seq uint64, change Change) (doubt bool, err error) {
	h := &dfsv1.MutationHeader{Session: s.ID, Seq: seq, Caller: r.m.cfg.Caller}
	doubt, err = r.call(ctx, func(ctx context.Context, c dfsv1.MasterClient) error { return change(ctx, c, h) })
	if notify, ok := ctx.Value(abandonKey{}).(func(Abandoned)); ok && doubt && ctx.Err() != nil {
		notify(Abandoned{s, seq})
	}
	return doubt, err
}

// InSession waits for a barrier, and then makes a call that names the session but has no sequence
// number, such as Open.
func (m *Conn) InSession(
	ctx context.Context, p Barrier, call func(ctx context.Context, c dfsv1.MasterClient, session uint64) error, about ...dfs.InodeID,
) error {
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

// Abandoned identifies a change whose caller has stopped waiting, and which may still be applied.
type Abandoned struct {
	session *Session
	seq     uint64
}

type abandonKey struct{}

// OnAbandon returns a context that calls notify for each change that is in doubt when the context
// ends.
func OnAbandon(ctx context.Context, notify func(Abandoned)) context.Context {
	return context.WithValue(ctx, abandonKey{}, notify)
}

// ConsumeSeq fences an abandoned change by applying noop under its sequence number. Afterwards the
// change has either been applied or never will be. s is the current session; changes of earlier
// sessions ended with them. The only error is that of ctx.
func (r Ready) ConsumeSeq(ctx context.Context, s *Session, g Abandoned, noop Change) error {
	if g.session == s {
		_, _ = r.changeAs(ctx, s, g.seq, noop) // an error is the stored reply to the abandoned change
	}
	return ctx.Err()
}
