package replicas

import (
	"context"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
)

// exclusionState is the state of one exclusion.
type exclusionState struct {
	since     time.Time
	committed bool // false while the command is still being committed
}

// exclusionGrace is how long a server keeps getting serving leases while it has an unconfirmed
// exclusion.
const exclusionGrace = 500 * time.Millisecond

// withheldLocked reports whether the server must not get a serving lease.
func (f *fleet) withheldLocked(id dfs.ServerID, now time.Time) bool {
	for _, e := range f.excluded[id] {
		if now.Sub(e.since) >= exclusionGrace {
			return true
		}
	}
	return false
}

// pruneLocked drops the committed exclusions of a server whose serving lease has expired.
// Uncommitted ones stay, because before the commit the server could get a new lease and look up the
// old configuration.
func (f *fleet) pruneLocked(id dfs.ServerID, now time.Time) {
	if len(f.excluded[id]) == 0 || now.Before(f.state.ReadFenceAt(id, now)) {
		return
	}
	for c, e := range f.excluded[id] {
		if e.committed {
			delete(f.excluded[id], c)
			removeSorted(f.excludedFrom, c, id)
		}
	}
	if len(f.excluded[id]) == 0 {
		delete(f.excluded, id)
	}
	f.announceLocked()
}

// exclude records that servers are leaving a chunk's configuration. Call it before the commit.
func (f *fleet) exclude(chunk dfs.ChunkID, servers []dfs.ServerID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	now := time.Now()
	for _, id := range servers {
		m := f.excluded[id]
		if m == nil {
			m = map[dfs.ChunkID]exclusionState{}
			f.excluded[id] = m
		}
		e := exclusionState{since: now}
		if earlier, ok := m[chunk]; ok {
			e.since = earlier.since
		}
		m[chunk] = e
		addSorted(f.excludedFrom, chunk, id)
	}
}

// committed records that exclusions are in the metadata. From now on, a server that has had a gap
// in its serving lease discovers them by itself.
func (f *fleet) committed(chunk dfs.ChunkID, servers []dfs.ServerID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	now := time.Now()
	for _, id := range servers {
		if e, ok := f.excluded[id][chunk]; ok {
			e.committed = true
			f.excluded[id][chunk] = e
			f.pruneLocked(id, now)
		}
	}
}

// fenced ends an exclusion, because the replica was deleted or fenced, or is still in the
// configuration after all.
func (f *fleet) fenced(chunk dfs.ChunkID, id dfs.ServerID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	m := f.excluded[id]
	if _, ok := m[chunk]; !ok {
		return
	}
	delete(m, chunk)
	removeSorted(f.excludedFrom, chunk, id)
	if len(m) == 0 {
		delete(f.excluded, id)
		f.kickLocked(id)
	}
	f.announceLocked()
}

// exclusion is a replica that may still be served although it has left its chunk's configuration.
type exclusion struct {
	chunk  dfs.ChunkID
	server dfs.ServerID
	// unsure means that it is unknown whether the exclusion was committed.
	unsure bool
}

// exclusions returns at most limit unresolved exclusions.
func (f *fleet) exclusions(limit int) []exclusion {
	f.mu.Lock()
	defer f.mu.Unlock()
	var list []exclusion
	for id, chunks := range f.excluded {
		for c, e := range chunks {
			if len(list) == limit {
				return list
			}
			list = append(list, exclusion{c, id, !e.committed})
		}
	}
	return list
}

// awaitFence waits until no replica outside the chunk's configuration can be served. For every
// exclusion of the chunk, the server must have confirmed it, lost its serving lease or exited. With
// inherited it also waits out the previous leader's leases, because that leader may have made
// exclusions that this one does not know.
func (f *fleet) awaitFence(ctx context.Context, chunk dfs.ChunkID, inherited bool) error {
	for {
		f.mu.Lock()
		now, until := time.Now(), time.Time{}
		for _, id := range f.excludedFrom[chunk] {
			if at := f.state.ReadFenceAt(id, now); at.After(until) {
				until = at
			}
		}
		if inherited {
			if at := f.state.FormerFenceAt(); at.After(until) {
				until = at
			}
		}
		changed := f.changed
		f.mu.Unlock()
		wait := until.Sub(now)
		if wait <= 0 {
			return nil
		}
		if _, err := async.WaitFor(ctx, changed, wait); err != nil {
			return err
		}
	}
}

// AwaitFormerLeases waits until no chunkserver serves reads or accepts writes under a lease from
// the previous leader.
func (rs *Replicas) AwaitFormerLeases(ctx context.Context) error {
	return rs.fleet.awaitFence(ctx, 0, true) // chunk 0 does not exist, so this waits for no exclusion
}

// servingLeaseExpired reports whether a server has no serving lease. Such a server asks the leader
// before it uses a replica again.
func (f *fleet) servingLeaseExpired(id dfs.ServerID) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	now := time.Now()
	return !f.state.ReadFenceAt(id, now).After(now)
}
