package policy

import (
	"context"
	"maps"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/master/internal/replica/coder"
)

// serversPoll is how often the leader looks for changes of the chunkservers that concern policies.
const serversPoll = 10 * time.Second

// place is what a policy's status depends on of one chunkserver.
type place struct {
	machine, rack, class string
	displaced            bool // some data of its class lies outside that class
}

// watchServers has all trees counted again after the chunkservers have changed. The walker would
// otherwise not return to a tree that had nothing left to do. It also watches while there is no
// policy, so that the first one is not counted twice.
func (s *Service) watchServers(ctx context.Context) {
	var before map[dfs.ServerID]place
	for async.Sleep(ctx, serversPoll) == nil {
		now, outside := map[dfs.ServerID]place{}, s.replicas.Repairer.Status().Outside
		for id, server := range s.replicas.Fleet.States() {
			if _, displaced := outside[server.Class]; coder.Usable(&server) {
				now[id] = place{server.Machine, server.Rack, server.Class, displaced}
			}
		}
		if !maps.Equal(now, before) {
			s.walker.recount()
		}
		before = now
	}
}

// recount asks for another pass over the tree of each policy.
func (w *walker) recount() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, t := range w.trees {
		t.wanted = t.wanted || t.ruled
	}
	async.Wake(w.wake)
}
