package client

import (
	"context"
	"io"
	"sync"
	"time"

	"dfs/client/chunkio"
	"dfs/client/files"
	"dfs/internal/boottime"
	"dfs/internal/dfs"
)

// probeWorth is how many bytes must remain in a file for a larger window to repay its probe.
const probeWorth = 4 * aheadBase

// readAhead holds the fetches ahead of one sequential reader.
type readAhead struct {
	mu       *sync.Mutex // the owner's; it guards all but link
	optional bool        // every fetch counts against the budget, not only those beyond aheadBase
	watched  bool        // a call of dropExpired is due

	queue  []*fetch // in order
	next   int64    // offset after the last one in queue
	window int64    // bytes to keep ahead, unless link asks for more than aheadBase
	last   int64    // where the last sequential read ended
	hint   int64    // last known length; nothing beyond it is fetched

	runStart int64 // where the reader last sought to
	lastRun  int64 // bytes that it read between the two seeks before
	consumed int64 // bytes of the fetches that were popped since the last reset
	locateAt int64 // the fetch at this offset locates the chunks that follow

	link   linkMeter
	ctx    context.Context // of the fetches in queue; nil if none has started since the last reset
	cancel context.CancelFunc
}

// fetch is one read-ahead request. Its results are valid once done is closed.
type fetch struct {
	off, size int64
	probe     bool    // it measures the round-trip time (linkMeter)
	wide      bool    // it belongs to a window beyond aheadBase
	budget    *budget // from which its size was taken; may be nil
	changes   uint64  // the file's change counter at its start
	copied    int64   // bytes that a scan has taken from it
	done      chan struct{}

	buf  *[]byte // from the pool
	n    int
	err  error // io.EOF with a short count
	at   boottime.Instant
	took time.Duration
	came int64 // bytes that all fetches received while it ran
}

// prime queues the inline bytes that came with the open, for the first read.
func (s *readAhead) prime(f *file, data []byte, length int64) {
	if !f.c.cfg.readsAhead() || length > dfs.InlineMax {
		return
	}
	buf := make([]byte, length)
	files.CopyInline(buf, 0, data, length)
	t := &fetch{buf: &buf, done: make(chan struct{}), n: int(length), err: io.EOF, at: f.c.boot.Now()}
	close(t.done)
	s.queue, s.next = []*fetch{t}, length
}

// reset cancels and discards all fetches, and leaves their buffers to the garbage collector.
func (s *readAhead) reset() {
	if s.ctx != nil {
		s.cancel()
	}
	for _, t := range s.queue {
		t.release()
	}
	s.queue, s.next, s.window, s.consumed, s.locateAt, s.ctx = nil, 0, 0, 0, 0, nil
}

// seek ends a run of sequential reads, and starts the next at pos.
func (s *readAhead) seek(pos int64) {
	s.reset()
	s.runStart, s.lastRun = pos, max(0, s.last-s.runStart)
}

// release returns the fetch's share of the budget.
func (t *fetch) release() {
	if t.budget != nil {
		t.budget.give(t.size)
	}
}

// fresh reports whether a call that began at begun may use a finished fetch. The fetch must have
// started less than LocationTTL earlier, and this client must not have changed the file since.
func (t *fetch) fresh(f *file, begun boottime.Instant) bool {
	return t.changes == f.open.Changes() && begun.Sub(t.at) < f.c.cfg.LocationTTL
}

