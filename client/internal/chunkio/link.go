package chunkio

import (
	"sync"
	"sync/atomic"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/rpc"
)

// This file sizes windows by the link's bandwidth and latency
// (docs/design/read-path.md#read-ahead-of-file-data).

const (
	// windowGain is a window in multiples of the bandwidth-delay product. The surplus lets the rate
	// grow, and keeps the link busy while one reply is late or a writer waits for a new chunk.
	windowGain = 3

	// MaxWriteWindow bounds the payload that all Writers together may have outstanding while one of
	// them exceeds dfs.WriterWindowBytes.
	MaxWriteWindow = 64 * dfs.MiB
	// writeWindowTime bounds the write window by what the link carries in this time.
	writeWindowTime = 250 * time.Millisecond
	// wideFrom is the write window from which the HTTP/2 window of an ordinary stream is too small.
	wideFrom = 512 * dfs.KiB
	// bulkBytes is the payload from which a mutation measures the link, and may get a wide stream.
	bulkBytes = 64 * dfs.KiB
)

// WindowFor returns the window that fills a link which delivered n bytes in the time took. It is at
// most what the link delivers in the time limit.
func WindowFor(n int64, took, roundTrip, limit time.Duration) int64 {
	return int64(float64(n) / float64(max(took, 1)) * float64(min(windowGain*roundTrip, limit)))
}

// AdjustWindow moves a window toward want, after a reply for n bytes. Replies come in bursts, and
// the first of a burst understates the rate. The window therefore grows at once but shrinks slowly:
// by about a fifth of the difference per window delivered.
func AdjustWindow(window, want, n int64) int64 {
	if want >= window {
		return want
	}
	return window - (window-want)*n/(4*max(window, n))
}

// uplink derives a client's write window from the acknowledgements of distant servers. All Writers
// share it, so the window spans chunks and files. It is safe for concurrent use.
type uplink struct {
	outstanding atomic.Int64 // payload of all Writers
	acked       atomic.Int64 // payload of all bulk mutations that distant servers have acknowledged
	window      atomic.Int64 // bytes; written under mu
	mu          sync.Mutex
}

// record adjusts the window after a bulk mutation of n bytes was acknowledged. before is the value
// of acked at its start.
func (u *uplink) record(n, before int64, took, roundTrip time.Duration) {
	u.mu.Lock()
	defer u.mu.Unlock()
	want := min(WindowFor(u.acked.Add(n)-before, took, roundTrip, writeWindowTime), MaxWriteWindow)
	if took < 4*writeWindowTime { // otherwise the link has slowed down, and cannot deliver many windows
		want = AdjustWindow(u.window.Load(), want, n)
	}
	u.window.Store(want)
}

// fits reports whether the window has room for n more bytes.
func (u *uplink) fits(n int64) bool { return u.outstanding.Load()+n <= u.window.Load() }

// WriteWindow returns how many bytes must be outstanding to fill the link to distant servers. It is
// 0 if the client has not written to any.
func (x *IO) WriteWindow() int64 { return x.uplink.window.Load() }

// roundTripOf returns the round-trip time that an exchange suggests. Its duration includes the
// scheduling of both processes, so it cannot make a server distant that the kernel has found near.
func (x *IO) roundTripOf(took time.Duration) time.Duration {
	if x.pool.AllNear() {
		return min(took, rpc.LongRoundTrip/2)
	}
	return took
}

// recordRoundTrip records how long an exchange with the server took.
func (s *server) recordRoundTrip(took time.Duration) {
	for {
		old := s.roundTrip.Load()
		if old != 0 && old <= int64(took) || s.roundTrip.CompareAndSwap(old, max(int64(took), 1)) {
			return
		}
	}
}

// wantsWideLocked reports whether m should travel on a wide stream. A server whose round-trip time
// is not known yet is assumed to be as distant as the others.
func (w *Writer) wantsWideLocked(m *Mutation) bool {
	if m.Data.Len() < bulkBytes || w.x.WriteWindow() < wideFrom {
		return false
	}
	r, ok := w.loc.primary()
	if !ok {
		return false
	}
	roundTrip := time.Duration(w.x.server(r.Server).roundTrip.Load())
	return roundTrip == 0 || roundTrip >= rpc.LongRoundTrip
}

// fitsLocked reports whether the window has room for m beside the outstanding mutations, of which
// there is at least one.
func (w *Writer) fitsLocked(m *Mutation) bool {
	n := int64(m.Data.Len())
	switch {
	case !w.wide && w.wantsWideLocked(m):
		return false // the Writer changes streams once it is idle
	case w.bytes+n <= dfs.WriterWindowBytes:
		return true
	}
	// On any other stream, the primary refuses what exceeds dfs.WriterWindowBytes while it is busy.
	st := w.queue[len(w.queue)-1].stream
	return st != nil && st.granted.Load() && w.x.uplink.fits(n)
}

// measureLocked measures the link by a mutation that a server has just acknowledged. The latency
// of a resent one says nothing about the link.
func (w *Writer) measureLocked(p *Pending, from *server) {
	n := int64(p.m.Data.Len())
	if p.attempts != 1 || n < bulkBytes || from.roundTrip.Load() < int64(rpc.LongRoundTrip) {
		return
	}
	took := time.Since(p.startedAt)
	from.recordRoundTrip(took)
	w.x.uplink.record(n, p.ackedBefore, took, time.Duration(from.roundTrip.Load()))
}
