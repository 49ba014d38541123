package locks

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"time"

	"dfs/client/internal/masters"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// Handle is one file handle's access to the locks on its file.
type Handle struct {
	Caller *dfsv1.Caller // the user that takes locks; nil for the client's own user

	t         *Table
	inode     dfs.InodeID
	abandoned *Abandoned
	begun     uint64 // Table.losses when the handle was opened
}

// Open returns the Handle for a new file handle. All handles on an inode share abandoned.
func (t *Table) Open(inode dfs.InodeID, abandoned *Abandoned) Handle {
	t.mu.Lock()
	defer t.mu.Unlock()
	return Handle{t: t, inode: inode, abandoned: abandoned, begun: t.losses}
}

func (h Handle) owner(l *dfsv1.LockSpec) owner {
	return owner{inode: h.inode, number: l.GetOwner(), posix: l.GetPosix()}
}

// status reports whether the client holds locks on the file. It returns ErrLocksLost if the client
// lost some while the handle was open.
func (h Handle) status() (locked bool, err error) {
	h.t.mu.Lock()
	defer h.t.mu.Unlock()
	if h.t.lost[h.inode] > h.begun {
		return false, dfserr.Errorf(dfserr.ErrLocksLost, "inode %d", h.inode)
	}
	return len(h.t.held[h.inode]) > 0, nil
}

// Lost returns ErrLocksLost when the client has lost locks on the file while the handle was open.
func (h Handle) Lost() error {
	_, err := h.status()
	return err
}

// None reports whether the client neither has locks on the file nor has lost any.
func (h Handle) None() bool {
	if h.t.tracked.Load() == 0 {
		return true
	}
	locked, err := h.status()
	return !locked && err == nil
}

// Set takes a lock and returns its fencing token. With wait, it blocks until the lock is granted or
// ctx ends.
func (h Handle) Set(ctx context.Context, l *dfsv1.LockSpec, wait bool) (dfs.Index, error) {
	number, at := dfs.RandomID(), waitEntry{}
	defer func() { h.leave(at) }()
	for {
		o := h.submit(ctx, &dfsv1.LockRequest{Lock: l, Wait: at.wait, Patient: wait})
		if o.err == nil {
			at = waitEntry{}
			return dfs.Index(o.reply.GetIndex()), nil
		}
		if !wait || !errors.Is(o.err, dfserr.ErrWouldBlock) {
			return 0, o.err
		}
		if n, _ := h.t.count(h.owner(l)); n > 0 && !l.GetPosix() {
			// As in flock(2): two holders of shared locks that both upgrade would otherwise
			// deadlock.
			if err := h.Clear(ctx, l); err != nil {
				return 0, err
			}
		}
		at = waitEntry{o.session, number}
		err := h.queue(ctx, at, l)
		if errors.Is(err, dfserr.ErrUnknownSession) {
			h.t.masters.Lose(o.session)
			at = waitEntry{}
		} else if err != nil {
			return 0, err
		}
	}
}

// Clear releases an owner's locks within a range, or on the whole file.
func (h Handle) Clear(ctx context.Context, l *dfsv1.LockSpec) error {
	if err := h.Lost(); err != nil {
		return err
	}
	return h.Release(ctx, l)
}

// Release is Clear without the check for a lost session.
func (h Handle) Release(ctx context.Context, l *dfsv1.LockSpec) error {
	return h.submit(ctx, &dfsv1.LockRequest{Lock: l, Unlock: true}).err
}

// Idle reports whether an owner has no locks of a kind, and no lock request in flight.
func (h Handle) Idle(posix bool, number uint64) bool {
	n, changing := h.t.count(owner{inode: h.inode, number: number, posix: posix})
	return n == 0 && !changing
}

// Test returns the first lock of another owner that conflicts with l.
func (h Handle) Test(ctx context.Context, l *dfsv1.LockSpec) (*dfsv1.GetLockReply, error) {
	if _, err := h.status(); err != nil {
		return nil, err
	}
	m := h.t.masters
	return masters.Ask(ctx, m, masters.Committed, dfsv1.MasterClient.GetLock, &dfsv1.GetLockRequest{
		Inode: uint64(h.inode), Lock: l, MinIndex: m.Seen(), Session: m.SessionID(),
	})
}

// outcome is the result of a lock request, and the session in which it ran.
type outcome struct {
	reply   *dfsv1.LockReply
	session *masters.Session
	err     error
}

