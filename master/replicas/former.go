package replicas

import (
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/master/chunks"
	"dfs/master/cluster"
)

// former is what a new leader does not know of the one before: which chunks have data that is not
// on stable storage. A primary tells of its own when it registers. Those of a primary that does not
// come back, or that was to be the next one and has not begun, are found in the chunk records.
// fleet.mu guards it.
type former struct {
	silent map[dfs.ServerID]struct{} // servers of before that have not told yet
	open   bool                      // there may be such chunks that are not among fleet.unsynced

	came    map[dfs.ServerID]arrival
	doubted map[dfs.ServerID]marking // the powerless, until nothing is short on them any more
}

// awaitsWordLocked reports whether some server may still tell of unsynced data. What only the dead
// know is not waited for.
func (f *fleet) awaitsWordLocked(now time.Time) bool {
	for id := range f.former.silent {
		if f.state.Liveness(id, now) != cluster.Dead {
			return true
		}
	}
	return f.state.SafeMode(now).On
}

// toldUnsynced notes that all chunks are known of which a server is primary and that have such
// data. It reports whether that is new.
func (f *fleet) toldUnsynced(id dfs.ServerID) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	_, silent := f.former.silent[id]
	delete(f.former.silent, id)
	return silent
}

// switched notes that a server has given up the serving lease of earlier leaders, and has told of
// the write leases that it holds.
func (f *fleet) switched(s *seat) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.state.Switched(s.stream) {
		f.announceLocked()
	}
}

// hasFormer reports whether mayBeFormer must be asked about chunks that are not known to have
// unsynced data.
func (f *fleet) hasFormer() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.former.open
}

// endFormer notes that a walk over all chunk records has found none left.
func (f *fleet) endFormer() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.former.open = false
}

// mayBeFormer reports whether a chunk may have unsynced data from before the reign although nobody
// has told of it. What only dead servers have cannot be synced.
func (rs *Replicas) mayBeFormer(r *chunks.Record) bool {
	f := rs.fleet
	f.mu.Lock()
	defer f.mu.Unlock()
	if _, silent := f.former.silent[r.Replicas[0]]; !silent && (!r.Unsettled || r.Version > dfs.Version(rs.beganAt)) {
		return false
	}
	now := time.Now()
	return slices.ContainsFunc(r.Replicas, func(s dfs.ServerID) bool { return f.state.Liveness(s, now) != cluster.Dead })
}

// keepFormer is called before a chunk gets another configuration than r. Its next primary does not
// know of unsynced data from before the reign.
func (f *fleet) keepFormer(id dfs.ChunkID, r *chunks.Record) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if _, silent := f.former.silent[r.Replicas[0]]; silent || f.former.open {
		f.noteUnsyncedLocked(id, r.Inode, r.Replicas[0])
	}
}

// noteUnsynced notes that a chunk may have data that is not on stable storage.
func (f *fleet) noteUnsynced(id dfs.ChunkID, inode dfs.InodeID, primary dfs.ServerID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.noteUnsyncedLocked(id, inode, primary)
}

func (f *fleet) noteUnsyncedLocked(id dfs.ChunkID, inode dfs.InodeID, primary dfs.ServerID) {
	if _, known := f.unsynced.chunks[id]; !known {
		f.unsynced.add(id, inode, primary)
	}
}
