package fleet

import (
	"time"

	"dfs/internal/dfs"
	"dfs/master/internal/replica/placement"
)

// This file gives repair its view of the servers. The planner has a placer of its own, because it
// must not hold Fleet.mu while it plans. That placer shares the fleet's ring.

// UpdateRepairPlacer brings the planner's placer up to date. It shows the servers as they will be
// once the strays recently chosen for deletion, which freed counts, are gone.
func (f *Fleet) UpdateRepairPlacer(p *placement.Placer, freed map[dfs.ServerID]*Growth) {
	if f.smallRingOutdated() {
		f.UpdateRing()
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	now := time.Now()
	f.syncLocked(now)
	node := func(id dfs.ServerID) placement.Node {
		n := f.nodeLocked(id)
		if g := freed[id]; g != nil {
			n.Fill -= ShareOf(g.At(now, 0), &n)
		}
		return n
	}
	if ring := f.placing.placer.Ring(); ring != p.Ring() {
		p.UseRing(ring, node)
	}
	for _, id := range f.placing.forRepair {
		p.Set(node(id))
		if e := f.census.servers[id]; e != nil {
			e.forRepair = false
		}
	}
	f.placing.forRepair = f.placing.forRepair[:0]
}

// smallRingOutdated reports whether the ring is outdated and quick to build.
func (f *Fleet) smallRingOutdated() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.syncLocked(time.Now())
	return f.placing.outdated && len(f.census.servers) <= smallRing
}

// noteForRepairLocked makes the next UpdateRepairPlacer update a server.
func (f *Fleet) noteForRepairLocked(e *censusEntry) {
	if !e.forRepair {
		e.forRepair = true
		f.placing.forRepair = append(f.placing.forRepair, e.ID)
	}
}

// ShareOf returns bytes as a fraction of a server's capacity.
func ShareOf(bytes int64, n *placement.Node) float64 {
	return float64(bytes) / float64(max(1, n.Weight))
}
