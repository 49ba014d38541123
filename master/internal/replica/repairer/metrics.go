package repairer

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/master/internal/replica/fleet"
	"dfs/master/internal/replica/repairplan"
)

// This file has metrics on chunkserver load and pending copies. They are for display only, and no
// decision depends on them.

// toCopy holds the bytes that a scan found to need copying.
type toCopy struct {
	repair int64
	drain  map[dfs.ServerID]int64
}

// count adds a chunk. A chunk without a good replica counts only if a failed disk has a replica to
// copy.
func (t *toCopy) count(c *repairplan.Chunk, a repairplan.Assessment, states fleet.States) {
	if a.Under && (a.Good > 0 || slices.ContainsFunc(c.Members, func(m repairplan.Replica) bool { return m.Health == repairplan.Failed })) {
		t.repair += int64(max(0, c.Want-max(0, c.Data-1)-a.Good)) * c.Size
	}
	for _, m := range c.Members {
		if m.Health == repairplan.Draining && states[m.Server].Draining { // otherwise the replica is being rebalanced
			if t.drain == nil {
				t.drain = map[dfs.ServerID]int64{}
			}
			t.drain[m.Server] += c.Size
		}
	}
}

// Moving describes the copies in progress and the bytes still to copy.
type Moving struct {
	Copies            []Copy // oldest first
	Repair, Rebalance int64  // bytes
	Drain             map[dfs.ServerID]int64
}

// Copy is a copy in progress.
type Copy struct {
	Chunk          dfs.ChunkID
	Source, Target dfs.ServerID
	Size           int64 // estimated bytes
	BeganAt        time.Time
}

// Moving returns the bytes to copy as of the last scan, and the copies in progress, limited to
// most.
func (r *Repairer) Moving(most int) Moving {
	r.mu.Lock()
	m := Moving{Repair: r.last.toCopy.repair, Rebalance: r.Mover.balance.leftBytes, Drain: maps.Clone(r.last.toCopy.drain)}
	for id, c := range r.inFlight {
		m.Copies = append(m.Copies, Copy{Chunk: id, Source: c.source, Target: c.target, Size: c.size, BeganAt: c.beganAt})
	}
	r.mu.Unlock()
	slices.SortFunc(m.Copies, func(a, b Copy) int { return cmp.Or(a.BeganAt.Compare(b.BeganAt), cmp.Compare(a.Chunk, b.Chunk)) })
	m.Copies = m.Copies[:min(len(m.Copies), most)]
	return m
}
