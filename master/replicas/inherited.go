package replicas

import (
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/master/chunks"
	"dfs/master/cluster"
)

// inheritedState is what a new leader does not know of the one before: which chunks have data that is not
// on stable storage. A primary tells of its own when it registers. Those of a primary that does not
// come back, or that was to be the next one and has not begun, are found in the chunk records.
// fleet.mu guards it.
type inheritedState struct {
	unreported map[dfs.ServerID]struct{} // servers of before that have not told yet
	incomplete bool                      // there may be such chunks that are not among fleet.unsynced

	arrivals map[dfs.ServerID]arrival
	marks    map[dfs.ServerID]marking // the powerless, until nothing is short on them any more
}

// awaitsUnsyncedLocked reports whether some server may still tell of unsynced data. What only the dead
// know is not waited for.
func (f *fleet) awaitsUnsyncedLocked(now time.Time) bool {
	for id := range f.inherited.unreported {
		if f.state.Liveness(id, now) != cluster.Dead {
			return true
		}
	}
	return f.state.SafeMode(now).On
}

// unsyncedReported notes that all chunks are known of which a server is primary and that have such
// data. It reports whether that is new.
func (f *fleet) unsyncedReported(id dfs.ServerID) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	_, unreported := f.inherited.unreported[id]
	delete(f.inherited.unreported, id)
	return unreported
}

// switched notes that a server has given up the serving lease of earlier leaders, and has told of
// the write leases that it holds.
func (f *fleet) switched(s *registration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.state.Switched(s.stream) {
		f.announceLocked()
	}
}

// hasInherited reports whether mayBeFormer must be asked about chunks that are not known to have
// unsynced data.
func (f *fleet) hasInherited() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.inherited.incomplete
}

// endInherited notes that a walk over all chunk records has found none left.
func (f *fleet) endInherited() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.inherited.incomplete = false
}

// mayInheritUnsynced reports whether a chunk may have unsynced data from before the reign although nobody
// has told of it. What only dead servers have cannot be synced.
func (rs *Replicas) mayInheritUnsynced(r *chunks.Record) bool {
	f := rs.fleet
	f.mu.Lock()
	defer f.mu.Unlock()
	if _, unreported := f.inherited.unreported[r.Replicas[0]]; !unreported && (!r.Unsettled || r.Version > dfs.Version(rs.beganAt)) {
		return false
	}
	now := time.Now()
	return slices.ContainsFunc(r.Replicas, func(s dfs.ServerID) bool { return f.state.Liveness(s, now) != cluster.Dead })
}

// keepInherited is called before a chunk gets another configuration than r. Its next primary does not
// know of unsynced data from before the reign.
func (f *fleet) keepInherited(id dfs.ChunkID, r *chunks.Record) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if _, unreported := f.inherited.unreported[r.Replicas[0]]; unreported || f.inherited.incomplete {
		f.recordUnsyncedLocked(id, r.Inode, r.Replicas[0])
	}
}

// recordUnsynced notes that a chunk may have data that is not on stable storage.
func (f *fleet) recordUnsynced(id dfs.ChunkID, inode dfs.InodeID, primary dfs.ServerID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.recordUnsyncedLocked(id, inode, primary)
}

func (f *fleet) recordUnsyncedLocked(id dfs.ChunkID, inode dfs.InodeID, primary dfs.ServerID) {
	if _, known := f.unsynced.chunks[id]; !known {
		f.unsynced.add(id, inode, primary)
	}
}
