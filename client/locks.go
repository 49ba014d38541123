package client

import (
	"cmp"
	"context"
	"os"

	"dfs/client/internal/masters"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// LockKind selects one of the two independent families of locks, which never conflict.
type LockKind int

// The kinds.
const (
	WholeFile LockKind = iota // as flock(2): on the whole file
	ByteRange                 // as fcntl(2): on a range of bytes
)

// LockMode says whether a lock is shared or exclusive.
type LockMode int

// The modes.
const (
	SharedLock    LockMode = iota // other owners may hold shared locks
	ExclusiveLock                 // other owners may hold no lock
)

// LastByte is the end of a range that extends past any end of the file.
const LastByte = 1<<63 - 1

// LockSpec describes a lock with an explicit owner, for a mount that acts for many processes. Locks
// of one owner never conflict.
type LockSpec struct {
	Kind        LockKind
	Owner       uint64 // unique within this Client for the kind
	PID         uint32 // of the process, as TestLock reports it; 0 if unknown
	Mode        LockMode
	First, Last int64 // inclusive byte range; only for ByteRange
}

// message returns the lock in wire form.
func (s *LockSpec) message() *dfsv1.LockSpec {
	return &dfsv1.LockSpec{
		Posix: s.Kind == ByteRange, Owner: s.Owner, Pid: s.PID, First: s.First, Last: s.Last, Exclusive: s.Mode == ExclusiveLock,
	}
}

// Lock takes a lock on the whole file, as flock(2) does, replacing any that this File holds. While
// other owners hold conflicting locks, it blocks until ctx ends. Waiters are served in order. Lock
// returns the fencing token, which is the Raft index of the grant. Of two conflicting locks, the
// later one has the greater token.
//
// The cluster holds the lock for this client's session until Unlock, Close of this File, the end of
// the client, or the loss of the session. After a loss another client may hold the lock, so
// writing, locking and unlocking through files that were open fail with ErrLocksLost until they are
// closed. Unlike those of Client.Lock, these locks are advisory: they do not stop a program that
// takes no lock. Reads after Lock see what previous holders wrote before they unlocked.
//
// Converting between a shared and an exclusive lock is not atomic if it has to wait. As with
// flock(2), the old lock is released first.
//
// If ctx ends during the call and this File held no lock of this kind, it holds none afterwards. If
// it held one, that lock may have been converted.
//
// Lock returns ErrNoLocks at the limit of locks, ErrLocksLost or ErrClosed, but never
// ErrWouldBlock.
func (f *File) Lock(ctx context.Context, mode LockMode) (Index, error) {
	return f.SetLock(ctx, LockSpec{Kind: WholeFile, Owner: f.owner, Mode: mode}, true)
}

// TryLock is Lock without waiting. If another owner holds a conflicting lock, it returns
// ErrWouldBlock, and this File keeps its current lock.
func (f *File) TryLock(ctx context.Context, mode LockMode) (Index, error) {
	return f.SetLock(ctx, LockSpec{Kind: WholeFile, Owner: f.owner, Mode: mode}, false)
}

// Unlock releases this File's lock on the whole file, and succeeds if there is none. The next
// holder sees all earlier writes through this File: Unlock flushes BufferedWriters, and waits for
// any Write or Flush of theirs in progress.
func (f *File) Unlock(ctx context.Context) error {
	return f.ClearLock(ctx, LockSpec{Kind: WholeFile, Owner: f.owner})
}

// LockRange locks the bytes from first to last, inclusive, as fcntl(2) does. Use LastByte for an
// open-ended range. It replaces this File's locks in that range, and blocks until ctx ends. A
// shared lock requires a file open for reading, and an exclusive lock one open for writing
// (ErrBadHandle). It returns ErrDeadlock if the owner of a conflicting lock waits, directly or
// indirectly, for a lock of this File. Otherwise it behaves as Lock.
func (f *File) LockRange(ctx context.Context, mode LockMode, first, last int64) (Index, error) {
	return f.SetLock(ctx, LockSpec{Kind: ByteRange, Owner: f.owner, Mode: mode, First: first, Last: last}, true)
}

// TryLockRange is LockRange without waiting. It returns ErrWouldBlock if another owner holds a
// conflicting lock.
func (f *File) TryLockRange(ctx context.Context, mode LockMode, first, last int64) (Index, error) {
	return f.SetLock(ctx, LockSpec{Kind: ByteRange, Owner: f.owner, Mode: mode, First: first, Last: last}, false)
}

// UnlockRange releases this File's locks on the bytes from first to last, inclusive.
func (f *File) UnlockRange(ctx context.Context, first, last int64) error {
	return f.ClearLock(ctx, LockSpec{Kind: ByteRange, Owner: f.owner, First: first, Last: last})
}

// SetLock is Lock and LockRange, or without wait TryLock and TryLockRange, for an explicit owner.
func (f *File) SetLock(ctx context.Context, s LockSpec, wait bool) (Index, error) {
	if s.Kind == WholeFile || s.Mode == SharedLock { // it may replace an exclusive lock
		if err := f.flushUnderLocks(ctx, s.Kind, s.Owner, false); err != nil {
			return 0, pathErr("write", f.name, err)
		}
	}
	if err := f.LowLevel().Flush(ctx); err != nil {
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
	if InSnapshot(f.Inode()) { // nothing can write it, so a shared lock never has a conflict
		if s.GetExclusive() {
			return 0, dfserr.Errorf(dfserr.ErrReadOnly, "a file in a snapshot takes only shared locks")
		}
		return 0, nil
	}
	token, err := f.open.Locks.Set(ctx, s, wait)
	if err == nil {
		f.open.Changed()
		f.c.files.Forget(f.Inode())
	}
	return token, err
}

// ClearLock releases an owner's locks within a range, or on the whole file.
func (f *File) ClearLock(ctx context.Context, s LockSpec) error {
	if err := f.use("unlock"); err != nil || InSnapshot(f.Inode()) {
		return err
	}
	writeErr := cmp.Or(pathErr("write", f.name, f.flushUnderLocks(ctx, s.Kind, s.Owner, true)), f.LowLevel().Flush(ctx))
	err := pathErr("unlock", f.name, f.open.Locks.Clear(ctx, s.message())) // even after an error: the next holder waits for writes in flight
	return cmp.Or(writeErr, err)
}

// ReleaseLocks releases all of an owner's locks of one kind on the file, even if the session has
// been lost. It makes no RPC if there are none.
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

// unlocked releases this File's own locks after its close. The close's error, err, takes
// precedence.
func (f *File) unlocked(err error) error {
	for _, kind := range []LockKind{WholeFile, ByteRange} {
		if uerr := f.releaseLocks(f.ctx, kind, f.owner); err == nil {
			err = pathErr("close", f.name, uerr)
		}
	}
	f.open.Locks.Fence(f.ctx)
	return err
}

// LockConflict describes a lock that conflicts with a requested one.
type LockConflict struct {
	LockSpec
	Own bool // this Client holds it, so Owner and PID are meaningful here
}

// TestLock returns the first lock of another owner that conflicts with s, or nil.
func (f *File) TestLock(ctx context.Context, s LockSpec) (*LockConflict, error) {
	if err := f.use("lock"); err != nil || InSnapshot(f.Inode()) {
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

// LockHolder is a Holder that takes locks for other programs, as a mount does.
type LockHolder interface {
	Holder
	// SettleLocks waits until every lock on the file has been released whose owner was already gone
	// at the time of the call. An error means that this could not be confirmed.
	SettleLocks(ctx context.Context, inode InodeID) error
}
