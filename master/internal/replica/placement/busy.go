package placement

import (
	"cmp"
	"slices"
	"time"

	"dfs/internal/dfs"
)

// This file spreads concurrent writers over the servers (docs/design/repair.md#placement). The
// chunks that are being written are the newest ones, at any speed of the network. So among busy
// servers, the one that has waited longest for a chunk probably has the fewest writers.

const (
	// busyRate is the rate of writes, in bytes per second, from which a server is busy.
	busyRate = dfs.MiB
	// busyFor is how long a new chunk makes its servers busy. By then their heartbeats show its
	// writes.
	busyFor = 3 * time.Second
	// busyWalk is how many virtual nodes, from the chunk's hash on, may replace a busy server.
	busyWalk = 64
	// busyFill is how much fuller than a busy server its replacement may be. It is half of what the
	// rebalancer tolerates.
	busyFill = 0.01
)

// Turns records the order in which servers have got new chunks. Its zero value is empty. It has no
// lock, so calls must not overlap.
type Turns struct {
	taken uint64 // the number of the last turn
	last  map[dfs.ServerID]turn
}

type turn struct {
	number uint64 // from 1
	at     time.Time
}

// Record notes that servers have got a new chunk. They keep their order among themselves.
func (t *Turns) Record(servers []dfs.ServerID, now time.Time) {
	if t.last == nil {
		t.last = map[dfs.ServerID]turn{}
	}
	byTurn := func(a, b dfs.ServerID) int { return cmp.Compare(t.last[a].number, t.last[b].number) }
	for _, id := range slices.SortedStableFunc(slices.Values(servers), byTurn) {
		t.taken++
		t.last[id] = turn{t.taken, now}
	}
}

// Forget removes a server.
func (t *Turns) Forget(id dfs.ServerID) { delete(t.last, id) }

// Busy returns Node.Busy for a server that stores clients' writes at the given rate.
func (t *Turns) Busy(id dfs.ServerID, bytesPerSecond float64, now time.Time) uint64 {
	last := t.last[id]
	if bytesPerSecond < busyRate && now.Sub(last.at) >= busyFor {
		return 0
	}
	return 1 + last.number
}

// leastBusy returns node i, or a less busy one that accept takes and that is close to the chunk's
// hash and hardly fuller than i. Among equals, the first in ring order wins.
func (c *chooser) leastBusy(i int, accept func(i int) bool) int {
	nodes, best := c.p.nodes, i
	c.p.ring.first(c.hash, busyWalk, func(j int) bool {
		if nodes[j].Busy < nodes[best].Busy && nodes[j].Fill <= nodes[i].Fill+busyFill && accept(j) {
			best = j
		}
		return nodes[best].Busy == 0
	})
	c.replaced = c.replaced || best != i
	return best
}

// restoreRingOrder sorts the picked nodes by their distance from the chunk's hash, except for a
// primary that may be near the writer. In the order of their turns, one of three servers would be
// the primary of every chunk.
func (c *chooser) restoreRingOrder() {
	ring, rest := c.p.ring, c.picked
	if near, ok := ring.index(c.req.Near); ok && ring.rack[near] == ring.rack[rest[0]] {
		rest = rest[1:]
	}
	slices.SortStableFunc(rest, func(a, b int) int { return cmp.Compare(ring.distance(c.hash, a), ring.distance(c.hash, b)) })
}
