package replicas

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/meter"
	"dfs/master/repair"
	dfsv1 "dfs/proto/dfs/v1"
)

// What chunkservers do and what is still to be copied, for people to look at. Nothing is decided by
// it.

// setLoad keeps what a heartbeat says of the load. Figures that make no sense are left out, and
// cost no server its seat.
func (reg *registration) setLoad(l *dfsv1.Load) {
	if !meter.Sound(l) {
		l = nil
	}
	reg.load.Store(l)
}

// Loads returns what each chunkserver with a heartbeat stream has last told of its load: nil if
// nothing. The loads are shared.
func (rs *Replicas) Loads() map[dfs.ServerID]*dfsv1.Load {
	f := rs.fleet
	f.mu.Lock()
	defer f.mu.Unlock()
	loads := make(map[dfs.ServerID]*dfsv1.Load, len(f.registrations))
	for id, reg := range f.registrations {
		loads[id] = reg.load.Load()
	}
	return loads
}

// toCopy is how many bytes a walk over the records has found that are to be copied.
type toCopy struct {
	repair int64
	drain  map[dfs.ServerID]int64
}

// count adds a chunk. One without a good replica cannot be copied, unless a failed disk has one.
func (t *toCopy) count(c *repair.Chunk, a repair.Assessment, states serverStates) {
	if a.Under && (a.Good > 0 || slices.ContainsFunc(c.Members, func(m repair.Replica) bool { return m.Health == repair.Failed })) {
		t.repair += int64(max(0, c.Want-a.Good)) * c.Size
	}
	for _, m := range c.Members {
		if m.Health == repair.Draining && states[m.Server].Draining { // or else it moves to even them out
			if t.drain == nil {
				t.drain = map[dfs.ServerID]int64{}
			}
			t.drain[m.Server] += c.Size
		}
	}
}

// Moving is what is being copied, and what is still to be.
type Moving struct {
	Copies            []Copy // the oldest first
	Repair, Rebalance int64  // bytes
	Drain             map[dfs.ServerID]int64
}

// Copy is a replica that is being made.
type Copy struct {
	Chunk          dfs.ChunkID
	Source, Target dfs.ServerID
	Size           int64 // bytes, an estimate
	BeganAt        time.Time
}

// Moving returns what is to be copied as of the last walk over the records, with at most so many of
// the copies under way.
func (rs *Replicas) Moving(most int) Moving {
	r := rs.repairs
	r.mu.Lock()
	m := Moving{Repair: r.toCopy.repair, Rebalance: r.balance.leftBytes, Drain: maps.Clone(r.toCopy.drain)}
	for id, c := range r.inFlight {
		m.Copies = append(m.Copies, Copy{Chunk: id, Source: c.source, Target: c.target, Size: c.size, BeganAt: c.beganAt})
	}
	r.mu.Unlock()
	slices.SortFunc(m.Copies, func(a, b Copy) int { return cmp.Or(a.BeganAt.Compare(b.BeganAt), cmp.Compare(a.Chunk, b.Chunk)) })
	m.Copies = m.Copies[:min(len(m.Copies), most)]
	return m
}