// submit runs one lock or unlock request. An owner's requests run in order, and each runs to
// completion for as long as the client lives. Otherwise a late request could undo the next one, or
// leak a lock. An unlock runs even if ctx has ended. If the caller abandons a lock request and the
// owner had no lock before, the lock is released again.
func (h Handle) submit(ctx context.Context, r *dfsv1.LockRequest) outcome {
	t, who := h.t, h.owner(r.GetLock())
	var decided atomic.Bool // set by the first to finish: the request, or the caller that abandons it
	done := make(chan outcome, 1)
	running := t.enqueue(who, func() {
		if !r.GetUnlock() && (decided.Load() || ctx.Err() != nil) {
			return
		}
		before, _ := t.count(who)
		o := h.change(t.tasks.Life, r)
		if !decided.CompareAndSwap(false, true) && o.err == nil && !r.GetUnlock() && before == 0 {
			if o := h.change(t.tasks.Life, &dfsv1.LockRequest{Lock: r.GetLock(), Unlock: true}); o.err != nil {
				t.log.Warn("cannot release a lock that was granted after its request was canceled", "inode", h.inode, "error", o.err)
			}
		}
		done <- o
	})
	if !running {
		return outcome{err: dfserr.Errorf(dfserr.ErrClosed, "client")}
	}
	octx, cancel := t.tasks.Op(ctx)
	defer cancel()
	select {
	case o := <-done:
		return o
	case <-octx.Done():
		t.abandon(who)
		if decided.CompareAndSwap(false, true) {
			return outcome{err: t.unanswered(ctx)}
		}
		return <-done
	}
}

// change sends a request in the current session. A lost session's locks are gone, so a request that
// was in doubt there can be retried safely.
func (h Handle) change(ctx context.Context, r *dfsv1.LockRequest) outcome {
	conn := h.t.masters
	ready, err := conn.Await(ctx, masters.Committed, h.inode)
	for errors.Is(err, dfserr.ErrUnavailable) && ctx.Err() == nil { // Await gives up after the operation timeout
		ready, err = conn.Await(ctx, masters.Committed, h.inode)
	}
	if err != nil {
		return outcome{err: err}
	}
	for {
		session := conn.Session()
		if r.GetUnlock() {
			if session == nil {
				return outcome{} // the locks ended with the session
			}
		} else {
			_, err := h.status()
			if err == nil {
				session, err = conn.OpenSession(ctx)
			}
			if err != nil {
				return outcome{err: err}
			}
		}
		var reply *dfsv1.LockReply
		unfenced := uint64(0)
		if r.GetUnlock() || !r.GetLock().GetExclusive() { // other clients may write or read after this request
			if err := h.consumeSeqs(ctx, ready, session); err != nil {
				return outcome{session: session, err: err}
			}
			unfenced = h.abandoned.lastUnfenced()
		}
		err := ready.ChangeIn(ctx, session, func(ctx context.Context, m dfsv1.MasterClient, header *dfsv1.MutationHeader) (err error) {
			header.Caller = cmp.Or(h.Caller, header.Caller)
			reply, err = m.Lock(ctx, &dfsv1.LockRequest{
				Header: header, Inode: uint64(h.inode), Lock: r.GetLock(), Unlock: r.GetUnlock(), Wait: r.GetWait(), Patient: r.GetPatient(), Repeats: true,
				Fence: unfenced != 0,
			})
			return err
		})
		switch {
		case errors.Is(err, dfserr.ErrUnknownSession):
			conn.Lose(session)
		case err != nil:
			return outcome{session: session, err: err}
		case reply.GetAgain():
		case h.t.record(session, h.owner(r.GetLock()), reply.GetHeld()):
			h.abandoned.markFenced(unfenced)
			return outcome{reply: reply, session: session}
		}
	}
}

// waitEntry identifies an entry in the leader's wait queue. session is nil if there is none.
type waitEntry struct {
	session *masters.Session
	wait    uint64
}

// queue waits at the leader until a lock is worth trying again. It fails when ctx ends or no master
// answers.
func (h Handle) queue(ctx context.Context, p waitEntry, l *dfsv1.LockSpec) error {
	done, err := h.t.fileWaits.Lock(ctx, h.inode)
	if err != nil {
		return err
	}
	defer done()
	select {
	case h.t.waits <- struct{}{}:
		defer func() { <-h.t.waits }()
	case <-ctx.Done():
		return ctx.Err()
	}
	r := &dfsv1.AwaitLockRequest{Session: p.session.ID, Inode: uint64(h.inode), Lock: l, Wait: p.wait}
	for {
		reply, err := masters.Ask(ctx, h.t.masters, masters.Committed, dfsv1.MasterClient.AwaitLock, r)
		if err != nil && ctx.Err() != nil {
			return ctx.Err() // rather than the error that no master answered
		}
		if err != nil || reply.GetReady() {
			return err
		}
		select {
		case <-p.session.Lost():
			return dfserr.Errorf(dfserr.ErrUnknownSession, "session %d", p.session.ID)
		default:
		}
	}
}

// leaveTime bounds the removal of a wait entry. The leader soon drops the entry anyway.
const leaveTime = 2 * time.Second

// leave removes a wait entry at the leader, in the background.
func (h Handle) leave(p waitEntry) {
	if p.session == nil {
		return
	}
	t, who := h.t, owner{inode: h.inode, number: p.wait, leaving: true}
	defer t.abandon(who)
	t.enqueue(who, func() {
		ctx, cancel := context.WithTimeout(t.tasks.Life, leaveTime)
		defer cancel()
		r := &dfsv1.AwaitLockRequest{Session: p.session.ID, Wait: p.wait, Leave: true}
		if _, err := masters.Ask(ctx, t.masters, masters.Committed, dfsv1.MasterClient.AwaitLock, r); err != nil {
			t.log.Debug("cannot cancel a lock wait at the master", "error", err)
		}
	})
}
