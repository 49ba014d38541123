package replicas

import (
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/master/cluster"
	"dfs/master/placement"
)

// This file gives repair its view of the servers. The planner has a placer of its own, because it
// must not hold fleet.mu while it plans. That placer shares the fleet's ring.

// servers returns the state of all servers, by id (see fleet.states). The caller must not modify
// the map.
func (rs *Replicas) servers() map[dfs.ServerID]cluster.Server { return rs.fleet.states() }

// updatePlacerLocked updates the placer with the servers that have changed. If the eligible servers
// have changed it triggers a scan, because the planner does not keep tasks that had no target.
func (r *repairs) updatePlacerLocked() {
	before := r.placer.Changes()
	r.rs.fleet.updateRepairPlacer(r.placer, r.freed)
	if r.placer.Changes() != before {
		r.changes++
		async.Wake(r.trigger)
	}
}

// updateRepairPlacer brings the planner's placer up to date. It shows the servers as they will be
// once the strays recently chosen for deletion, which freed counts, are gone.
func (f *fleet) updateRepairPlacer(p *placement.Placer, freed map[dfs.ServerID]*growth) {
	if f.smallRingOutdated() {
		f.updateRing()
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	now := time.Now()
	f.syncLocked(now)
	node := func(id dfs.ServerID) placement.Node {
		n := f.nodeLocked(id)
		if g := freed[id]; g != nil {
			n.Fill -= shareOf(g.at(now, 0), &n)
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
func (f *fleet) smallRingOutdated() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.syncLocked(time.Now())
	return f.placing.outdated && len(f.census.servers) <= smallRing
}

// noteForRepairLocked makes the next updateRepairPlacer update a server.
func (f *fleet) noteForRepairLocked(e *censusEntry) {
	if !e.forRepair {
		e.forRepair = true
		f.placing.forRepair = append(f.placing.forRepair, e.ID)
	}
}
