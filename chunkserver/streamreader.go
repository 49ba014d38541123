package chunkserver

import (
	"errors"
	"io"
	"sync/atomic"

	"dfs/internal/async"
)

// The goroutine that reads a stream appends small frames itself, which saves a wakeup. If a disk
// blocks it, another goroutine takes the stream over, because it has frames for other disks too.

// inlineWork lists the chunks whose queues the reader of a stream must process.
type inlineWork struct {
	chunks  []*chunk
	batched bool
}

func (w inlineWork) run() {
	var out *outbox
	if w.batched {
		out = new(outbox)
		defer out.flush()
	}
	for _, c := range w.chunks {
		c.processQueue(true, out)
		c.srv.chunks.release(c)
	}
}

// inlineGate tells the streams that a disk blocks a frame.
type inlineGate struct {
	blocked atomic.Bool     // readers get no more inlineWork
	alarm   async.Broadcast // readers that may be blocked are replaced
}

// update records whether a frame is blocked. If so, it also processes the queues that a reader has
// filled, but not reached.
func (g *inlineGate) update(blocked bool, chunks []*chunk) {
	if g.blocked.Store(blocked); !blocked {
		return
	}
	g.alarm.Notify()
	for _, c := range chunks {
		c.mu.Lock()
		if len(c.queue) > 0 && len(c.token) == 0 {
			c.srv.start(func() { c.processQueue(false, nil) })
		}
		c.mu.Unlock()
	}
}

// readStream calls next and runs its result, until next fails or returns io.EOF. The calls never
// overlap, so frames join their queues in the stream's order.
func (s *Server) readStream(next func() (inlineWork, error)) error {
	ended := make(chan error, 1)
	// A reader sets its flag while it may wait for a disk. The goroutine that clears the flag
	// owns the stream.
	startReader := func() *atomic.Bool {
		away := new(atomic.Bool)
		s.start(func() {
			for mine := true; mine; mine = away.Swap(false) {
				w, err := next()
				if err != nil {
					ended <- err
					return
				}
				away.Store(true)
				w.run()
			}
		})
		return away
	}
	for away := startReader(); ; {
		select {
		case err := <-ended:
			if errors.Is(err, io.EOF) {
				return nil
			}
			return err
		case <-s.inline.alarm.Next():
			if away.Swap(false) {
				away = startReader()
			}
		}
	}
}
