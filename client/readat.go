package client

import (
	"context"
	"io"
	"slices"
	"sync"
	"time"

	"dfs/client/internal/files"
	"dfs/internal/boottime"
	"dfs/internal/dfs"
)

// A mount reads through ReadAt, and the kernel reads ahead for it, but by a few MiB at most. That
// fills a short link only. On a long one, the client reads ahead of ReadAt too. ReadAt must see
// every acknowledged write, so it uses those fetches only while the file keeps its data version
// (metacache.Tree.DataVersion).

const (
	// farLatency is the shortest latency from which reading ahead of the kernel repays its copy.
	farLatency = 5 * time.Millisecond
	// largeRead is the size from which a read shows that the kernel reads ahead by several MiB.
	largeRead = 256 * dfs.KiB
	// scanSlack is how far the concurrent reads of one scan may be out of order.
	scanSlack = 8 * dfs.MiB
	// scanLeast is the length from which reads count as a scan. Reads that skip half of the file or
	// more use up scanSlack before they reach it.
	scanLeast = 2*scanSlack + 2*dfs.MiB
)

// scan follows the ReadAt calls of one File, and reads ahead if they are sequential. It is safe for
// concurrent use.
type scan struct {
	mu         sync.Mutex
	ahead      readAhead     // guarded by mu, as all below
	version    uint64        // the data version before any fetch in ahead began; 0: no read-ahead
	start, end int64         // of the range that the reads of this scan span
	bytes      int64         // their total size
	fastest    time.Duration // the shortest latency of a read; 0 if there was none
	latest     time.Duration // the latency of the last read that no fetch served
}

// readAt is files.File.Borrow with read-ahead.
func (s *scan) readAt(ctx context.Context, f *file, p []byte, off int64, loan *files.Loan) (int, error) {
	called := f.c.boot.Now()
	fetches := s.advance(f, off, int64(len(p)))
	for _, t := range fetches {
		if err := t.wait(ctx); err != nil {
			return 0, err
		}
	}
	if len(fetches) > 0 && s.copyFrom(f, fetches, called, p, off) {
		return len(p), nil
	}
	begun := time.Now()
	n, err := f.open.Borrow(ctx, p, off, loan)
	if took := max(time.Since(begun), 1); n > 0 {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.latest = took
		if s.fastest == 0 || took < s.fastest {
			s.fastest = took
		}
	}
	return n, err
}

// advance records a read of n bytes at off, moves the window, and returns the fetches that overlap
// the read.
func (s *scan) advance(f *file, off, n int64) (fetches []*fetch) {
	s.mu.Lock()
	defer s.mu.Unlock()
	a := &s.ahead
	if n == 0 || n > scanSlack/2 || off >= a.hint {
		return nil
	}
	if off < s.end-scanSlack || off-s.start > s.bytes+scanSlack {
		a.reset()
		s.start, s.end, s.bytes = off, off, 0
	}
	s.end, s.bytes = max(s.end, off+n), s.bytes+n
	var version uint64
	if s.paysLocked(f, n) && !f.closed.Load() {
		version = f.c.tree.DataVersion(f.open.ID())
	}
	if version != s.version {
		a.reset()
		s.version = version
	}
	if version == 0 {
		return nil
	}
	for len(a.queue) > 0 && a.queue[0].isDone() && a.queue[0].isSpent(s.end) {
		t := a.queue[0]
		a.window = min(2*a.window, f.c.cfg.baseWindow())
		a.fit(f, t.came, t.took)
		a.pop(f)
	}
	if a.window == 0 {
		a.window = min(dfs.FrameSize, f.c.cfg.baseWindow())
	}
	if off < a.next && a.next < off+n { // the window is smaller than the read
		a.start(f, &fetch{off: a.next, size: off + n - a.next})
	}
	a.next = max(a.next, s.end)
	a.extend(f, s.end)
	for _, t := range a.queue {
		if t.off < off+n && off < t.off+t.size {
			fetches = append(fetches, t)
		}
	}
	return fetches
}

// paysLocked reports whether the reads form a scan over a link that is long, and yet fast enough
// for fetches not to expire. n is the size of the present read.
//
// Large reads from near servers are slow only because they queue behind one another, and reading
// further ahead would just add two copies.
func (s *scan) paysLocked(f *file, n int64) bool {
	if n >= largeRead && f.c.dataPool.AllNear() {
		return false
	}
	return s.end-s.start >= scanLeast && s.fastest >= farLatency && s.latest < f.c.cfg.LocationTTL/4
}

// isSpent reports whether a scan that has reached end has no further use for the fetch.
func (f *fetch) isSpent(end int64) bool {
	return f.copied >= f.size || f.off+f.size <= end-scanSlack
}

// copyFrom fills p from finished fetches. It returns false if they lack a byte or are out of date
// for a call that began at begun.
func (s *scan) copyFrom(f *file, fetches []*fetch, begun boottime.Instant, p []byte, off int64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if f.c.tree.DataVersion(f.open.ID()) != s.version {
		return false // some of the fetches may have seen a write that others have missed
	}
	for _, t := range fetches {
		switch {
		case !slices.Contains(s.ahead.queue, t) || off < t.off:
			return false
		case t.err == io.EOF:
			return false
		case t.err != nil || !t.fresh(f, begun):
			s.ahead.reset()
			s.start, s.bytes = s.end, 0 // wait for another scanLeast bytes
			return false
		}
		n := copy(p, (*t.buf)[off-t.off:t.n])
		p, off = p[n:], off+int64(n)
		t.copied += int64(n)
		s.fastest = min(s.fastest, max(t.took, 1))
	}
	return len(p) == 0
}

// reset discards all fetches.
func (s *scan) reset() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ahead.reset()
}
