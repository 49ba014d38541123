package client

import (
	"cmp"
	"sync"
	"sync/atomic"
	"time"

	"dfs/client/internal/chunkio"
	"dfs/internal/dfs"
)

// Sizes of the read-ahead window (docs/design/read-path.md).
const (
	aheadLeast  = 64 * dfs.KiB  // minimum window, however slow the link is
	aheadFirst  = 256 * dfs.KiB // fetched with the first sequential read; doubles with each read
	aheadBase   = 8 * dfs.MiB   // what any sequential reader may have
	aheadMost   = 128 * dfs.MiB // what one reader may have if its link needs it
	aheadBudget = 128 * dfs.MiB // what all readers of a client may have beyond aheadBase, or ahead of ReadAt

	// paceTrips is the number of round trips over which a wide window is sent.
	paceTrips = 2
	// roundTripLife is how long the shortest latency counts as the round-trip time.
	roundTripLife = 5 * time.Second
)

// readsAhead reports whether read-ahead is enabled.
func (c *Config) readsAhead() bool { return c.Readahead >= 0 && c.LocationTTL >= 0 }

// baseWindow returns the window that a sequential reader reaches without regard to its link.
func (c *Config) baseWindow() int64 { return cmp.Or(c.Readahead, aheadBase) }

// budget counts the bytes of aheadBudget that are in use. It is safe for concurrent use.
type budget struct{ used atomic.Int64 }

// take reserves n bytes if they are available.
func (b *budget) take(n int64) bool {
	if b.used.Add(n) > aheadBudget {
		b.give(n)
		return false
	}
	return true
}

func (b *budget) give(n int64) { b.used.Add(-n) }

// linkMeter derives the window that fills a reader's link from the reader's fetches. It is safe for
// concurrent use.
//
// Fetches queue behind one another, so their latency only bounds the round-trip time, and a window
// based on it would justify itself. Before the window exceeds aheadBase, the reader therefore lets
// its fetches drain and times one probe, a small fetch that runs alone.
type linkMeter struct {
	mu         sync.Mutex
	inFlight   int           // guarded by mu, as all below: fetches
	received   int64         // bytes, in total
	roundTrip  time.Duration // the shortest latency since the time since
	since      time.Time
	probed     bool // roundTrip is at most the latency of a probe
	wantsProbe bool
	window     int64     // bytes
	nextAt     time.Time // when the next paced fetch may be sent
}

// begin records a new fetch, and returns how long it must wait before it is sent.
//
// The fetches of a wide window are paced. Replies share a connection evenly, so fetches that leave
// together also end together, and the link would then stand idle for a round trip.
func (m *linkMeter) begin(t *fetch) time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.inFlight++
	if !t.wide {
		return 0
	}
	now := time.Now()
	wait := max(0, m.nextAt.Sub(now))
	m.nextAt = now.Add(wait + paceTrips*m.roundTrip*time.Duration(t.size)/time.Duration(max(m.window, aheadBase)))
	return wait
}

// total returns the bytes received so far.
func (m *linkMeter) total() int64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.received
}

// end records a finished fetch, and sets t.came. before is the total when it was sent. The window
// stays within what arrives in the time limit.
func (m *linkMeter) end(t *fetch, before int64, limit time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.inFlight--
	m.received += int64(t.n)
	t.came = m.received - before
	switch now := time.Now(); {
	case t.n == 0:
		m.wantsProbe = m.wantsProbe && !t.probe
		return
	case t.probe:
		m.roundTrip, m.since, m.probed, m.wantsProbe = t.took, now, true, false
		return
	case now.Sub(m.since) >= roundTripLife:
		m.roundTrip, m.since, m.probed = t.took, now, false
	}
	m.roundTrip = min(m.roundTrip, t.took)
	want := min(chunkio.WindowFor(t.came, t.took, m.roundTrip, limit), aheadMost)
	if want > aheadBase && !m.probed {
		m.wantsProbe = true
		return
	}
	m.window = chunkio.AdjustWindow(m.window, want, int64(t.n))
}

// state returns the window, whether a probe is due, and whether no fetch is in flight.
func (m *linkMeter) state() (window int64, wantsProbe, idle bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.window, m.wantsProbe, m.inFlight == 0
}
