package replicas

import (
	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/master/cluster"
)

// servers returns the state of all servers, by id.
func (rs *Replicas) servers() map[dfs.ServerID]cluster.Server {
	states := map[dfs.ServerID]cluster.Server{}
	for _, s := range rs.fleet.snapshot() {
		states[s.ID] = s
	}
	return states
}

// updatePlacerLocked updates the placer with the current servers. If the eligible servers have
// changed it triggers a scan, because the planner does not keep tasks that had no target.
func (r *repairs) updatePlacerLocked() {
	before := r.placer.Changes()
	r.placer.Update(r.placementNodesLocked())
	if r.placer.Changes() != before {
		r.changes++
		async.Wake(r.trigger)
	}
}
