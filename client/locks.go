package client

import (
	"cmp"
	"context"
	"os"

	"dfs/client/masters"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// LockKind is which of the two systems of locks a lock belongs to. They do not see one another.
type LockKind int

// The kinds.
const (
	WholeFile LockKind = iota // as flock(2): on the whole file
	ByteRange                 // as fcntl(2): on a range of bytes
)

// LockMode is what a lock allows others.
type LockMode int

// The modes.
const (
	SharedLock    LockMode = iota // others may have shared locks
	ExclusiveLock                 // others may have none
)

// LastByte is the end of a range that goes on for ever.
const LastByte = 1<<63 - 1

// LockSpec is a lock as a mount needs it, which acts for many processes: with an explicit owner.
// Locks of one owner never conflict.
type LockSpec struct {
	Kind        LockKind
	Owner       uint64 // unique within this Client for the kind
	PID         uint32 // of the process, for those who ask what stands in their way; 0: unknown
	Mode        LockMode
	First, Last int64 // bytes of the file, both inclusive; of a ByteRange only
}

// message is the lock on the wire.
func (s *LockSpec) message() *dfsv1.LockSpec {
	return &dfsv1.LockSpec{
		Posix: s.Kind == ByteRange, Owner: s.Owner, Pid: s.PID, First: s.First, Last: s.Last, Exclusive: s.Mode == ExclusiveLock,
	}
}

// Lock takes a lock on the whole file (flock), in place of what this File has, and waits for as
// long as ctx lives while others have locks that exclude it. It returns the fencing token: the
// index of the grant in the cluster's log. Of two locks that exclude one another the later has the
// greater. Waiters are served in the order in which they came.
//
// The lock is held by the cluster for this client's session, until Unlock, Close of this File, the
// end of the client, or the loss of its session. After a loss another client may have the lock:
// writing, locking and unlocking through files that were open then fail with ErrLocksLost, until
// they are closed. These locks are advisory, unlike those of Client.Lock: a program that does not
// ask is not stopped. What others wrote before they unlocked is read after Lock.
//
// To make a shared lock exclusive, or the reverse, is not atomic when it has to wait: as with
// flock(2), the old lock is given up first.
//
// When ctx ends while the lock is being taken it is not held afterwards, if this File had none of
// the kind; had it one, it may have become the one asked for.
//
// Errors: ErrWouldBlock never; ErrNoLocks at a limit; ErrLocksLost; ErrClosed.
func (f *File) Lock(ctx context.Context, mode LockMode) (dfs.Index, error) {
	return f.SetLock(ctx, LockSpec{Kind: WholeFile, Owner: f.owner, Mode: mode}, true)
}

// TryLock is Lock without waiting: ErrWouldBlock when another has a lock that excludes it. What
// this File has stays then.
func (f *File) TryLock(ctx context.Context, mode LockMode) (dfs.Index, error) {
	return f.SetLock(ctx, LockSpec{Kind: WholeFile, Owner: f.owner, Mode: mode}, false)
}

// Unlock gives up this File's lock on the whole file; none is success. What was written through
// this File before is seen by who locks it next: it flushes BufferedWriters, and waits for a Write
// or Flush of theirs that is under way.
func (f *File) Unlock(ctx context.Context) error {
	return f.ClearLock(ctx, LockSpec{Kind: WholeFile, Owner: f.owner})
}

// LockRange takes a lock on the bytes from first to last, inclusive (LastByte: for ever), as
// fcntl(2) does: in place of what this File has there, and waiting for as long as ctx lives. A
// shared lock needs a file that is open for reading, an exclusive one a file that is open for
// writing: ErrBadHandle. ErrDeadlock when the owner of a lock in the way waits, directly or not,
// for one of this File's. Else as Lock.
func (f *File) LockRange(ctx context.Context, mode LockMode, first, last int64) (dfs.Index, error) {
	return f.SetLock(ctx, LockSpec{Kind: ByteRange, Owner: f.owner, Mode: mode, First: first, Last: last}, true)
}

// TryLockRange is LockRange without waiting: ErrWouldBlock when another has a lock that excludes
// it.
func (f *File) TryLockRange(ctx context.Context, mode LockMode, first, last int64) (dfs.Index, error) {
	return f.SetLock(ctx, LockSpec{Kind: ByteRange, Owner: f.owner, Mode: mode, First: first, Last: last}, false)
}

// UnlockRange gives up what this File has locked of the bytes from first to last, inclusive.
func (f *File) UnlockRange(ctx context.Context, first, last int64) error {
	return f.ClearLock(ctx, LockSpec{Kind: ByteRange, Owner: f.owner, First: first, Last: last})
}

// SetLock is Lock and LockRange, or without wait TryLock and TryLockRange, for an explicit owner.
func (f *File) SetLock(ctx context.Context, s LockSpec, wait bool) (dfs.Index, error) {
	if s.Kind == WholeFile || s.Mode == SharedLock { // it may take the place of one that keeps others out
		if err := f.flushUnderLocks(ctx, s.Kind, s.Owner, false); err != nil {
			return 0, pathErr("write", f.name, err)
		}
	}
	if err := f.Land(ctx); err != nil {
		return 0, err
	}
	token, err := f.setLock(ctx, s.message(), wait)
	return token, pathErr("lock", f.name, err)
}

func (f *File) setLock(ctx context.Context, s *dfsv1.LockSpec, wait bool) (dfs.Index, error) {
	if err := f.use("lock"); err != nil {
		return 0, err
	}
	if access := f.flag & accessMask; s.GetPosix() && (!s.GetExclusive() && access == os.O_WRONLY || s.GetExclusive() && access == os.O_RDONLY) {
		return 0, dfserr.ErrBadHandle
	}
	token, err := f.open.Locks.Set(ctx, s, wait)
	if err == nil {
		f.open.Changed()
		f.c.files.Forget(f.Inode())
	}
	return token, err
}

// ClearLock gives up what an owner has locked within a range, or of a whole file.
func (f *File) ClearLock(ctx context.Context, s LockSpec) error {
	if err := f.use("unlock"); err != nil {
		return err
	}
	writeErr := cmp.Or(pathErr("write", f.name, f.flushUnderLocks(ctx, s.Kind, s.Owner, true)), f.Land(ctx))
	err := pathErr("unlock", f.name, f.open.Locks.Clear(ctx, s.message())) // all the same: its next holder waits for what is on its way
	return cmp.Or(writeErr, err)
}

// ReleaseLocks gives up everything of one kind that an owner has locked of the file, also when the
// session has been lost. It costs nothing when there is nothing.
func (f *File) ReleaseLocks(ctx context.Context, kind LockKind, owner uint64) error {
	return pathErr("unlock", f.name, f.releaseLocks(ctx, kind, owner))
}

func (f *file) releaseLocks(ctx context.Context, kind LockKind, owner uint64) error {
	if f.open.Locks.Idle(kind == ByteRange, owner) {
		return nil
	}
	s := LockSpec{Kind: kind, Owner: owner, Last: LastByte}
	return cmp.Or(f.flushUnderLocks(ctx, kind, owner, true), f.c.pending.Await(ctx, masters.Replicated, f.open.ID()), f.open.Locks.Release(ctx, s.message()))
}

// unlocked gives up the locks of this File itself, after its close; the error of that comes first.
func (f *File) unlocked(err error) error {
	for _, kind := range []LockKind{WholeFile, ByteRange} {
		if uerr := f.releaseLocks(f.ctx, kind, f.owner); err == nil {
			err = pathErr("close", f.name, uerr)
		}
	}
	f.open.Locks.Fence(f.ctx)
	return err
}

// LockConflict is a lock that stands in the way of another.
type LockConflict struct {
	LockSpec
	Own bool // it is of this Client: Owner and PID mean something here
}

// TestLock returns the first lock of another owner that would keep a lock from being set, nil when
// there is none.
func (f *File) TestLock(ctx context.Context, s LockSpec) (*LockConflict, error) {
	if err := f.use("lock"); err != nil {
		return nil, err
	}
	reply, err := f.open.Locks.Test(ctx, s.message())
	if err != nil {
		return nil, pathErr("lock", f.name, err)
	}
	c := reply.GetConflict()
	if c == nil {
		return nil, nil
	}
	found := &LockConflict{LockSpec{Kind: s.Kind, Owner: c.GetOwner(), PID: c.GetPid(), First: c.GetFirst(), Last: c.GetLast()}, reply.GetOwnSession()}
	if c.GetExclusive() {
		found.Mode = ExclusiveLock
	}
	return found, nil
}

// LockHolder is a Holder that locks for others: a mount, for the programs that use it.
type LockHolder interface {
	Holder
	// SettleLocks returns once all locks on a file have been given up that nobody had any more when
	// it was called. An error says that this is not known.
	SettleLocks(ctx context.Context, inode dfs.InodeID) error
}

// MayChange returns nil when the file may be changed as far as locks go, ErrLocksLost when this
// client has lost locks on it.
func (f *File) MayChange(ctx context.Context) error {
	return f.UnderLocks(ctx, func(context.Context) error { return nil })
}

// UnderLocks runs a change of the file that this client makes by other calls than the File's, such
// as Inodes.Truncate. Like a write, the change waits while the masters are down, and takes no
// effect once this client's locks on the file have passed on. If they are lost, its context ends
// and the error is ErrLocksLost.
func (f *File) UnderLocks(ctx context.Context, change func(context.Context) error) error {
	return pathErr("write", f.name, f.open.Locks.Change(ctx, change))
}
