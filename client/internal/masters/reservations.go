package masters

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/statefile"
	dfsv1 "dfs/proto/dfs/v1"
)

// A reservation is a lock on a symbolic link, which the client takes again in each new session
// (docs/design/locks.md#reservations). Only the lock's holder removes the link, so a missing link
// means that another client has taken the reservation over.
//
// Invariant: the current session has locked the links of all reservations. Changes need that
// session, and chunk writes ask MaySend, so none takes effect after a takeover.

// Reservation identifies a link. Its name is ReservationName of Key.
type Reservation struct {
	Key       uint64
	Dir, Link dfs.InodeID
}

// ReservationName returns the name of a reservation's link.
func ReservationName(key uint64) string { return fmt.Sprintf("%016x", key) }

// Reservations are those that a client holds. Callers serialize their calls about each key.
type Reservations struct {
	m      *Conn
	any    atomic.Bool   // written under Conn.mu: held is not empty
	fenced chan struct{} // closed under Conn.mu, once a reservation was taken over

	held       map[uint64]Reservation // guarded by Conn.mu: by key
	saved      *statefile.Map         // guarded by Conn.mu: by link; nil without a state file
	inheriting bool                   // guarded by Conn.mu: from Restore to Resume, when the invariant does not hold
}

func newReservations(m *Conn) *Reservations {
	return &Reservations{m: m, fenced: make(chan struct{}), held: map[uint64]Reservation{}}
}

var errFenced = dfserr.Errorf(dfserr.ErrLocksLost, "another client has taken a reservation over")

// Restore records the reservations in a state file from now on, and returns the inodes of those
// that it has. The client must change no file before Resume has succeeded.
func (t *Reservations) Restore(state *statefile.File) (inodes []dfs.InodeID) {
	t.m.mu.Lock()
	defer t.m.mu.Unlock()
	t.saved = statefile.NewMap(state.Table(statefile.Reservations))
	for link, record := range t.saved.All() {
		r := Reservation{Key: record.Get(0), Dir: dfs.InodeID(record.Get(1)), Link: link}
		t.held[r.Key], inodes = r, append(inodes, r.Dir, r.Link)
	}
	t.inheriting = len(t.held) > 0
	t.any.Store(t.inheriting)
	return inodes
}

// Resume follows the end of the earlier processes' sessions, and locks the restored reservations.
// If one was taken over, it fences the client, which is no error.
func (t *Reservations) Resume(ctx context.Context) error {
	for t.any.Load() && !t.isFenced() {
		s, err := t.m.OpenSession(ctx)
		if err == nil {
			err = t.lockAll(ctx, s)
		}
		switch {
		case err == nil:
			if t.whileCurrent(s, func() { t.inheriting = false }) == nil {
				return nil
			}
		case s != nil && (t.isFenced() || errors.Is(err, dfserr.ErrUnknownSession)):
			t.m.Lose(s)
		default:
			return err
		}
	}
	return nil
}

// Fenced returns a channel that is closed when the client has found a reservation taken over. It
// gets no session after that.
func (t *Reservations) Fenced() <-chan struct{} { return t.fenced }

func (t *Reservations) isFenced() bool {
	select {
	case <-t.fenced:
		return true
	default:
		return false
	}
}

// MaySend implements chunkio.Guard for all mutations. It holds them back while the session may have
// expired. One that it allows has a chunk version from before any takeover, which fences that.
func (t *Reservations) MaySend() (wake <-chan struct{}, err error) {
	switch s := t.m.Session(); {
	case !t.any.Load():
		return nil, nil
	case t.isFenced():
		return nil, errFenced
	case s != nil && s.lives():
		return nil, nil
	}
	t.m.Wake() // send a keep-alive message now
	return t.fenced, dfserr.Errorf(dfserr.ErrBusy, "no master has confirmed the session that holds the client's reservations")
}

// All returns the reservations by key.
func (t *Reservations) All() map[uint64]Reservation {
	t.m.mu.Lock()
	defer t.m.mu.Unlock()
	return maps.Clone(t.held)
}

// Add locks a link in a session, and makes it a reservation. It returns the errors of Lock.
func (t *Reservations) Add(s *Session, r Reservation) error {
	if err := t.Lock(s, r); err != nil {
		return err
	}
	return t.whileCurrent(s, func() {
		t.m.Permits.Keep(r.Dir)
		t.m.Permits.Keep(r.Link)
		t.saved.Put(r.Link, r.Key, uint64(r.Dir))
		t.held[r.Key] = r
		t.any.Store(true)
	})
}

// Release ends a reservation. If it fails, the link may stay as that of a lost client does.
func (t *Reservations) Release(s *Session, r Reservation) error {
	if err := t.whileCurrent(s, func() {
		t.saved.Delete(r.Link)
		delete(t.held, r.Key)
		t.any.Store(len(t.held) > 0)
	}); err != nil {
		return err
	}
	defer t.m.Permits.Drop(r.Dir)
	defer t.m.Permits.Drop(r.Link)
	defer t.Unlock(s, r)
	return t.Unlink(s, r)
}

