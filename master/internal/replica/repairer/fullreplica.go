package repairer

import (
	"maps"
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/master/internal/replica/repairplan"
)

// A writer goes on without a replica whose disk is full, unless that is the only one. Repair then
// moves it as if its server were being drained, and the writer waits.

// fullReplicaTTL is how long after a writer's last attempt repair still tries to move a replica.
const fullReplicaTTL = time.Minute

// fullReplica is a chunk's only replica, which has no space to grow.
type fullReplica struct {
	server dfs.ServerID
	need   int64 // the free bytes of a server on which it can reach its full size
	at     time.Time
}

// MoveOffFullDisk has a chunk's only replica copied from a server that is full. It reports whether
// a writer should wait for that.
func (r *Repairer) MoveOffFullDisk(id dfs.ChunkID, server dfs.ServerID) bool {
	rec, err := r.Records.Chunk(id)
	if err != nil || !rec.Replicated() || rec.Replicas[0] != server || len(rec.Replicas)-len(rec.Joining) > 1 || r.HadNoSpace(id) {
		return false
	}
	need := int64(1+len(rec.Pins))<<rec.ChunkSizeLog2 + dfs.FrameSize
	r.mu.Lock()
	r.updatePlacerLocked()
	maps.DeleteFunc(r.full, func(_ dfs.ChunkID, f fullReplica) bool { return !f.current() })
	moves := r.full[id].server == server && len(rec.Joining) > 0 || r.placer.HasTarget(rec.Replicas, need)
	if moves {
		r.full[id] = fullReplica{server, need, time.Now()}
	}
	r.mu.Unlock()
	r.Observe(id)
	return moves
}

// current reports whether a writer may still be waiting. It is false for the zero value.
func (f fullReplica) current() bool { return f.server != 0 && time.Since(f.at) <= fullReplicaTTL }

// apply presents the replica to the planner as draining.
func (f fullReplica) apply(c *repairplan.Chunk) {
	if i := slices.Index(c.Members, repairplan.Replica{Server: f.server, Health: repairplan.Good}); i >= 0 && f.current() {
		c.Members[i].Health, c.Size = repairplan.Draining, max(c.Size, f.need)
	}
}
