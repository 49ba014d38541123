package fleet

import (
	"context"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
)

// Exclusions holds the replicas that have left their configurations and may still be served. They
// prevent this stale read:
//
//  1. A chunk is on A, B and C, and a client has cached that.
//  2. The leader commits a configuration without C. C does not know, and has a serving lease.
//  3. A gets the write lease, and acknowledges a write that only A and B have.
//  4. The client reads the old bytes from C.
//
// Step 3 waits in AwaitFence until C has fenced its replica or lost its serving lease. The fleet's
// lock guards the fields.
type Exclusions struct {
	fleet        *Fleet
	excluded     map[dfs.ServerID]map[dfs.ChunkID]exclusionState
	excludedFrom map[dfs.ChunkID][]dfs.ServerID // the keys of excluded, by chunk
	rounds       uint64                         // the number of calls of Add
}

// exclusionState is the state of one exclusion.
type exclusionState struct {
	since     time.Time
	round     uint64 // as in Exclusion
	committed bool   // false while the command is still being committed
}

// exclusionGrace is how long a server keeps getting serving leases while it has an unconfirmed
// exclusion.
const exclusionGrace = 500 * time.Millisecond

// withheldLocked reports whether the server must not get a serving lease. A server that sends
// heartbeats but does not answer the order to fence would otherwise extend its lease with each of
// them, and AwaitFence would never return.
func (ex *Exclusions) withheldLocked(id dfs.ServerID, now time.Time) bool {
	for _, e := range ex.excluded[id] {
		if now.Sub(e.since) >= exclusionGrace {
			return true
		}
	}
	return false
}

// pruneLocked drops the committed exclusions of a server whose serving lease has expired.
// Uncommitted ones must stay:
//
//  1. The server's lease expires while the command is in flight, and the exclusion is dropped.
//  2. The server gets a new lease, and looks up the configuration, which still lists it.
//  3. The command commits. AwaitFence finds no exclusion, and the server keeps serving.
func (ex *Exclusions) pruneLocked(id dfs.ServerID, now time.Time) {
	if len(ex.excluded[id]) == 0 || now.Before(ex.fleet.state.ReadFenceAt(id, now)) {
		return
	}
	for c, e := range ex.excluded[id] {
		if e.committed {
			delete(ex.excluded[id], c)
			removeSorted(ex.excludedFrom, c, id)
		}
	}
	if len(ex.excluded[id]) == 0 {
		delete(ex.excluded, id)
	}
	ex.fleet.changed.Notify()
}

// Add records that servers are leaving a chunk's configuration. If the chunk can be written
// afterwards, call it before the commit. Otherwise:
//
//  1. The command is applied, and the goroutine that proposed it has not run again yet.
//  2. The new primary asks for the lease. AwaitFence finds no exclusion.
//  3. The primary acknowledges a write, while the dropped server still serves the old bytes.
func (ex *Exclusions) Add(chunk dfs.ChunkID, servers []dfs.ServerID) (added []Exclusion) {
	ex.fleet.mu.Lock()
	defer ex.fleet.mu.Unlock()
	now := time.Now()
	ex.rounds++
	for _, id := range servers {
		m := ex.excluded[id]
		if m == nil {
			m = map[dfs.ChunkID]exclusionState{}
			ex.excluded[id] = m
		}
		e := exclusionState{since: now, round: ex.rounds}
		if earlier, ok := m[chunk]; ok {
			e.since = earlier.since
		}
		m[chunk] = e
		addSorted(ex.excludedFrom, chunk, id)
		added = append(added, Exclusion{Chunk: chunk, Server: id, Unsure: true, round: e.round})
	}
	return added
}

// Committed records that exclusions are in the metadata. From now on, a server that has had a gap
// in its serving lease discovers them by itself.
func (ex *Exclusions) Committed(list ...Exclusion) {
	ex.fleet.mu.Lock()
	defer ex.fleet.mu.Unlock()
	now := time.Now()
	for _, e := range list {
		if state := ex.excluded[e.Server][e.Chunk]; state.round == e.round {
			state.committed = true
			ex.excluded[e.Server][e.Chunk] = state
			ex.pruneLocked(e.Server, now)
		}
	}
}

