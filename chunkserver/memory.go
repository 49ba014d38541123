package chunkserver

import (
	"context"
	"slices"
	"sync"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// frameOverhead is charged for each frame on top of its length, in bytes.
const frameOverhead = 1 * dfs.KiB

// fromClients is the class of frames that come directly from clients.
const fromClients = 2 * dfs.MaxReplication

// staging is the class of data that is relayed ahead of its mutation. Nothing waits for its pool.
const staging = fromClients + 1

// memory bounds the frames that the server buffers, from before it reads one until it has appended
// and forwarded it. Each class of frames has its own pool: one for clients, and one for each number
// of hops that a forwarded frame has left. A frame thus waits only for frames whose progress
// depends on fewer hops, which rules out deadlock (docs/design/write-path.md).
type memory struct {
	mu    sync.Mutex // guards all pools and windows
	pools [staging + 1]pool
}

// pool is the memory budget for one class of frames.
type pool struct {
	limit   int64
	used    int64
	waiting []*window // in order of arrival
}

// window tracks the memory of one stream. The stream acquires memory for one frame at a time, and
// any goroutine may release it.
type window struct {
	m       *memory
	limit   int64
	class   int           // the highest class of its frames; older chunkservers mix classes in a stream
	used    int64         // bytes that the stream holds
	wants   int64         // bytes that it is waiting for, for its next frame
	granted chan struct{} // capacity 1; signals that wants was granted
}

// newMemory divides limit: half of it is for clients, a quarter for frames on their last hop, an
// eighth for those with one more to go, and so on. Staged data gets an eighth on top.
func newMemory(limit int64) *memory {
	m := &memory{}
	for hops := range m.pools {
		m.pools[hops].limit = limit >> (hops + 2)
	}
	m.pools[fromClients].limit = limit / 2
	m.pools[staging].limit = limit / 8
	return m
}

// window returns the window for a new stream, which may hold up to limit bytes.
func (m *memory) window(class int, limit int64) *window {
	return &window{m: m, limit: limit, class: class, granted: make(chan struct{}, 1)}
}

// acquire charges a frame of n bytes to the stream, and blocks until the memory is available.
func (w *window) acquire(ctx context.Context, n int64) error {
	if w.enter(n) {
		return nil
	}
	select {
	case <-w.granted:
		return nil
	case <-ctx.Done():
		w.leave(n)
		return dfserr.Errorf(ctx.Err(), "wait for frame memory")
	}
}

// tryAcquire charges n bytes to the stream if they are available now, and reports whether they
// were.
func (w *window) tryAcquire(n int64) bool {
	w.m.mu.Lock()
	defer w.m.mu.Unlock()
	p := &w.m.pools[w.class]
	w.wants = n
	fits := w.fitsLocked(p)
	if w.wants = 0; fits {
		w.used += n
		p.used += n
	}
	return fits
}

// enter queues a request for n bytes and reports whether it was granted at once.
func (w *window) enter(n int64) bool {
	w.m.mu.Lock()
	defer w.m.mu.Unlock()
	p := &w.m.pools[w.class]
	w.wants = n
	p.waiting = append(p.waiting, w)
	p.admitLocked()
	if w.wants > 0 {
		return false
	}
	<-w.granted
	return true
}

// leave cancels a request for n bytes, and releases them if they were granted meanwhile.
func (w *window) leave(n int64) {
	w.m.mu.Lock()
	defer w.m.mu.Unlock()
	p := &w.m.pools[w.class]
	if w.wants == 0 {
		w.used -= n
		p.used -= n
	}
	p.waiting = slices.DeleteFunc(p.waiting, func(o *window) bool { return o == w })
	p.admitLocked()
}

// release returns a frame's charge to the pool.
func (w *window) release(n int64) {
	w.m.mu.Lock()
	defer w.m.mu.Unlock()
	p := &w.m.pools[w.class]
	w.used -= n
	p.used -= n
	p.admitLocked()
}

// raiseClass moves the stream to the class of its latest frame, if that class is higher.
func (w *window) raiseClass(class int) {
	w.m.mu.Lock()
	defer w.m.mu.Unlock()
	if class = min(class, fromClients-1); class <= w.class {
		return
	}
	p := &w.m.pools[w.class]
	p.used -= w.used
	p.admitLocked()
	w.class = class
	w.m.pools[class].used += w.used
}

// admitLocked grants the waiting requests that fit. No request overtakes that of a stream which
// holds no memory yet.
func (p *pool) admitLocked() {
	overtake := true
	p.waiting = slices.DeleteFunc(p.waiting, func(w *window) bool {
		if !overtake || !w.fitsLocked(p) {
			overtake = overtake && w.used > 0
			return false
		}
		w.used += w.wants
		p.used += w.wants
		w.wants = 0
		w.granted <- struct{}{}
		return true
	})
}

// fitsLocked reports whether a stream's next frame fits. A stream may hold at most as much as is
// free in the pool: half of the pool for one stream, a third each for two. A new stream therefore
// finds memory even if the frames of all others are blocked (Choudhury and Hahne, Dynamic queue
// length thresholds in a shared memory packet switch, 1998). An empty pool admits any frame.
func (w *window) fitsLocked(p *pool) bool {
	if p.used == 0 {
		return true
	}
	return w.used+w.wants <= p.limit-p.used && (w.used == 0 || w.used+w.wants <= w.limit)
}
