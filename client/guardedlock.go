package client

import (
	"cmp"
	"context"
	"errors"
	"os"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// Lock is a guarded lock on a file: an exclusive lock as of File.Lock, and while it is held the
// cluster lets no other client change the file's bytes, whether that asks for locks or not. Theirs
// is ErrWouldBlock, also through files that were open before. A file that nobody guards is as any
// other. The name is not guarded: a program that may change the directory can remove or replace
// the file, which Lock.Held notices.
type Lock struct {
	f     *File
	token dfs.Index
	end   func() // of its context
}

// Lock takes a guarded lock on a path, at which it makes an empty file if there is none. It waits
// for as long as ctx lives; waiters are served in order. It needs the permission to write the file.
// What others had written is there when it returns, and what they had on its way never arrives.
//
// The context that it returns ends with ctx, with Unlock, and with the cause ErrLocksLost as soon
// as the lock may be another's: when no master has confirmed the session for its lifetime. A
// program that was frozen may hear of that late. So what must happen under the lock alone is
// written to Lock.File, or committed on the condition Lock.Held.
func (c *Client) Lock(ctx context.Context, path string) (*Lock, context.Context, error) {
	return c.guard(ctx, path, true)
}

// TryLock is Lock without waiting: ErrWouldBlock while another has a lock on the file.
func (c *Client) TryLock(ctx context.Context, path string) (*Lock, context.Context, error) {
	return c.guard(ctx, path, false)
}

func (c *Client) guard(ctx context.Context, path string, wait bool) (*Lock, context.Context, error) {
	if err := c.requireLevel(ctx, "guarded locks"); err != nil {
		return nil, nil, pathErr("lock", path, err)
	}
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
		_ = l.Unlock() // the first error counts
		if !errors.Is(err, dfserr.ErrStaleInode) && !errors.Is(err, dfserr.ErrLocksLost) {
			return nil, nil, pathErr("lock", path, err)
		}
	}
}

// take locks the open file. ErrStaleInode: its path is another's by now, or nobody's.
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

// Token returns the fencing token, as of File.Lock, for storage outside of the cluster.
func (l *Lock) Token() dfs.Index { return l.token }

// Held is the condition that the lock is still held, and its file has its path. A Batch of this
// client with it does not happen once another may have the lock, however late it arrives.
func (l *Lock) Held() Condition {
	return Condition{kind: dfsv1.Condition_LOCKED, path: l.f.name, inode: l.f.Inode(), version: l.token}
}

// Unlock gives the lock up and closes its file, with the errors of File.Close. ErrLocksLost: it had
// been lost.
func (l *Lock) Unlock() error {
	l.end()
	return cmp.Or(l.f.open.Locks.Lost(), l.f.Close())
}
