package fleet

import (
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/master/chunks"
	"dfs/master/internal/replica/cluster"
)

// Inherited tracks what a new leader does not know yet from the previous term: which chunks
// have unsynced data. Each primary reports its own when it registers. The leader uses the chunk
// records to find those whose primary does not return, or whose next primary never started.
// The fleet's lock guards the fields.
type Inherited struct {
	fleet      *Fleet
	unreported map[dfs.ServerID]struct{} // known servers that have not reported their unsynced chunks yet
	incomplete bool                      // Leases.unsynced may lack chunks from the previous term

	arrivals map[dfs.ServerID]arrival
	marks    map[dfs.ServerID]marking // servers that lost power, until none of their replicas has repairer.DefectUnsynced
}

// awaitsUnsyncedLocked reports whether a server may still report unsynced chunks. The leader does
// not wait for dead servers.
func (in *Inherited) awaitsUnsyncedLocked(now time.Time) bool {
	for id := range in.unreported {
		if in.fleet.state.Liveness(id, now) != cluster.Dead {
			return true
		}
	}
	return in.fleet.state.SafeMode(now).On
}

// UnsyncedReported records that a server has reported all unsynced chunks of which it is the
// primary. It returns true the first time.
func (in *Inherited) UnsyncedReported(id dfs.ServerID) bool {
	in.fleet.mu.Lock()
	defer in.fleet.mu.Unlock()
	_, unreported := in.unreported[id]
	delete(in.unreported, id)
	return unreported
}

// Settling returns a live server that has not reported all its unsynced chunks in this term, or 0.
func (in *Inherited) Settling() dfs.ServerID {
	in.fleet.mu.Lock()
	defer in.fleet.mu.Unlock()
	now := time.Now()
	for id := range in.unreported {
		if s, ok := in.fleet.state.Lookup(id, now); ok && s.State == cluster.Live && AliveNow(s, now) {
			return id
		}
	}
	return 0
}

// Switched records that a server has given up any serving lease from earlier leaders, and has
// reported the write leases that it holds.
func (f *Fleet) Switched(reg *Registration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.state.Switched(reg.stream) {
		f.changed.Notify()
	}
}

// Incomplete reports whether callers must check MayInheritUnsynced for chunks that are not known
// to have unsynced data.
func (in *Inherited) Incomplete() bool {
	in.fleet.mu.Lock()
	defer in.fleet.mu.Unlock()
	return in.incomplete
}

// End records that a full scan found no chunk for which MayInheritUnsynced holds.
func (in *Inherited) End() {
	in.fleet.mu.Lock()
	defer in.fleet.mu.Unlock()
	in.incomplete = false
}

// MayInheritUnsynced reports whether a chunk may have unreported unsynced data from before this
// term, which began at the given index. It is false if all members are dead, because nothing can be
// synced then.
func (in *Inherited) MayInheritUnsynced(r *chunks.Record, beganAt dfs.Index) bool {
	if !r.Replicated() {
		return false
	}
	in.fleet.mu.Lock()
	defer in.fleet.mu.Unlock()
	if _, unreported := in.unreported[r.Replicas[0]]; !unreported && (!r.NeedsActivation || r.Version > dfs.Version(beganAt)) {
		return false
	}
	now := time.Now()
	return slices.ContainsFunc(r.Replicas, func(s dfs.ServerID) bool { return in.fleet.state.Liveness(s, now) != cluster.Dead })
}

// Keep records the chunk as unsynced if it may have such data from before this term. Call it before
// replacing the configuration r, because only r shows whose report is missing:
//
//  1. A primary acknowledges writes under the previous leader, and does not sync them.
//  2. This leader drops that primary before it has reported its unsynced chunks.
//  3. The new primary has already reported its own, so MayInheritUnsynced is false. Without Keep,
//     an fsync could pass over the chunk.
func (in *Inherited) Keep(id dfs.ChunkID, r *chunks.Record) {
	if !r.Replicated() {
		return
	}
	in.fleet.mu.Lock()
	defer in.fleet.mu.Unlock()
	if _, unreported := in.unreported[r.Replicas[0]]; unreported || in.incomplete {
		in.fleet.Leases.recordUnsyncedLocked(id, r.Inode, r.Replicas[0])
	}
}
