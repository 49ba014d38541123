// Package boottime is the clock of everybody who holds a lease. Go's monotonic clock stands still
// while the machine is suspended, and the lease does not: who trusts it by that clock goes on when
// others have long had what it was about. This clock goes on, as CLOCK_BOOTTIME of Linux does.
//
// Holders count from before the request for the lease was sent, and look at the clock whenever they
// use the lease: timers stand still, too. Who grants leases uses time.Now. If his machine is
// suspended he waits for longer than he must, which harms nobody.
package boottime

import (
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"dfs/internal/planted"
)

// Instant is a moment by a Clock, and means nothing to others. The zero Instant is before all that
// a Clock tells.
type Instant struct{ t time.Time }

// Add returns the instant that is d later.
func (i Instant) Add(d time.Duration) Instant { return Instant{i.t.Add(d)} }

// Sub returns how long i is after j.
func (i Instant) Sub(j Instant) time.Duration { return i.t.Sub(j.t) }

// Before reports whether i is before j.
func (i Instant) Before(j Instant) bool { return i.t.Before(j.t) }

// Clock tells the time. It never goes back. Safe for concurrent use.
type Clock struct {
	suspended func(now time.Time) time.Duration // for how long the machine has been, by a time that was read just now
}

// New returns a clock. suspended, in tests, says for how long the machine has been suspended so
// far; nil: the kernel does.
func New(suspended func() time.Duration) *Clock {
	if suspended != nil {
		return &Clock{func(time.Time) time.Duration { return suspended() }}
	}
	m, startedAt := newSuspendTracker(kernelSuspended), time.Now()
	return &Clock{func(now time.Time) time.Duration {
		return m.suspended(now.Round(0).Sub(startedAt.Round(0)) - now.Sub(startedAt))
	}}
}

// Now returns the present moment.
func (c *Clock) Now() Instant {
	now := time.Now()
	if planted.Bug("leases stand still with the machine") {
		return Instant{now}
	}
	return Instant{now.Add(c.suspended(now))}
}

// Since returns how long ago i was.
func (c *Clock) Since(i Instant) time.Duration { return c.Now().Sub(i) }

// Until returns how far ahead i is.
func (c *Clock) Until(i Instant) time.Duration { return i.Sub(c.Now()) }

// suspendTracker remembers for how long a machine has been suspended. To ask the kernel takes system
// calls, too much for every read of a cached attribute. But a suspend moves the wall clock away
// from the monotonic one, by as much as it lasts, so the kernel is asked only when the two have
// moved apart. On virtual time they never do.
//
// That the wall clock was put forward by a second or more counts as a suspend, too: a virtual
// machine that was paused may see it by nothing else. At worst a lease ends early, once.
type suspendTracker struct {
	query func() time.Duration // the kernel

	mu       sync.Mutex
	reported time.Duration // guarded by mu: the most that it has said
	skew     atomic.Int64  // how far the clocks were apart when it was asked last; written with mu, after total
	total    atomic.Int64  // written with mu; only grows
}

// minSkew is a difference that is not only due to the time between reading the one clock and the
// other. Shorter suspends do not matter: leases have margins.
const minSkew = time.Millisecond

// minJump is by how much the wall clock is put forward after a pause that matters.
const minJump = time.Second

func newSuspendTracker(query func() time.Duration) *suspendTracker {
	return &suspendTracker{query: query, reported: query()}
}

// suspended returns for how long the machine has been suspended since newMachine. apart is how much
// further than the monotonic clock the wall clock has gone since then.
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

// kernelSuspended returns by how much CLOCK_BOOTTIME is ahead of CLOCK_MONOTONIC. They cannot be
// read at the same time, so it reads again when much time has passed in between.
func kernelSuspended() time.Duration {
	for tolerance := 10 * time.Microsecond; ; tolerance *= 2 {
		before, boot, after := read(unix.CLOCK_MONOTONIC), read(unix.CLOCK_BOOTTIME), read(unix.CLOCK_MONOTONIC)
		if after-before < tolerance {
			return boot - before
		}
	}
}

func read(clock int32) time.Duration {
	var ts unix.Timespec
	if unix.ClockGettime(clock, &ts) != nil {
		return 0 // which Linux does not do; suspends go unnoticed then
	}
	return time.Duration(ts.Nano())
}
