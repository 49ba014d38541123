package client

import (
	"context"
	"io"
	"os"
	"time"

	"dfs/client/internal/files"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	dfsv1 "dfs/proto/dfs/v1"
)

// ReadAt reads len(p) bytes at off, or fewer with io.EOF where the file ends. Large reads go to
// several chunkservers at once.
func (f *File) ReadAt(p []byte, off int64) (int, error) { return f.readAt(f.ctx, p, off, nil) }

// ReadViews is [File.ReadAt] for a caller that only passes the bytes on, as a mount does. If views
// is not nil, it holds the n bytes in order, and the content of p is undefined. The caller must not
// modify the views, and calls release when it no longer needs them, also after an error.
func (Inodes) ReadViews(ctx context.Context, f *File, p []byte, off int64) (n int, views [][]byte, release func(), err error) {
	loan := new(files.Loan)
	n, err = f.readAt(ctx, p, off, loan)
	return n, loan.Views, loan.Return, err
}

func (f *File) readAt(ctx context.Context, p []byte, off int64, loan *files.Loan) (int, error) {
	if err := f.useFor("read", false); err != nil {
		return 0, err
	}
	if off < 0 {
		return 0, pathErr("read", f.name, dfserr.Errorf(dfserr.ErrInvalid, "offset %d is negative", off))
	}
	if off == 0 && f.c.cfg.CacheNames && f.flag&accessMask == os.O_RDONLY {
		f.c.neighbours.Begun(ctx, f.Inode())
	}
	var n int
	var err error
	if f.c.cfg.CacheNames && f.c.cfg.readsAhead() {
		n, err = f.scan.readAt(ctx, f.file, p, off, loan)
	} else {
		n, err = f.open.Borrow(ctx, p, off, loan)
	}
	if err != nil && err != io.EOF {
		err = pathErr("read", f.name, err)
	}
	return n, err
}

// ReadFile returns the whole content of a file. A small one takes a single call to the master.
func (c *Client) ReadFile(ctx context.Context, path string) ([]byte, error) {
	r, err := ref(ctx, path, false)
	if err != nil {
		return nil, pathErr("open", path, err)
	}
	opening, req := c.files.Begin(false), &dfsv1.OpenRequest{Caller: c.caller, Ref: r, Read: true, MinIndex: c.masters.Seen()}
	reply, err := ask(ctx, c, dfsv1.MasterClient.Open, req)
	if err != nil {
		return nil, pathErr("open", path, err)
	}
	a := reply.GetAttr()
	if a.GetMode()&namespace.TypeMask == namespace.TypeDir {
		return nil, pathErr("read", path, dfserr.ErrIsDir)
	}
	if a.GetInline() {
		if err := c.files.Confirm(ctx, dfs.InodeID(a.GetInode())); err != nil { // a loss may have emptied it
			return nil, pathErr("read", path, err)
		}
		p := make([]byte, a.GetLength())
		files.CopyInline(p, 0, reply.GetInlineData(), a.GetLength())
		return p, nil
	}
	// The leader does not count this handle. If the file is removed meanwhile, its chunks survive
	// for the grace period of garbage collection.
	opening.Handle = 0
	f := c.opened(path, 0, c.files.Opened(opening, reply), reply)
	defer func() { _ = f.Close() }() // reads only
	p := make([]byte, a.GetLength())
	n, err := f.open.ReadAt(ctx, p, 0)
	if err == io.EOF {
		err = nil // the file was truncated meanwhile
	}
	return p[:n], pathErr("read", path, err)
}

// Read reads at the file position. Sequential reads trigger read-ahead, with a growing window.
func (f *File) Read(p []byte) (int, error) {
	if err := f.useFor("read", false); err != nil {
		return 0, err
	}
	if len(p) == 0 {
		return 0, nil
	}
	f.posMu.Lock()
	defer f.posMu.Unlock()
	n, err := f.readSeq(f.ctx, p)
	f.pos += int64(n)
	if err != nil && err != io.EOF {
		err = pathErr("read", f.name, err)
	}
	return n, err
}

