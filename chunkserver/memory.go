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

// fromClients is the class of frames that no other server has had.
const fromClients = 2 * dfs.MaxReplication

// memory bounds what frames take inside the server, from before they are read until they are in the
// log and passed on. Each class of frames has a part of its own: those of clients, and those of
// predecessors by the hops that they have left. So a frame waits for room only where others leave
// that depend on nothing but frames with fewer hops (docs/adr/0017-ways-of-frames.md).
type memory struct {
	mu    sync.Mutex // guards all that is in parts and windows
	pools [fromClients + 1]pool
}

// pool is the room for one class of frames.
type pool struct {
	limit   int64
	used    int64
	waiting []*window // in the order in which they came
}

// window is the account of one stream, which brings one frame at a time. Frames are given back by
// any goroutine.
type window struct {
	m       *memory
	limit   int64
	class   int           // the highest of its frames: older chunkservers mix them
	used    int64         //
	wants   int64         // for the next frame, while it waits
	granted chan struct{} // has room for one token: it has got that
}

// newMemory divides limit: half of it is for clients, a quarter for frames on their last hop, an
// eighth for those with one more to go, and so on.
func newMemory(limit int64) *memory {
	m := &memory{}
	for hops := range m.pools {
		m.pools[hops].limit = limit >> (hops + 2)
	}
	m.pools[fromClients].limit = limit / 2
	return m
}

// window opens the account of a stream, for up to limit bytes.
func (m *memory) window(class int, limit int64) *window {
	return &window{m: m, limit: limit, class: class, granted: make(chan struct{}, 1)}
}

// acquire charges a frame of n bytes to the stream, once there is room.
func (w *window) acquire(ctx context.Context, n int64) error {
	if w.enter(n) {
		return nil
	}
	select {
	case <-w.granted:
		return nil
	case <-ctx.Done():
		w.leave(n)
		return dfserr.Errorf(ctx.Err(), "wait for room for a frame")
	}
}

// enter reports whether there is room now; else the stream waits.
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

// leave ends the stream's waiting for n bytes, and gives them back if it has got them meanwhile.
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

// release gives back what a frame was charged.
func (w *window) release(n int64) {
	w.m.mu.Lock()
	defer w.m.mu.Unlock()
	p := &w.m.pools[w.class]
	w.used -= n
	p.used -= n
	p.admitLocked()
}

// raiseClass moves the stream to the class of the frame that it has brought, if that is a higher one.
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

// admitLocked gives those who wait their room, as far as there is any. Whoever has nothing here yet
// is not overtaken by others behind him.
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

// fitsLocked reports whether there is room for the frame that a stream wants to bring. It may have
// as much as it leaves free: alone half of the part, together with another one a third. So there is
// room for one that has nothing here, whatever the frames of the others wait for (Choudhury and
// Hahne, Dynamic queue length thresholds in a shared memory packet switch, 1998). Something always
// fits into an empty part.
func (w *window) fitsLocked(p *pool) bool {
	if p.used == 0 {
		return true
	}
	return w.used+w.wants <= p.limit-p.used && (w.used == 0 || w.used+w.wants <= w.limit)
}
