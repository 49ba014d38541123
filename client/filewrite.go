package client

import (
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	dfsv1 "dfs/proto/dfs/v1"
)

// WriteAt writes p at off; the file grows, with zeros in between, as needed. It returns when every
// replica has all of it. After an error n bytes from the beginning are known to be written; any of
// the rest may be.
func (f *File) WriteAt(p []byte, off int64) (int, error) { return f.writeAt(p, off, f.open.WriteAt) }

// WriteBehindAt is WriteAt for a client with Config.CacheNames, except that it may return when p is
// on its way, with up to 8 MiB of the file and 32 MiB in all that the replicas do not have yet.
// That is so only while no other session has the file open; everybody who asks for it, or opens it,
// waits until they have it, so that nothing of this shows. Sync, Record, Close, Truncate, locks and
// reads of this client wait for it too. What is on its way when this process dies, or does not
// reach the master for three seconds while others want the file, is lost.
//
// An error may be that of an earlier write. It stays with every File of this client that has the
// file open for writing: later writes, Sync and Close return it.
func (f *File) WriteBehindAt(p []byte, off int64) (int, error) {
	return f.writeAt(p, off, f.open.WriteBack)
}

func (f *File) writeAt(p []byte, off int64, write func(context.Context, []byte, int64) (int, error)) (int, error) {
	if err := f.mayWriteAt(off, len(p)); err != nil {
		return 0, err
	}
	if err := f.mayOverwrite(); err != nil {
		return 0, pathErr("write", f.name, err)
	}
	n, err := write(f.ctx, p, off)
	return n, pathErr("write", f.name, err)
}

// mayWriteAt says what keeps n bytes from being written at off.
func (f *file) mayWriteAt(off int64, n int) error {
	if f.flag&os.O_APPEND != 0 {
		return pathErr("write", f.name, dfserr.Errorf(dfserr.ErrInvalid, "WriteAt on a file opened with O_APPEND"))
	}
	return f.mayChange("write", off, int64(n))
}

// mayChange says what keeps n bytes at off from being changed.
func (f *file) mayChange(op string, off, n int64) error {
	return cmp.Or(f.useFor(op, true), pathErr(op, f.name, checkSpan(off, n)))
}

// mayOverwrite refuses a write at an offset through a handle for appending, if the file is
// AppendOnly now. Other handles were opened before it got the flag, and may write anywhere, as on
// Linux.
func (f *File) mayOverwrite() error {
	if !f.appends {
		return nil
	}
	a, err := f.c.Inodes().GetAttr(f.ctx, f.Inode())
	if err == nil && a.Flags&AppendOnly != 0 {
		err = dfserr.Errorf(dfserr.ErrNotPermitted, "the file is append-only")
	}
	return err
}

// WriteNow is WriteBehindAt for a write that waits for nobody: its bytes go into the inode of a
// file that nobody else knows, or on their way behind. taken is false, and nothing has been
// written, when it might have to wait, or to report an error. If outcome is not nil the write has
// been sent and may not be left to itself after all: outcome waits until it is made, and returns
// what WriteBehindAt would.
func (f *File) WriteNow(p []byte, off int64) (taken bool, outcome func(context.Context) error) {
	if len(p) == 0 || len(p) > dfs.FrameSize || f.appends || f.mayWriteAt(off, len(p)) != nil {
		return false, nil
	}
	taken, made := f.open.WriteNow(p, off)
	if made != nil {
		outcome = func(ctx context.Context) error { return pathErr("write", f.name, made(ctx)) }
	}
	return taken, outcome
}

// Write writes p at the position, or, with O_APPEND, as Append does. See WriteAt.
func (f *File) Write(p []byte) (int, error) {
	f.posMu.Lock()
	defer f.posMu.Unlock()
	if f.flag&os.O_APPEND == 0 {
		n, err := f.WriteAt(p, f.pos)
		f.pos += int64(n)
		return n, err
	}
	if err := f.useFor("write", true); err != nil {
		return 0, err
	}
	off, n, err := f.open.Append(f.ctx, p)
	if n > 0 {
		f.pos = off + int64(n)
	}
	return n, pathErr("write", f.name, f.open.AwaitInline(f.ctx, err))
}

// WriteString is Write.
func (f *File) WriteString(s string) (int, error) { return f.Write([]byte(s)) }