// Fenced ends any exclusion of a server from a chunk, because its replica was deleted or fenced.
// The caller must know that none has been added since it ordered that.
func (ex *Exclusions) Fenced(chunk dfs.ChunkID, id dfs.ServerID) {
	ex.fleet.mu.Lock()
	defer ex.fleet.mu.Unlock()
	ex.endLocked(chunk, id)
}

// Resolved ends an exclusion, because the replica was fenced or is still in the configuration
// after all. A later exclusion of the same server stays. Otherwise:
//
//  1. An encode excludes the server of a replica, which also has a fragment. The answer to the
//     order to fence is delayed.
//  2. The server looks the chunk up and answers reads of it, until a decode excludes it again.
//  3. The answer arrives. The chunk is written, while the server still serves the old bytes.
func (ex *Exclusions) Resolved(e Exclusion) {
	ex.fleet.mu.Lock()
	defer ex.fleet.mu.Unlock()
	if ex.excluded[e.Server][e.Chunk].round == e.round {
		ex.endLocked(e.Chunk, e.Server)
	}
}

func (ex *Exclusions) endLocked(chunk dfs.ChunkID, id dfs.ServerID) {
	m := ex.excluded[id]
	if _, ok := m[chunk]; !ok {
		return
	}
	delete(m, chunk)
	removeSorted(ex.excludedFrom, chunk, id)
	if len(m) == 0 {
		delete(ex.excluded, id)
		ex.fleet.kickLocked(id)
	}
	ex.fleet.changed.Notify()
}

// Exclusion is a replica that may still be served although it has left its chunk's configuration.
type Exclusion struct {
	Chunk  dfs.ChunkID
	Server dfs.ServerID
	// Unsure means that it is unknown whether the exclusion was committed.
	Unsure bool

	round uint64 // tells apart the exclusions of one server from one chunk; never 0
}

// Pending returns at most limit unresolved exclusions.
func (ex *Exclusions) Pending(limit int) []Exclusion {
	ex.fleet.mu.Lock()
	defer ex.fleet.mu.Unlock()
	var list []Exclusion
	for id, chunks := range ex.excluded {
		for c, e := range chunks {
			if len(list) == limit {
				return list
			}
			list = append(list, Exclusion{c, id, !e.committed, e.round})
		}
	}
	return list
}

// AwaitFence waits until no replica outside the chunk's configuration can be served. For every
// exclusion of the chunk, the server must have confirmed it, lost its serving lease or exited.
//
// With inherited it also waits out the previous leader's leases. That leader may have committed a
// configuration and failed before the dropped server was fenced, and its exclusion is lost.
func (ex *Exclusions) AwaitFence(ctx context.Context, chunk dfs.ChunkID, inherited bool) error {
	for {
		ex.fleet.mu.Lock()
		now, until := time.Now(), time.Time{}
		for _, id := range ex.excludedFrom[chunk] {
			if at := ex.fleet.state.ReadFenceAt(id, now); at.After(until) {
				until = at
			}
		}
		if inherited {
			if at := ex.fleet.state.FormerFenceAt(); at.After(until) {
				until = at
			}
		}
		changed := ex.fleet.changed.Next()
		ex.fleet.mu.Unlock()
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
func (f *Fleet) AwaitFormerLeases(ctx context.Context) error {
	return f.Exclusions.AwaitFence(ctx, 0, true) // chunk 0 does not exist, so this waits for no exclusion
}

// ServingLeaseExpired reports whether a server has no serving lease. Such a server asks the leader
// before it uses a replica again.
func (f *Fleet) ServingLeaseExpired(id dfs.ServerID) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	now := time.Now()
	return !f.state.ReadFenceAt(id, now).After(now)
}
