package term

import (
	"sync"
	"time"

	"dfs/internal/dfs"
)

// Clock timestamps commands. It never returns a time before that of an applied command, even if
// this machine's clock is set back or a former leader's was slightly ahead. It does not follow a
// clock that was far ahead.
type Clock struct {
	host func() time.Time

	mu   sync.Mutex
	last time.Time // guarded by mu: the last time returned
}

// NewClock returns a clock that follows host, for a state whose latest command has the time last.
func NewClock(host func() time.Time, last time.Time) *Clock { return &Clock{host: host, last: last} }

// Now returns the time for the next command.
func (c *Clock) Now() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := c.host().Round(0) // wall-clock time only, because file times are compared across machines
	if ahead := c.last.Sub(now); ahead <= 0 || ahead >= dfs.MaxClockSkew {
		c.last = now
	}
	return c.last
}

// Now returns the cluster's time, which stamps commands.
func (t *Term) Now() time.Time { return t.clock.Now() }