// checkSpan says what is wrong with a range to be written.
func checkSpan(off, n int64) error {
	switch {
	case off < 0:
		return dfserr.Errorf(dfserr.ErrInvalid, "offset %d is negative", off)
	case n < 0:
		return dfserr.Errorf(dfserr.ErrInvalid, "length %d is negative", n)
	case !dfs.CheckRange(off, n, dfs.MaxFileLength):
		return dfserr.Errorf(dfserr.ErrFileTooLarge, "%d bytes at %d reach beyond %d, the largest file", n, off, dfs.MaxFileLength)
	}
	return nil
}

// Append writes p at the end of the file, wherever others have moved that, and returns where it
// went. Up to FrameSize bytes that fit into the last chunk are one atomic step: contiguous, and
// never mixed with another's append. What is longer, or crosses into the next chunk, is several
// such steps, between which others' appends may come. The position is left alone.
func (f *File) Append(ctx context.Context, p []byte) (off int64, err error) {
	if err := f.useFor("append", true); err != nil {
		return 0, err
	}
	off, _, err = f.open.Append(ctx, p)
	return off, pathErr("append", f.name, f.open.AwaitInline(ctx, err))
}

// Zero makes n bytes at off read as zero. The length does not change: what lies beyond it is left
// alone. It returns when every replica has it.
func (f *File) Zero(ctx context.Context, off, n int64) error {
	if err := f.mayChange("zero", off, n); err != nil {
		return err
	}
	return pathErr("zero", f.name, f.open.Zero(ctx, off, n))
}

// ReadFrom writes what r has, from the position on, with as much in flight as the window allows,
// and returns when every replica has all of it.
func (f *File) ReadFrom(r io.Reader) (int64, error) {
	if err := f.useFor("write", true); err != nil {
		return 0, err
	}
	f.posMu.Lock()
	defer f.posMu.Unlock()
	w := f.bufferedAt(f.pos)
	n, err := w.ReadFrom(r)
	if ferr := w.Flush(f.ctx); err == nil {
		err = ferr
	}
	w.detach()
	f.pos += n
	return n, err
}

// WriteFile writes data to path, making it with the permission bits of perm or replacing its
// content. Up to InlineMax bytes take a single, atomic operation. A fifo, a socket or a device
// takes no content (ErrInvalid).
func (c *Client) WriteFile(ctx context.Context, path string, data []byte, perm fs.FileMode) error {
	if len(data) <= dfs.InlineMax {
		reply, err := c.create(ctx, path, namespace.TypeRegular|permBits(perm), func(r *dfsv1.CreateRequest) {
			r.Exclusive, r.Truncate, r.Data = false, true, data
		})
		if err == nil {
			c.files.Forget(dfs.InodeID(reply.GetAttr().GetInode()))
			if reply.GetAttr().GetMode()&namespace.TypeMask != namespace.TypeRegular { // below dfs.LevelReads the master ignores the data
				err = errNotRegular()
			}
		}
		if !errors.Is(err, dfserr.ErrExist) { // else a symbolic link: what it names is written
			return pathErr("open", path, err)
		}
	}
	return c.writeOpened(ctx, path, os.O_TRUNC, data, perm)
}

// errNotRegular is the error of a write to a fifo, a socket or a device.
func errNotRegular() error { return dfserr.Errorf(dfserr.ErrInvalid, "not a regular file") }

// WriteNewFile is WriteFile for a name that must be free: it gives ErrExist when path is there
// already. Up to InlineMax bytes take a single, atomic operation; more may be seen growing.
func (c *Client) WriteNewFile(ctx context.Context, path string, data []byte, perm fs.FileMode) error {
	if len(data) <= dfs.InlineMax {
		_, err := c.create(ctx, path, namespace.TypeRegular|permBits(perm), func(r *dfsv1.CreateRequest) { r.Data = data })
		return pathErr("open", path, err)
	}
	return c.writeOpened(ctx, path, os.O_EXCL, data, perm)
}

// writeOpened writes data to a file that is made, or opened with a flag.
func (c *Client) writeOpened(ctx context.Context, path string, flag int, data []byte, perm fs.FileMode) error {
	f, err := c.OpenFile(ctx, path, os.O_WRONLY|os.O_CREATE|flag, perm)
	if err != nil {
		return err
	}
	f = f.WithContext(ctx)
	_, err = f.Write(data)
	return cmp.Or(err, f.Close()) // which says the same again
}
