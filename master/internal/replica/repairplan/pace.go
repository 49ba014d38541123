package repairplan

import (
	"maps"
	"slices"
	"time"

	"dfs/internal/dfs"
)

const (
	// moveRate limits the bytes per second that rebalancing or a storage policy moves to or from
	// one chunkserver, where no disk's budget gives clients priority: on release 0.5.0, and in
	// decodes.
	moveRate = 32 << 20
	// paceAhead is how much of its allowance a server may use in advance. Callers try again at
	// least that often.
	paceAhead = time.Second
)

// Pace enforces moveRate. It holds the time until which each server's allowance is used up.
type Pace map[dfs.ServerID]time.Time

// Allows reports whether a transfer between the servers may begin.
func (p Pace) Allows(now time.Time, servers ...dfs.ServerID) bool {
	soon := now.Add(paceAhead)
	return !slices.ContainsFunc(servers, func(id dfs.ServerID) bool { return !p[id].Before(soon) })
}

// Record charges each of the servers with a transfer.
func (p Pace) Record(now time.Time, bytes int64, servers ...dfs.ServerID) {
	takes := time.Duration(float64(bytes) / moveRate * float64(time.Second))
	for _, id := range servers {
		if p[id].Before(now) {
			p[id] = now
		}
		p[id] = p[id].Add(takes)
	}
}

// spent returns the servers for which no transfer may begin, and forgets those that owe nothing.
func (p Pace) spent(now time.Time) []dfs.ServerID {
	maps.DeleteFunc(p, func(_ dfs.ServerID, until time.Time) bool { return until.Before(now) })
	return slices.DeleteFunc(slices.Collect(maps.Keys(p)), func(id dfs.ServerID) bool { return p.Allows(now, id) })
}
