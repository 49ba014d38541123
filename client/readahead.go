package client

import (
	"context"
	"io"
	"sync"
	"time"

	"dfs/client/internal/chunkio"
	"dfs/client/internal/files"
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
func (r *readAhead) prime(f *file, data []byte, length int64) {
	if !f.c.cfg.readsAhead() || length > dfs.InlineMax {
		return
	}
	buf := make([]byte, length)
	files.CopyInline(buf, 0, data, length)
	t := &fetch{buf: &buf, done: make(chan struct{}), n: int(length), err: io.EOF, at: f.c.boot.Now()}
	close(t.done)
	r.queue, r.next = []*fetch{t}, length
}

// reset cancels and discards all fetches, and leaves their buffers to the garbage collector.
func (r *readAhead) reset() {
	if r.ctx != nil {
		r.cancel()
	}
	for _, t := range r.queue {
		t.release()
	}
	r.queue, r.next, r.window, r.consumed, r.locateAt, r.ctx = nil, 0, 0, 0, 0, nil
}

// seek ends a run of sequential reads, and starts the next at pos.
func (r *readAhead) seek(pos int64) {
	r.reset()
	r.runStart, r.lastRun = pos, max(0, r.last-r.runStart)
}

// release returns the fetch's share of the budget.
func (f *fetch) release() {
	if f.budget != nil {
		f.budget.give(f.size)
	}
}

// fresh reports whether a call that began at begun may use a finished fetch. The fetch must have
// started less than LocationTTL earlier, and this client must not have changed the file since.
func (f *fetch) fresh(of *file, begun boottime.Instant) bool {
	return f.changes == of.open.Changes() && begun.Sub(f.at) < of.c.cfg.LocationTTL
}

// wait waits until the fetch is done, or else until ctx ends.
func (f *fetch) wait(ctx context.Context) error {
	if f.isDone() {
		return nil
	}
	select {
	case <-f.done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (f *fetch) isDone() bool {
	select {
	case <-f.done:
		return true
	default:
		return false
	}
}

// fit limits the window to what arrives in half of LocationTTL, given that n bytes needed the time
// took. A larger window would expire before it is read.
func (r *readAhead) fit(f *file, n int64, took time.Duration) {
	if n == 0 {
		return
	}
	fits := float64(n) / float64(max(took, 1)) * float64(f.c.cfg.LocationTTL/2)
	r.window = int64(min(float64(r.window), max(fits, aheadLeast)))
}

// start queues a fetch and begins it.
func (r *readAhead) start(f *file, t *fetch) {
	if r.ctx == nil {
		r.ctx, r.cancel = context.WithCancel(f.ahead)
	}
	ctx := r.ctx
	if t.wide {
		ctx = chunkio.Striped(ctx)
	}
	t.done, t.changes = make(chan struct{}), f.open.Changes()
	r.queue = append(r.queue, t)
	r.next = t.off + t.size
	wait := r.link.begin(t)
	f.fetches.Go(func() {
		defer close(t.done)
		if wait > 0 {
			select {
			case <-time.After(wait):
			case <-ctx.Done():
			}
		}
		before := r.link.total()
		t.buf = f.c.dataPool.Buffers().Get(int(t.size))
		t.at = f.c.boot.Now()
		t.n, t.err = f.open.ReadAt(ctx, *t.buf, t.off)
		t.took = f.c.boot.Since(t.at)
		r.link.end(t, before, f.c.cfg.LocationTTL/2)
	})
}

// extend keeps the window after from in flight, in pieces that are large enough to justify an RPC.
func (r *readAhead) extend(f *file, from int64) {
	window, wide := r.window, false
	if f.c.cfg.Readahead == 0 {
		needed, wantsProbe, idle := r.link.state()
		if wantsProbe && r.consumed >= aheadBase && r.hint-r.next >= probeWorth {
			if idle {
				r.start(f, &fetch{off: r.next, size: aheadLeast, probe: true})
			}
			return
		}
		// A reader earns a wide window by consuming what was fetched for it.
		if needed = min(needed, 4*r.consumed); needed > aheadBase {
			window, wide = needed, true
		}
	}
	window, end := r.limitToRun(window, from)
	piece := f.c.files.ReadUnit()
	for r.next < end && r.next-from <= window-min(piece, window/2) {
		t := &fetch{off: r.next, size: min(piece-r.next%piece, window-(r.next-from), end-r.next), wide: wide}
		if (r.optional || wide && t.off+t.size-from > aheadBase) && !r.charge(f, t) {
			return
		}
		r.start(f, t)
		if wide && r.next >= r.locateAt {
			r.locateAhead(f, window)
		}
	}
}

// charge takes a fetch's size from the budget, if it is available.
func (r *readAhead) charge(f *file, t *fetch) bool {
	if !f.c.aheadMemory.take(t.size) {
		return false
	}
	t.budget = &f.c.aheadMemory
	if !r.watched {
		r.watched = true
		r.watch(f)
	}
	return true
}

// watch schedules dropExpired.
func (r *readAhead) watch(f *file) { time.AfterFunc(f.c.cfg.LocationTTL, func() { r.dropExpired(f) }) }

// dropExpired discards fetches that have become too old to use, so that an idle reader does not
// keep its share of the budget.
func (r *readAhead) dropExpired(f *file) {
	if !r.mu.TryLock() {
		r.watch(f)
		return
	}
	defer r.mu.Unlock()
	if len(r.queue) > 0 && r.queue[0].isDone() && !r.queue[0].fresh(f, f.c.boot.Now()) {
		r.reset()
	}
	if r.watched = len(r.queue) > 0; r.watched {
		r.watch(f)
	}
}

// limitToRun returns the window and the end of read-ahead for a reader at from. A reader that has
// sought is expected to read as much as it did before the seek. Beyond that, its window starts
// small again.
func (r *readAhead) limitToRun(window, from int64) (limited, end int64) {
	switch expected := r.runStart + r.lastRun; {
	case r.lastRun == 0:
		return window, r.hint
	case from <= expected:
		return window, min(r.hint, expected)
	default:
		return min(window, max(aheadLeast, 2*(from-expected))), r.hint
	}
}

// locateAhead locates the chunks of the next two windows with one call. Otherwise every fetch that
// enters a chunk during one round trip would ask the leader, and wait for it.
func (r *readAhead) locateAhead(f *file, window int64) {
	ctx, off := r.ctx, r.next
	r.locateAt = off + window/2
	f.fetches.Go(func() { f.open.LocateAhead(ctx, off, 2*window) })
}

// front waits for the fetch that covers pos. It returns nil if there is none that a call which
// began at begun may use.
func (r *readAhead) front(ctx context.Context, f *file, pos int64, begun boottime.Instant) (*fetch, error) {
	for len(r.queue) > 0 {
		t := r.queue[0]
		if err := t.wait(ctx); err != nil {
			return nil, err
		}
		switch {
		case pos < t.off || !t.fresh(f, begun) || (t.err != nil && t.err != io.EOF):
			r.reset()
			return nil, nil
		case pos < t.off+int64(t.n), t.err == io.EOF:
			return t, nil
		}
		r.pop(f)
	}
	return nil, nil
}

// pop drops the first fetch, which is done.
func (r *readAhead) pop(f *file) {
	t := r.queue[0]
	r.queue[0] = nil
	r.queue = r.queue[1:]
	r.consumed += t.size
	t.release()
	f.c.dataPool.Buffers().Put(t.buf)
	t.buf = nil
}