// whileCurrent calls fn under Conn.mu, or returns ErrUnknownSession if s has been lost.
func (t *Reservations) whileCurrent(s *Session, fn func()) error {
	t.m.mu.Lock()
	defer t.m.mu.Unlock()
	if t.m.Session() != s {
		return dfserr.Errorf(dfserr.ErrUnknownSession, "session %d", s.ID)
	}
	fn()
	return nil
}

// Lock locks a link for a session. It returns ErrWouldBlock if another session has the lock, and
// ErrStaleInode if the link has been removed.
//
// Like Unlock and Unlink, it waits for as long as the session lives, because an abandoned request
// could arrive after the next one.
func (t *Reservations) Lock(s *Session, r Reservation) error {
	err := t.lock(s.life, s, r)
	if err != nil {
		t.Unlock(s, r) // it may have been granted
	}
	return err
}

func (t *Reservations) lock(ctx context.Context, s *Session, r Reservation) error {
	if err := t.setLock(ctx, s, r, false); err != nil {
		return err
	}
	var reply *dfsv1.AttrReply
	err := t.m.NoBarrier().Call(ctx, func(ctx context.Context, c dfsv1.MasterClient) (err error) {
		reply, err = c.GetAttr(ctx, &dfsv1.GetAttrRequest{Caller: t.m.cfg.Caller, Ref: &dfsv1.Ref{Inode: uint64(r.Link)}, MinIndex: t.m.Seen()})
		return err
	})
	if err == nil && reply.GetAttr().GetNlink() == 0 {
		return dfserr.Errorf(dfserr.ErrStaleInode, "inode %d", r.Link)
	}
	return err
}

// Unlock undoes Lock.
func (t *Reservations) Unlock(s *Session, r Reservation) {
	_ = t.setLock(s.life, s, r, true) // otherwise the lock ends with the session
}

// reservationOwner is the owner of the locks on links, which no program can open.
const reservationOwner = 1

func (t *Reservations) setLock(ctx context.Context, s *Session, r Reservation, unlock bool) error {
	return t.m.NoBarrier().ChangeIn(ctx, s, func(ctx context.Context, c dfsv1.MasterClient, h *dfsv1.MutationHeader) error {
		lock := &dfsv1.LockSpec{Owner: reservationOwner, Exclusive: true}
		// For a patient request, the leader does not ask the holder whether it has closed the file.
		_, err := c.Lock(ctx, &dfsv1.LockRequest{Header: h, Inode: uint64(r.Link), Lock: lock, Unlock: unlock, Patient: !unlock})
		return err
	})
}

// Unlink removes a link that a session has locked. In another session, the name might be that of
// another client's link.
func (t *Reservations) Unlink(s *Session, r Reservation) error {
	return t.m.NoBarrier().ChangeIn(s.life, s, func(ctx context.Context, c dfsv1.MasterClient, h *dfsv1.MutationHeader) error {
		_, err := c.Remove(ctx, &dfsv1.RemoveRequest{
			Header: h, Parent: &dfsv1.Ref{Inode: uint64(r.Dir)}, Name: []byte(ReservationName(r.Key)), What: dfsv1.RemoveRequest_FILE,
		})
		return err
	})
}

// admit locks the links for a new session, before it becomes the current one.
func (t *Reservations) admit(ctx context.Context, s *Session) error {
	t.m.mu.Lock()
	inheriting := t.inheriting
	t.m.mu.Unlock()
	if inheriting { // the sessions of earlier processes may still have the locks
		return nil
	}
	return t.lockAll(ctx, s)
}

// lockAll locks the links of all reservations, or fences the client. It waits for a link that is
// locked, because a takeover may still fail.
func (t *Reservations) lockAll(ctx context.Context, s *Session) error {
	for _, r := range t.All() {
		err := t.lock(ctx, s, r)
		for pause := NewBackoff(); errors.Is(err, dfserr.ErrWouldBlock); err = t.lock(ctx, s, r) {
			if err := pause.Wait(ctx); err != nil {
				return err
			}
		}
		if errors.Is(err, dfserr.ErrStaleInode) {
			t.fence(r)
			return errFenced
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (t *Reservations) fence(r Reservation) {
	t.m.mu.Lock()
	defer t.m.mu.Unlock()
	if !t.isFenced() {
		t.m.cfg.Logger.Error("another client has taken a reservation over while this one had no session; all changes fail", "link", ReservationName(r.Key))
		close(t.fenced)
	}
}

// lostLocked follows the loss of a session. Unlike Conn.reopen, it tries until it has the next
// one, because until then chunk writes wait, and another client can take the reservations over.
func (t *Reservations) lostLocked() {
	if len(t.held) == 0 || t.inheriting || t.m.stopped.Load() {
		return
	}
	t.m.wg.Go(func() {
		for pause := NewBackoff(); ; {
			if _, err := t.m.OpenSession(t.m.ctx); err == nil || t.isFenced() || pause.Wait(t.m.ctx) != nil {
				return
			}
		}
	})
}

// without returns the locks that are not those of reservations.
func (t *Reservations) without(locks []*dfsv1.HeldLocks) []*dfsv1.HeldLocks {
	for _, r := range t.All() {
		locks = slices.DeleteFunc(locks, func(l *dfsv1.HeldLocks) bool { return dfs.InodeID(l.GetInode()) == r.Link })
	}
	return locks
}
