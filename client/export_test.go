package client

import "time"

// SetHostClock gives the client a host whose clock is ahead.
func (c *Client) SetHostClock(ahead time.Duration) {
	c.masters.Clock.SetHost(func() time.Time { return time.Now().Add(ahead) })
}

// AheadMemory returns how much of the read-ahead budget is in use, after adding n to it.
func (c *Client) AheadMemory(n int64) int64 { return c.aheadMemory.used.Add(n) }

// AheadBudget is the size of that budget.
const AheadBudget = aheadBudget

// UnsyncedChunks returns how many chunks this client has written and not synced since.
func (f *File) UnsyncedChunks() int { return len(f.open.Unsynced()) }
