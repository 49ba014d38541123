package masters

import (
	"sync"
	"time"

	"dfs/internal/dfs"
)

// Clock tells the time of the cluster, by which files are dated: that of the master, as its answers
// to keep-alive messages have it. Until there is one, and with masters that do not tell the time,
// it is that of the host.
//
// An answer leaves the time open by as long as it took. The clock is put right only when it is
// outside of that, so that it does not jump with every answer. What it tells is always later than
// what it told before.
type Clock struct {
	mu   sync.Mutex
	host func() time.Time // guarded by mu
	time time.Time        // guarded by mu: of the cluster, when the host's was at; zero: not known
	at   time.Time        // guarded by mu
	last time.Time        // guarded by mu: what it told last
}

func newClock() *Clock { return &Clock{host: time.Now} }

// SetHost gives the clock another host, in tests.
func (c *Clock) SetHost(host func() time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.host = host
}

// Now returns the time.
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

// estimateLocked returns the cluster's time, when it is known, for one of the host. That the host's
// clock is set does not matter: its monotonic reading goes on. But that stands still while the
// machine is suspended. Where the two are far apart, that is taken to be why, until the next
// answer.
func (c *Clock) estimateLocked(now time.Time) time.Time {
	passed := now.Sub(c.at)
	if wall := now.Round(0).Sub(c.at.Round(0)); wall-passed >= dfs.ClocksApart {
		passed = wall
	}
	return c.time.Add(passed)
}

// learn takes an answer that has just come, with the time when it was given. took is how long
// question and answer were on their way.
func (c *Clock) learn(answered time.Time, took time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now, latest := c.host(), answered.Add(took)
	if c.time.IsZero() {
		c.time, c.at = answered.Add(took/2), now
		return
	}
	c.time, c.at = c.estimateLocked(now), now
	if c.time.Before(answered) {
		c.time = answered
	} else if c.time.After(latest) {
		c.time = latest
	}
}

// Later returns now, or the first instant after last if that is a little ahead: what happens now is
// not dated before what has happened.
func Later(now, last time.Time) time.Time {
	if ahead := last.Sub(now); ahead >= 0 && ahead < dfs.ClocksApart {
		return last.Add(1)
	}
	return now
}
