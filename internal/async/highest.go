package async

import "sync/atomic"

// Highest is the highest number that any goroutine has reported. The zero value holds 0.
type Highest struct{ n atomic.Uint64 }

// Load returns the number.
func (h *Highest) Load() uint64 { return h.n.Load() }

// Raise reports a number.
func (h *Highest) Raise(n uint64) {
	for {
		old := h.n.Load()
		if n <= old || h.n.CompareAndSwap(old, n) {
			return
		}
	}
}
