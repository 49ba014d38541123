package master

import (
	"sync"
	"time"

	"dfs/internal/dfs"
)

// clock dates commands: none before one that has been applied, also when this machine's clock is
// set back, or a former leader's was a little ahead. One that was far ahead is not followed.
type clock struct {
	host func() time.Time

	mu   sync.Mutex
	last time.Time // guarded by mu: what was told last
}

func (c *clock) now() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := c.host().Round(0) // by the wall clock: files are compared with those of others
	if ahead := c.last.Sub(now); ahead <= 0 || ahead >= dfs.ClocksApart {
		c.last = now
	}
	return c.last
}