// wait waits until the fetch is done, or else until ctx ends.
func (t *fetch) wait(ctx context.Context) error {
	if t.isDone() {
		return nil
	}
	select {
	case <-t.done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (t *fetch) isDone() bool {
	select {
	case <-t.done:
		return true
	default:
		return false
	}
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

// start queues a fetch and begins it.
func (s *readAhead) start(f *file, t *fetch) {
	if s.ctx == nil {
		s.ctx, s.cancel = context.WithCancel(f.ahead)
	}
	ctx := s.ctx
	if t.wide {
		ctx = chunkio.Striped(ctx)
	}
	t.done, t.changes = make(chan struct{}), f.open.Changes()
	s.queue = append(s.queue, t)
	s.next = t.off + t.size
	wait := s.link.begin(t)
	f.fetches.Go(func() {
		defer close(t.done)
		if wait > 0 {
			select {
			case <-time.After(wait):
			case <-ctx.Done():
			}
		}
		before := s.link.total()
		t.buf = f.c.dataPool.Buffers().Get(int(t.size))
		t.at = f.c.boot.Now()
		t.n, t.err = f.open.ReadAt(ctx, *t.buf, t.off)
		t.took = f.c.boot.Since(t.at)
		s.link.end(t, before, f.c.cfg.LocationTTL/2)
	})
}

// extend keeps the window after from in flight, in pieces that are large enough to justify an RPC.
func (s *readAhead) extend(f *file, from int64) {
	window, wide := s.window, false
	if f.c.cfg.Readahead == 0 {
		needed, wantsProbe, idle := s.link.state()
		if wantsProbe && s.consumed >= aheadBase && s.hint-s.next >= probeWorth {
			if idle {
				s.start(f, &fetch{off: s.next, size: aheadLeast, probe: true})
			}
			return
		}
		// A reader earns a wide window by consuming what was fetched for it.
		if needed = min(needed, 4*s.consumed); needed > aheadBase {
			window, wide = needed, true
		}
	}
	window, end := s.limitToRun(window, from)
	piece := f.c.files.ReadUnit()
	for s.next < end && s.next-from <= window-min(piece, window/2) {
		t := &fetch{off: s.next, size: min(piece-s.next%piece, window-(s.next-from), end-s.next), wide: wide}
		if (s.optional || wide && t.off+t.size-from > aheadBase) && !s.charge(f, t) {
			return
		}
		s.start(f, t)
		if wide && s.next >= s.locateAt {
			s.locateAhead(f, window)
		}
	}
}

// charge takes a fetch's size from the budget, if it is available.
func (s *readAhead) charge(f *file, t *fetch) bool {
	if !f.c.aheadMemory.take(t.size) {
		return false
	}
	t.budget = &f.c.aheadMemory
	if !s.watched {
		s.watched = true
		s.watch(f)
	}
	return true
}

// watch schedules dropExpired.
func (s *readAhead) watch(f *file) { time.AfterFunc(f.c.cfg.LocationTTL, func() { s.dropExpired(f) }) }

// dropExpired discards fetches that have become too old to use, so that an idle reader does not
// keep its share of the budget.
func (s *readAhead) dropExpired(f *file) {
	if !s.mu.TryLock() {
		s.watch(f)
		return
	}
	defer s.mu.Unlock()
	if len(s.queue) > 0 && s.queue[0].isDone() && !s.queue[0].fresh(f, f.c.boot.Now()) {
		s.reset()
	}
	if s.watched = len(s.queue) > 0; s.watched {
		s.watch(f)
	}
}

// limitToRun returns the window and the end of read-ahead for a reader at from. A reader that has
// sought is expected to read as much as it did before the seek. Beyond that, its window starts
// small again.
func (s *readAhead) limitToRun(window, from int64) (limited, end int64) {
	switch expected := s.runStart + s.lastRun; {
	case s.lastRun == 0:
		return window, s.hint
	case from <= expected:
		return window, min(s.hint, expected)
	default:
		return min(window, max(aheadLeast, 2*(from-expected))), s.hint
	}
}

// locateAhead locates the chunks of the next two windows with one call. Otherwise every fetch that
// enters a chunk during one round trip would ask the leader, and wait for it.
func (s *readAhead) locateAhead(f *file, window int64) {
	ctx, off := s.ctx, s.next
	s.locateAt = off + window/2
	f.fetches.Go(func() { f.open.LocateAhead(ctx, off, 2*window) })
}

// front waits for the fetch that covers pos. It returns nil if there is none that a call which
// began at begun may use.
func (s *readAhead) front(ctx context.Context, f *file, pos int64, begun boottime.Instant) (*fetch, error) {
	for len(s.queue) > 0 {
		t := s.queue[0]
		if err := t.wait(ctx); err != nil {
			return nil, err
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
	s.queue[0] = nil
	s.queue = s.queue[1:]
	s.consumed += t.size
	t.release()
	f.c.dataPool.Buffers().Put(t.buf)
	t.buf = nil
}
