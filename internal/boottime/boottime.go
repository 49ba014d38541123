// Package boottime provides the clock that lease holders must use. Go's monotonic clock stops while
// the machine is suspended, but a lease keeps expiring. A holder that used that clock would still
// trust its lease long after it had passed to another holder. This clock keeps running, like
// Linux's CLOCK_BOOTTIME.
//
// A holder counts from before it sent the lease request. It checks the clock on every use of the
// lease, because timers also stop during a suspend. The grantor uses time.Now: if its machine is
// suspended it only waits longer than necessary, which is safe.
package boottime

import (
	"sync"
	"sync/atomic"
	"time"

	"dfs/internal/platform"
)

// Instant is a reading of one Clock, and is meaningless to other clocks. The zero Instant precedes
// every reading.
type Instant struct{ t time.Time }

// Add returns the instant that is d later.
func (i Instant) Add(d time.Duration) Instant { return Instant{i.t.Add(d)} }

// Sub returns how long i is after j.
func (i Instant) Sub(j Instant) time.Duration { return i.t.Sub(j.t) }

// Before reports whether i is before j.
func (i Instant) Before(j Instant) bool { return i.t.Before(j.t) }

// Clock is a monotonic clock that includes suspended time. It is safe for concurrent use.
type Clock struct {
	suspended func(now time.Time) time.Duration // total suspended time; now must be a fresh reading
}

// New returns a clock. Tests pass suspended, which returns the total time that the machine has been
// suspended. If it is nil, the clock asks the kernel.
func New(suspended func() time.Duration) *Clock {
	if suspended != nil {
		return &Clock{func(time.Time) time.Duration { return suspended() }}
	}
	m, startedAt := newSuspendTracker(platform.Suspended), time.Now()
	return &Clock{func(now time.Time) time.Duration {
		return m.suspended(now.Round(0).Sub(startedAt.Round(0)) - now.Sub(startedAt))
	}}
}

// Now returns the present moment.
func (c *Clock) Now() Instant {
	now := time.Now()
	return Instant{now.Add(c.suspended(now))}
}

// Since returns how long ago i was.
func (c *Clock) Since(i Instant) time.Duration { return c.Now().Sub(i) }

// Until returns the time remaining until i.
func (c *Clock) Until(i Instant) time.Duration { return i.Sub(c.Now()) }

// suspendTracker caches how long the machine has been suspended. Querying the kernel takes system
// calls, which is too slow for every read of a cached attribute. A suspend advances the wall clock
// relative to the monotonic clock by its duration, so the tracker queries the kernel only when that
// skew changes. On virtual time it never changes.
//
// A forward jump of the wall clock by a second or more also counts as a suspend, because a paused
// virtual machine may have no other sign of the pause. At worst, a lease ends early once.
type suspendTracker struct {
	query func() time.Duration // asks the kernel

	mu       sync.Mutex
	reported time.Duration // guarded by mu: the largest result of query
	skew     atomic.Int64  // the skew at the last query; written under mu, after total
	total    atomic.Int64  // written under mu; only grows
}

// minSkew is the smallest change of skew that the delay between reading the two clocks does not
// explain. Shorter suspends are harmless, because leases have margins.
const minSkew = time.Millisecond

// minJump is the smallest forward jump of the wall clock that counts as a suspend.
const minJump = time.Second

func newSuspendTracker(query func() time.Duration) *suspendTracker {
	return &suspendTracker{query: query, reported: query()}
}

// suspended returns how long the machine has been suspended since newSuspendTracker. skew is how
// much more the wall clock has advanced than the monotonic clock since then.
func (m *suspendTracker) suspended(skew time.Duration) time.Duration {
	if (skew - time.Duration(m.skew.Load())).Abs() >= minSkew {
		m.refresh(skew)
	}
	return time.Duration(m.total.Load())
}

func (m *suspendTracker) refresh(skew time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	reported := max(m.reported, m.query())
	passed := reported - m.reported
	if forward := skew - time.Duration(m.skew.Load()); forward >= minJump {
		passed = max(passed, forward)
	}
	m.reported = reported
	m.total.Add(int64(passed))
	m.skew.Store(int64(skew))
}
