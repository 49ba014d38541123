package masters

import (
	"sync"
	"time"

	"dfs/internal/dfs"
)

// Clock estimates the cluster's time, which is used for file timestamps. It follows the leader's
// time in keep-alive replies. Before the first reply, or if the masters do not send their time, it
// returns the host's time.
//
// A reply determines the time only to within its round trip. The clock is corrected only when it
// lies outside that interval, so that it does not jump with every reply. Each reading is later than
// the previous one.
type Clock struct {
	mu   sync.Mutex
	host func() time.Time // guarded by mu
	time time.Time        // guarded by mu: cluster time at host time at; zero if unknown
	at   time.Time        // guarded by mu
	last time.Time        // guarded by mu: the latest reading
}

func newClock() *Clock { return &Clock{host: time.Now} }

// SetHost replaces the host's clock, for tests.
func (c *Clock) SetHost(host func() time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.host = host
}

// Now returns the estimated cluster time.
func (c *Clock) Now() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := c.host()
	if c.time.IsZero() {
		return time.Unix(0, now.UnixNano())
	}
	c.last = Later(c.estimateLocked(now), c.last)
	return c.last
}

// estimateLocked converts a host time to cluster time, which must be known. It uses the monotonic
// clock, so setting the host's clock has no effect. However, the monotonic clock stops while the
// machine is suspended. If the wall clock is far ahead of it, estimateLocked assumes a suspension
// and uses the wall clock until the next reply.
func (c *Clock) estimateLocked(now time.Time) time.Time {
	passed := now.Sub(c.at)
	if wall := now.Round(0).Sub(c.at.Round(0)); wall-passed >= dfs.MaxClockSkew {
		passed = wall
	}
	return c.time.Add(passed)
}

// learn corrects the clock from a reply that has just arrived. answered is the leader's time in the
// reply, and took is the round-trip time.
func (c *Clock) learn(answered time.Time, took time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now, latest := c.host(), answered.Add(took)
	if c.time.IsZero() {
		c.time, c.at = now.Round(0), now
	}
	c.time, c.at = c.estimateLocked(now), now
	if c.time.Before(answered) {
		c.time = answered
	} else if c.time.After(latest) {
		c.time = latest
	}
}

// Later returns now, or the first instant after last if last is slightly ahead. This keeps
// timestamps in causal order despite small clock skew.
func Later(now, last time.Time) time.Time {
	if ahead := last.Sub(now); ahead >= 0 && ahead < dfs.MaxClockSkew {
		return last.Add(1)
	}
	return now
}
