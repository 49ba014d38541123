package master

import (
	"sync"
	"time"

	"dfs/internal/dfs"
)

// clock timestamps commands. It never returns a time before that of an applied command, even if
// this machine's clock is set back or a former leader's was slightly ahead. It does not follow a
// clock that was far ahead.
type clock struct {
	host func() time.Time

	mu   sync.Mutex
	last time.Time // guarded by mu: the last time returned
}

func (c *clock) now() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := c.host().Round(0) // wall-clock time only, because file times are compared across machines
	if ahead := c.last.Sub(now); ahead <= 0 || ahead >= dfs.MaxClockSkew {
		c.last = now
	}
	return c.last
}
