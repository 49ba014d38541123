package client

import (
	"context"
	"io"
	"os"
	"sync/atomic"
	"time"

	"dfs/client/files"
	"dfs/internal/boottime"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	dfsv1 "dfs/proto/dfs/v1"
)

// ReadAt reads len(p) bytes at off, or fewer with io.EOF where the file ends. Large reads go to
// several chunkservers at once.
func (f *File) ReadAt(p []byte, off int64) (int, error) {
	if err := f.useFor("read", false); err != nil {
		return 0, err
	}
	if off < 0 {
		return 0, pathErr("read", f.name, dfserr.Errorf(dfserr.ErrInvalid, "offset %d is negative", off))
	}
	if off == 0 && f.c.cfg.CacheNames && f.flag&accessMask == os.O_RDONLY {
		f.c.neighbours.Begun(f.ctx, f.Inode())
	}
	n, err := f.open.ReadAt(f.ctx, p, off)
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

// Sequential reading.

const (
	aheadFirst = 256 * dfs.KiB // fetched with the first sequential read; doubles with each fetch
	aheadLeast = 64 * dfs.KiB  // minimum window, however slow the link is
)

// readAhead holds the fetches ahead of the file position. file.posMu guards it.
type readAhead struct {
	queue  []*fetch // in order, without gaps
	next   int64    // offset after the last one in queue
	window int64    // bytes to keep ahead
	last   int64    // where the last sequential read ended
	hint   int64    // last known length; nothing beyond it is fetched

	came atomic.Int64 // total bytes fetched
}

// fetch is one read-ahead request. Its results are valid once done is closed.
type fetch struct {
	off     int64
	buf     *[]byte // from the pool
	done    chan struct{}
	n       int
	err     error // io.EOF with a short count
	at      boottime.Instant
	took    time.Duration
	came    int64  // bytes that all fetches received while it ran
	changes uint64 // the file's change counter at its start
}

// prime queues the inline bytes that came with the open, for the first read.
func (s *readAhead) prime(f *file, data []byte, length int64) {
	if f.c.cfg.Readahead < 0 || f.c.cfg.LocationTTL < 0 || length > dfs.InlineMax {
		return
	}
	buf := make([]byte, length)
	files.CopyInline(buf, 0, data, length)
	t := &fetch{buf: &buf, done: make(chan struct{}), n: int(length), err: io.EOF, at: f.c.boot.Now()}
	close(t.done)
	s.queue, s.next = []*fetch{t}, length
}

// reset discards all fetches. Those in flight free their buffers themselves.
func (s *readAhead) reset() {
	s.queue, s.next, s.window = nil, 0, 0
}

// fresh reports whether a call that began at begun may use a finished fetch. The fetch must have
// started less than LocationTTL earlier, and this client must not have changed the file since.
func (t *fetch) fresh(f *file, begun boottime.Instant) bool {
	return t.changes == f.open.Changes() && begun.Sub(t.at) < f.c.cfg.LocationTTL
}

// fit limits the window to what arrives in half of LocationTTL, given that n bytes needed the time
// took. A larger window would expire before it is read.
func (s *readAhead) fit(f *file, n int64, took time.Duration) {
	if n == 0 {
		return
	}
	fits := float64(n) / float64(max(took, 1)) * float64(f.c.cfg.LocationTTL/2)
	s.window = int64(min(float64(s.window), max(fits, aheadLeast)))
}

// start begins a fetch of n bytes at off.
func (s *readAhead) start(f *file, off, n int64) {
	t := &fetch{off: off, done: make(chan struct{}), changes: f.open.Changes()}
	s.queue = append(s.queue, t)
	s.next = off + n
	f.fetches.Go(func() {
		defer close(t.done)
		t.buf = f.c.dataPool.Buffers().Get(int(n))
		t.at = f.c.boot.Now()
		before := s.came.Load()
		t.n, t.err = f.open.ReadAt(f.ahead, *t.buf, off)
		t.took, t.came = f.c.boot.Since(t.at), s.came.Add(int64(t.n))-before
	})
}

// extend keeps window bytes in flight, in pieces that are large enough to justify an RPC.
func (s *readAhead) extend(f *file, from int64) {
	piece := f.c.files.ReadUnit()
	for s.next < s.hint && s.next-from <= s.window-min(piece, s.window/2) {
		n := min(piece-s.next%piece, s.window-(s.next-from), s.hint-s.next)
		s.start(f, s.next, n)
	}
}

// front waits for the fetch that covers pos. It returns nil if there is none that a call which
// began at begun may use.
func (s *readAhead) front(ctx context.Context, f *file, pos int64, begun boottime.Instant) (*fetch, error) {
	for len(s.queue) > 0 {
		t := s.queue[0]
		select {
		case <-t.done:
		default:
			select {
			case <-t.done:
			case <-ctx.Done():
				return nil, ctx.Err()
			}
		}
		switch {
		case pos < t.off || !t.fresh(f, begun) || (t.err != nil && t.err != io.EOF):
			s.reset()
			return nil, nil
		case pos < t.off+int64(t.n), t.err == io.EOF:
			return t, nil
		}
		s.pop(f)
	}
	return nil, nil
}

// pop drops the first fetch, which is done.
func (s *readAhead) pop(f *file) {
	t := s.queue[0]
	s.queue = s.queue[1:]
	if t.buf != nil {
		f.c.dataPool.Buffers().Put(t.buf)
	}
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
	if f.pos != s.last || f.c.cfg.Readahead < 0 || f.c.cfg.LocationTTL < 0 {
		s.reset()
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
	s.window = min(2*s.window, f.c.cfg.Readahead)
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
	if err != nil || !sequential || f.c.cfg.Readahead < 0 || f.c.cfg.LocationTTL < 0 {
		if n > 0 && err == io.EOF {
			err = nil
		}
		return n, err
	}
	s.window = min(max(aheadFirst, 2*s.window, int64(len(p))), f.c.cfg.Readahead)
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
	total, begun := int64(0), f.c.boot.Now()
	for {
		t, err := s.front(f.ctx, f.file, f.pos, begun)
		if err != nil {
			return total, pathErr("read", f.name, err)
		}
		if t == nil {
			n := min(dfs.FrameSize-f.pos%dfs.FrameSize, dfs.MaxFileLength-f.pos)
			s.start(f.file, f.pos, n)
			s.window = max(dfs.FrameSize, f.c.cfg.Readahead)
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
