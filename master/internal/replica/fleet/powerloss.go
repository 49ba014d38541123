package fleet

import (
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/master/chunks"
)

// A machine may have lost power before this term. Only chunkservers that have been running since
// then can report which chunks had unsynced data. If a chunk has no such witness, its replica on
// that machine may lack the last writes. While witnesses may still register, MayLackUnsynced works
// this out on every call. After that the leader records repairer.DefectUnsynced, which an
// activation clears.

// arrival is how a server from the metadata registered in this term.
type arrival uint8

const (
	restarted      arrival = iota // as a new process, or not at all; it is no witness
	running                       // as a process that already had a master; it is a witness once it has reported
	afterPowerLoss                // after a power loss from which no master has seen it recover
)

// marking is the progress of recording the defects of one server that lost power.
type marking uint8

const (
	marked marking = iota
	unmarked
	beingMarked
)

// arrivedLocked records how a server has registered. HadMaster makes a witness only of a server
// that was one at each earlier registration in this term. Otherwise:
//
//  1. A server restarts, and forgets which chunks had unsynced data.
//  2. It registers with this leader, and its stream breaks before it has reported those chunks.
//  3. It registers again, now as a process that had a master, and its empty list counts as proof
//     that nothing was unsynced.
func (in *Inherited) arrivedLocked(id dfs.ServerID, reg *Registration) {
	if _, unreported := in.unreported[id]; !unreported {
		return
	}
	switch before, again := in.arrivals[id]; {
	case reg.Rebooted:
		in.arrivals[id], in.marks[id] = afterPowerLoss, unmarked
	case reg.HadMaster && (!again || before == running): // otherwise the master that it had was this leader
		in.arrivals[id] = running
	default:
		in.arrivals[id] = restarted
	}
}

// Rebooted returns those of a chunk's servers that lost power and may still lack writes. It returns
// none for a chunk with a single replica.
func (f *Fleet) Rebooted(servers []dfs.ServerID) (list []dfs.ServerID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, id := range servers {
		if reg := f.registrations[id]; reg != nil && reg.Rebooted && len(servers) > 1 {
			list = append(list, id)
		}
	}
	return list
}

// MayLackUnsynced reports whether a server's replica may lack unsynced writes although
// repairer.DefectUnsynced is not recorded yet. That is so if the server lost power before this
// term, and no witness with an up-to-date replica has reported. It is false if the chunk has no
// other replica, or another of its machines also lost power, because only synced data is guaranteed
// then. A fragment is never unsynced.
func (in *Inherited) MayLackUnsynced(server dfs.ServerID, r *chunks.Record) bool {
	in.fleet.mu.Lock()
	defer in.fleet.mu.Unlock()
	if in.marks[server] == marked || len(r.Replicas) == 1 || !r.Replicated() {
		return false
	}
	return !slices.ContainsFunc(r.Replicas, func(s dfs.ServerID) bool {
		return s != server && (in.arrivals[s] == afterPowerLoss || in.isWitnessLocked(s, r))
	})
}

// CrashedUnwitnessed reports whether a server's process may have crashed before this term with
// unsynced data of a chunk, which no member has reported. MayLackUnsynced covers a power failure.
func (in *Inherited) CrashedUnwitnessed(server dfs.ServerID, r *chunks.Record) bool {
	in.fleet.mu.Lock()
	defer in.fleet.mu.Unlock()
	return in.arrivals[server] != afterPowerLoss &&
		!slices.ContainsFunc(r.Replicas, func(s dfs.ServerID) bool { return in.isWitnessLocked(s, r) })
}

func (in *Inherited) isWitnessLocked(server dfs.ServerID, r *chunks.Record) bool {
	_, unreported := in.unreported[server]
	return in.arrivals[server] == running && !unreported && !slices.Contains(r.Joining, server)
}

// BeginMarking returns the servers whose replicas the caller should now mark as unsynced, where
// MayLackUnsynced holds. It then calls EndMarking.
func (in *Inherited) BeginMarking() (servers []dfs.ServerID) {
	in.fleet.mu.Lock()
	defer in.fleet.mu.Unlock()
	if in.awaitsUnsyncedLocked(time.Now()) {
		return nil
	}
	for id, m := range in.marks {
		if m != marked && in.fleet.registrations[id] != nil {
			in.marks[id] = beingMarked
			servers = append(servers, id)
		}
	}
	return servers
}

// EndMarking records that the servers' defects are complete, unless they were discarded in the
// meantime. Otherwise:
//
//  1. The caller marks some of a server's replicas as unsynced.
//  2. The server is declared dead, which discards its defects (Fleet.InvalidateReport).
//  3. The caller finishes, and MayLackUnsynced becomes false. When the server returns, the replicas
//     of step 1 count as whole.
func (in *Inherited) EndMarking(servers []dfs.ServerID) {
	in.fleet.mu.Lock()
	defer in.fleet.mu.Unlock()
	for _, id := range servers {
		if in.marks[id] == beingMarked {
			in.marks[id] = marked
		}
	}
}

// Recovery reports whether a server has sent its chunk report, and whether it is still recovering
// from a power loss. The recovery ends once its replicas have been marked, no more witnesses are
// expected, and none of the replicas is unsynced any more.
func (in *Inherited) Recovery(id dfs.ServerID, reg *Registration, noneUnsynced bool) (reported, rebooted bool) {
	in.fleet.mu.Lock()
	defer in.fleet.mu.Unlock()
	now := time.Now()
	server, _ := in.fleet.state.Lookup(id, now)
	if reg.Rebooted && noneUnsynced && in.marks[id] == marked && !in.awaitsUnsyncedLocked(now) {
		reg.Rebooted = false
		delete(in.marks, id)
	}
	return server.Reported, reg.Rebooted
}

// RegisteredBefore reports whether a server's process has been registered since before an index.
func (f *Fleet) RegisteredBefore(id dfs.ServerID, index dfs.Index) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	reg := f.registrations[id]
	return reg != nil && reg.Since < index
}