// readSeq reads at the position, from read-ahead data if possible. The caller holds posMu.
func (f *file) readSeq(ctx context.Context, p []byte) (int, error) {
	s := &f.seq
	if f.pos != s.last {
		s.seek(f.pos)
	} else if !f.c.cfg.readsAhead() {
		s.reset() // WriteTo may have left fetches
	}
	t, err := s.front(ctx, f, f.pos, f.c.boot.Now())
	if err != nil {
		return 0, err
	}
	if t == nil {
		return f.readDirect(ctx, p)
	}
	n := 0
	if from := f.pos - t.off; from < int64(t.n) {
		n = copy(p, (*t.buf)[from:t.n])
	}
	s.last = f.pos + int64(n)
	if n == 0 {
		s.reset() // report EOF once; the next read checks again
		return 0, io.EOF
	}
	s.window = min(2*s.window, f.c.cfg.baseWindow())
	s.fit(f, t.came, t.took)
	s.extend(f, s.last)
	return n, nil
}

// readDirect reads at the position without read-ahead data, and starts fetching what follows. The
// caller holds posMu.
func (f *file) readDirect(ctx context.Context, p []byte) (int, error) {
	s := &f.seq
	sequential := f.pos == s.last
	begun := time.Now()
	n, err := f.open.ReadAt(ctx, p, f.pos)
	took := time.Since(begun)
	s.last = f.pos + int64(n)
	s.next = s.last
	s.hint = max(s.hint, s.last)
	if err != nil || !sequential || !f.c.cfg.readsAhead() {
		if n > 0 && err == io.EOF {
			err = nil
		}
		return n, err
	}
	s.window = min(max(aheadFirst, 2*s.window, int64(len(p))), f.c.cfg.baseWindow())
	if n >= aheadFirst { // a small read says little about the throughput
		s.fit(f, int64(n), took)
	}
	s.extend(f, s.last)
	return n, nil
}

// WriteTo writes the file from the position to its end to w, with as much in flight as the
// configuration allows.
func (f *File) WriteTo(w io.Writer) (int64, error) {
	if err := f.useFor("read", false); err != nil {
		return 0, err
	}
	f.posMu.Lock()
	defer f.posMu.Unlock()
	s := &f.seq
	if f.pos != s.last {
		s.reset()
	}
	s.runStart, s.lastRun = f.pos, 0 // this run goes to the end of the file
	total, begun := int64(0), f.c.boot.Now()
	for {
		t, err := s.front(f.ctx, f.file, f.pos, begun)
		if err != nil {
			return total, pathErr("read", f.name, err)
		}
		if t == nil {
			n := min(dfs.FrameSize-f.pos%dfs.FrameSize, dfs.MaxFileLength-f.pos)
			s.start(f.file, &fetch{off: f.pos, size: n})
			s.window = max(dfs.FrameSize, f.c.cfg.baseWindow())
			s.extend(f.file, f.pos)
			t = s.queue[0]
			select {
			case <-t.done:
			case <-f.ctx.Done():
				return total, pathErr("read", f.name, f.ctx.Err())
			}
			if t.err != nil && t.err != io.EOF {
				err := t.err
				s.reset()
				return total, pathErr("read", f.name, err)
			}
		}
		n := 0
		if from := f.pos - t.off; from < int64(t.n) {
			n, err = w.Write((*t.buf)[from:t.n])
			f.pos += int64(n)
			s.last = f.pos
			total += int64(n)
			if err != nil {
				return total, err
			}
		}
		if t.err == io.EOF {
			if n > 0 && len(s.queue) > 1 || s.hint > f.pos {
				s.hint = f.pos
			}
			s.reset()
			return total, nil
		}
		s.pop(f.file)
		s.extend(f.file, f.pos)
	}
}
