package meta

import (
	"context"
	"errors"
	"slices"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/fsm"
	"dfs/master/internal/clientstate/lockwait"
	"dfs/master/internal/state/locks"
	dfsv1 "dfs/proto/dfs/v1"
)

// Calls about locks. A command grants a lock or fails immediately. A client that wants to wait
// calls AwaitLock to learn when to try again.

// readLocks returns the locks on a file in the latest applied state.
func (s *Service) readLocks(inode dfs.InodeID) (locks.Record, error) {
	v, err := s.View()
	if err != nil {
		return locks.Record{}, err
	}
	defer v.Close()
	r, _, err := v.Locks(inode)
	return r, err
}

// LockQueues returns the queues of waiters.
func (s *Service) LockQueues() *lockwait.Queues { return s.locks }

// Lock grants a lock if it is free, or releases locks.
func (s *Service) Lock(ctx context.Context, r *dfsv1.LockRequest) (*dfsv1.LockReply, error) {
	if err := CheckHeader(r.GetHeader()); err != nil {
		return nil, err
	}
	inode, session := dfs.InodeID(r.GetInode()), dfs.SessionID(r.GetHeader().GetSession())
	if r.GetFence() {
		if err := s.fenceWrites(ctx, inode); err != nil {
			return nil, err
		}
		r.Fence = false // it does not go into the log
	}
	kind, want := fsm.LockOf(session, r.GetLock())
	place := lockwait.Place{Session: session, Wait: r.GetWait()}
	c := &dfsv1.LockCommand{Request: r}
	try := !r.GetUnlock() && !r.GetPatient()
	var asked []locks.Lock
	if !r.GetUnlock() {
		var err error
		if try {
			if asked, err = s.locks.QueryHolders(ctx, place, inode, kind, &want); err != nil {
				return nil, err
			}
		}
		if c.Promised, err = s.locks.IsReserved(place, inode, kind, want, r.GetPatient()); err != nil {
			return nil, err
		}
	}
	inGrace := s.heldInGrace(asked)
	res, err := s.Propose(ctx, &dfsv1.Command{Header: r.GetHeader(), Op: &dfsv1.Command_Lock{Lock: c}})
	s.locks.Tried(place, err == nil)
	// A grant can also unblock waiters, because it may have downgraded an exclusive lock.
	s.locks.ChangedRange(inode, want.First, want.Last)
	if try && r.GetRepeats() && errors.Is(err, dfserr.ErrWouldBlock) {
		if inGrace {
			return &dfsv1.LockReply{Again: true}, async.Sleep(ctx, gracePause)
		}
		refused, lerr := s.locks.StillConflicts(asked, place, inode, kind, &want)
		if lerr == nil && !refused {
			return &dfsv1.LockReply{Again: true}, nil
		}
	}
	if err == nil && want.Guard && !r.GetUnlock() {
		err = s.retireFenced(ctx, inode) // a client that gets an error repeats the request, or unlocks
	}
	if err != nil {
		return nil, err
	}
	return &dfsv1.LockReply{Index: res.GetIndex(), Held: res.GetLocksHeld()}, nil
}

// gracePause is the time between a client's attempts at a lock that is held in grace. One long wait
// would occupy a request number, and so stall the client's other changes.
const gracePause = 250 * time.Millisecond

// heldInGrace reports whether there are conflicting locks, and all their holders may have lost
// power together with the masters. A non-blocking request then waits, as in the grace period of
// NFS, because programs do not expect locks from before a reboot.
func (s *Service) heldInGrace(conflicts []locks.Lock) bool {
	return len(conflicts) > 0 && !slices.ContainsFunc(conflicts, func(l locks.Lock) bool { return !s.sessions.InGrace(l.Owner.Session) })
}

// answerTime is how long before the caller's deadline a long poll returns. A caller with a very
// short deadline gets a timeout instead.
const answerTime = 500 * time.Millisecond

// holdFor returns how long a long poll may block.
func holdFor(ctx context.Context, most time.Duration) time.Duration {
	if end, ok := ctx.Deadline(); ok && time.Until(end) > 2*answerTime {
		return min(most, time.Until(end)-answerTime)
	}
	return most
}

// AwaitLock waits, for a bounded time, until the client should try a lock again.
func (s *Service) AwaitLock(ctx context.Context, r *dfsv1.AwaitLockRequest) (*dfsv1.AwaitLockReply, error) {
	session := dfs.SessionID(r.GetSession())
	place := lockwait.Place{Session: session, Wait: r.GetWait()}
	if r.GetWait() == 0 {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "a request that waits for a lock needs a wait number")
	}
	if r.GetLeave() {
		s.locks.Leave(place)
		return &dfsv1.AwaitLockReply{}, nil
	}
	hold := holdFor(ctx, lockwait.Hold)
	kind, want := fsm.LockOf(session, r.GetLock())
	w, news, err := s.locks.Join(place, dfs.InodeID(r.GetInode()), kind, want)
	if err != nil {
		return nil, err
	}
	// Check after joining the queue, so that a concurrent end of the session finds the waiter.
	if !s.sessions.Alive(session) {
		s.locks.EndCall(w)
		s.locks.Leave(place)
		return nil, dfserr.Errorf(dfserr.ErrUnknownSession, "session %d", session)
	}
	timer := time.NewTimer(hold)
	defer timer.Stop()
	select {
	case <-news:
	case <-timer.C:
	case <-ctx.Done():
		err = ctx.Err()
	case <-s.Context().Done():
		err = dfserr.Errorf(dfserr.ErrNotLeader, "master at %s", s.Addr)
	}
	called, over := s.locks.EndCall(w)
	switch {
	case err != nil:
		return nil, err
	case over:
		return nil, dfserr.Errorf(dfserr.ErrUnknownSession, "session %d", session)
	}
	return &dfsv1.AwaitLockReply{Ready: called}, nil
}

// GetLock returns a lock that conflicts with the requested one, like F_GETLK.
func (s *Service) GetLock(ctx context.Context, r *dfsv1.GetLockRequest) (*dfsv1.GetLockReply, error) {
	session := dfs.SessionID(r.GetSession())
	kind, want := fsm.LockOf(session, r.GetLock())
	asked, err := s.locks.QueryHolders(ctx, lockwait.Place{}, dfs.InodeID(r.GetInode()), kind, &want)
	if err != nil {
		return nil, err
	}
	if s.heldInGrace(asked) {
		return nil, dfserr.Errorf(dfserr.ErrBusy, "the holder of a lock on inode %d has not reconnected yet", r.GetInode())
	}
	v, err := s.Read(ctx, r.GetMinIndex())
	if err != nil {
		return nil, err
	}
	defer v.Close()
	held, _, err := v.Locks(dfs.InodeID(r.GetInode()))
	if err != nil {
		return nil, err
	}
	reply := &dfsv1.GetLockReply{Index: uint64(v.Index())}
	if c := held.Conflict(kind, &want); c != nil {
		reply.OwnSession = c.Owner.Session == session
		reply.Conflict = &dfsv1.LockSpec{
			Posix: kind == locks.Posix, Owner: c.Owner.ID, Pid: c.PID, First: c.First, Last: c.Last, Exclusive: c.Mode == locks.Exclusive,
		}
	}
	return reply, nil
}

// lockLoop periodically sweeps the queues of waiters.
func (s *Service) lockLoop(ctx context.Context) {
	tick := time.NewTicker(lockwait.SweepEvery)
	defer tick.Stop()
	for {
		select {
		case now := <-tick.C:
			s.locks.Sweep(now)
		case <-ctx.Done():
			return
		}
	}
}
