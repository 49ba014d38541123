package client

import (
	"cmp"
	"context"
	"errors"
	"os"

	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// Lock is a guarded lock on a file: an exclusive lock like that of File.Lock, which the cluster
// also enforces. While it is held, other clients' changes of the file's bytes fail with
// ErrWouldBlock, whether or not they use locks, and even through files that were already open. A
// file without a guarded lock behaves like any other. The name is not guarded: a program that may
// change the directory can remove or replace the file, which Lock.Held detects.
type Lock struct {
	f     *File
	token Index
	end   func() // ends the lock's context
}

// Lock takes a guarded lock on path, creating an empty file if there is none. It blocks until it
// gets the lock or ctx ends; waiters are served in order. It needs write permission on the file.
// When it returns, other clients' completed writes are visible, and their writes in flight are
// fenced.
//
// The returned context ends with ctx or with Unlock. It also ends, with the cause ErrLocksLost, as
// soon as another client may hold the lock, which is when no master has confirmed the session for
// its lifetime. A program that was frozen may notice that late. Therefore, make changes that
// require the lock through Lock.File, or commit them under the condition Lock.Held.
func (c *Client) Lock(ctx context.Context, path string) (*Lock, context.Context, error) {
	return c.guard(ctx, path, true)
}

// TryLock is Lock without waiting. It returns ErrWouldBlock if another owner holds a lock on the
// file.
func (c *Client) TryLock(ctx context.Context, path string) (*Lock, context.Context, error) {
	return c.guard(ctx, path, false)
}

func (c *Client) guard(ctx context.Context, path string, wait bool) (*Lock, context.Context, error) {
	for {
		f, err := c.OpenFile(ctx, path, os.O_RDWR, 0)
		if errors.Is(err, ErrNotExist) {
			f, err = c.OpenFile(ctx, path, os.O_RDWR|os.O_CREATE, 0o666)
		}
		if err != nil {
			return nil, nil, err
		}
		l := &Lock{f: f, end: func() {}}
		held, err := l.take(ctx, wait)
		if err == nil {
			return l, held, nil
		}
		_ = l.Unlock() // report the first error
		if !errors.Is(err, dfserr.ErrStaleInode) && !errors.Is(err, dfserr.ErrLocksLost) {
			return nil, nil, pathErr("lock", path, err)
		}
	}
}

// take locks the open file. It returns ErrStaleInode if the path no longer leads to that file.
func (l *Lock) take(ctx context.Context, wait bool) (_ context.Context, err error) {
	f := l.f
	spec := l.spec()
	if l.token, err = f.setLock(ctx, spec, wait); err != nil {
		if !errors.Is(err, dfserr.ErrWouldBlock) && ctx.Err() == nil {
			_ = f.open.Locks.Release(ctx, spec) // it may have been granted
		}
		return nil, err
	}
	now, err := f.c.Stat(ctx, f.name)
	if errors.Is(err, ErrNotExist) || err == nil && now.Attr.Inode != f.Inode() {
		err = dfserr.ErrStaleInode
	}
	if err != nil {
		return nil, stripPath(err)
	}
	certain, err := f.open.Locks.Certain(ctx)
	if err != nil {
		return nil, err
	}
	held, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(certain, func() { cancel(ErrLocksLost) })
	l.end = func() {
		stop()
		cancel(nil)
	}
	return held, nil
}

func (l *Lock) spec() *dfsv1.LockSpec {
	return &dfsv1.LockSpec{Owner: l.f.owner, Exclusive: true, Guard: true}
}

// File returns the file, open for reading and writing until Unlock. Once the lock is lost, writes
// to it fail with ErrLocksLost.
func (l *Lock) File() *File { return l.f }

// Token returns the fencing token, as File.Lock does, for use with storage outside the cluster.
func (l *Lock) Token() Index { return l.token }

// Held returns the condition that the lock is still held and its file is still at its path. A Batch
// of this client with that condition is never applied once another client may hold the lock,
// however late it arrives.
func (l *Lock) Held() Condition {
	return Condition{kind: dfsv1.Condition_LOCKED, path: l.f.name, inode: l.f.Inode(), version: l.token}
}

// Unlock releases the lock and closes its file. It returns ErrLocksLost if the lock had been lost,
// and otherwise the error of File.Close.
func (l *Lock) Unlock() error {
	l.end()
	return cmp.Or(l.f.open.Locks.Lost(), l.f.Close())
}
