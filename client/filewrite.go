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

// WriteAt writes p at off, extending the file with zeros as needed. It returns when every replica
// has all of p. After an error, the first n bytes are known to be written, and any of the others
// may be.
func (f *File) WriteAt(p []byte, off int64) (int, error) { return f.writeAt(p, off, f.open.WriteAt) }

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

// mayWriteAt checks that n bytes may be written at off.
func (f *file) mayWriteAt(off int64, n int) error {
	if f.flag&os.O_APPEND != 0 {
		return pathErr("write", f.name, dfserr.Errorf(dfserr.ErrInvalid, "WriteAt on a file opened with O_APPEND"))
	}
	return f.mayChange("write", off, int64(n))
}

// mayChange checks that n bytes at off may be changed.
func (f *file) mayChange(op string, off, n int64) error {
	return cmp.Or(f.useFor(op, true), pathErr(op, f.name, checkSpan(off, n)))
}

// mayOverwrite rejects a positioned write through an append handle if the file is AppendOnly now.
// Other write handles were opened before the flag was set, and may write anywhere, as on Linux.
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

// checkSpan validates a range to be written.
func checkSpan(off, n int64) error {
	switch {
	case off < 0:
		return dfserr.Errorf(dfserr.ErrInvalid, "offset %d is negative", off)
	case n < 0:
		return dfserr.Errorf(dfserr.ErrInvalid, "length %d is negative", n)
	case !dfs.CheckRange(off, n, dfs.MaxFileLength):
		return dfserr.Errorf(dfserr.ErrFileTooLarge, "%d bytes at offset %d exceed the maximum file size of %d bytes", n, off, dfs.MaxFileLength)
	}
	return nil
}

// Append writes p at the current end of the file, including other clients' appends, and returns the
// offset. Up to 1 MiB that fits into the last chunk is appended atomically: it is contiguous, and
// never interleaved with another append. A longer write, or one that crosses into the next chunk,
// takes several such steps, and other appends may come between them. Append does not move the file
// position.
func (f *File) Append(ctx context.Context, p []byte) (off int64, err error) {
	if err := f.useFor("append", true); err != nil {
		return 0, err
	}
	off, _, err = f.open.Append(ctx, p)
	return off, pathErr("append", f.name, f.open.AwaitInline(ctx, err))
}

// Zero makes n bytes at off read as zeros. It does not change the length, and ignores the part of
// the range beyond it. It returns when every replica has the change.
func (f *File) Zero(ctx context.Context, off, n int64) error {
	if err := f.mayChange("zero", off, n); err != nil {
		return err
	}
	return pathErr("zero", f.name, f.open.Zero(ctx, off, n))
}

// ReadFrom copies r to the file from the position on, with pipelined writes. It returns when every
// replica has all of the data.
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

// WriteFile writes data to path. It creates the file with the permission bits of perm, or replaces
// its content. Up to InlineMax bytes take a single, atomic operation. A fifo, a socket or a device
// gives ErrInvalid.
func (c *Client) WriteFile(ctx context.Context, path string, data []byte, perm fs.FileMode) error {
	if len(data) <= dfs.InlineMax {
		truncated := c.files.BeginTruncation()
		reply, err := c.createOrOpen(ctx, path, perm, func(r *dfsv1.CreateRequest) {
			r.Exclusive, r.Truncate, r.Data = false, true, data
		})
		if err == nil {
			inode := dfs.InodeID(reply.GetAttr().GetInode())
			c.files.Forget(inode)
			truncated(inode, 0)
		}
		if !errors.Is(err, dfserr.ErrExist) { // ErrExist means a symbolic link, whose target is written below
			return pathErr("open", path, err)
		}
	}
	return c.writeOpened(ctx, path, os.O_TRUNC, data, perm)
}

// errNotRegular is the error of a write to a fifo, a socket or a device.
func errNotRegular() error { return dfserr.Errorf(dfserr.ErrInvalid, "not a regular file") }

// WriteNewFile is WriteFile, but returns ErrExist if path exists. Up to InlineMax bytes take a
// single, atomic operation. Other clients may see a larger file while it grows.
func (c *Client) WriteNewFile(ctx context.Context, path string, data []byte, perm fs.FileMode) error {
	if len(data) <= dfs.InlineMax {
		_, err := c.create(ctx, path, namespace.TypeRegular|namespace.PermBits(perm), func(r *dfsv1.CreateRequest) { r.Data = data })
		return pathErr("open", path, err)
	}
	return c.writeOpened(ctx, path, os.O_EXCL, data, perm)
}

// writeOpened creates or opens a file with the additional flag, and writes data to it.
func (c *Client) writeOpened(ctx context.Context, path string, flag int, data []byte, perm fs.FileMode) error {
	f, err := c.OpenFile(ctx, path, os.O_WRONLY|os.O_CREATE|flag, perm)
	if err != nil {
		return err
	}
	f = f.WithContext(ctx)
	_, err = f.Write(data)
	return cmp.Or(err, f.Close()) // Close repeats a write error
}
