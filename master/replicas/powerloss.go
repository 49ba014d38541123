package replicas

import (
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/master/chunks"
)

// A machine may have lost power before this term. Only chunkservers that have been running since
// then can report which chunks had unsynced data. If a chunk has no such witness, its replica on
// that machine may lack the last writes. While witnesses may still register, stateOf works this out
// on every call. After that the leader records defectUnsynced, which an activation clears.

// arrival is how a server from the metadata registered in this term.
type arrival uint8

const (
	restarted      arrival = iota // as a new process, or not at all; it is no witness
	running                       // as a process that already had a master; it is a witness once it has reported
	afterPowerLoss                // after a power loss from which no master has seen it recover
)

// marking is the progress of markPowerLoss for one server.
type marking uint8

const (
	marked marking = iota
	unmarked
	beingMarked
)

// arrivedLocked records how a server has registered.
func (f *fleet) arrivedLocked(id dfs.ServerID, s *registration) {
	if _, unreported := f.inherited.unreported[id]; !unreported {
		return
	}
	switch before, again := f.inherited.arrivals[id]; {
	case s.rebooted:
		f.inherited.arrivals[id], f.inherited.marks[id] = afterPowerLoss, unmarked
	case s.hadMaster && (!again || before == running): // otherwise the master that it had was this leader
		f.inherited.arrivals[id] = running
	default:
		f.inherited.arrivals[id] = restarted
	}
}

// rebooted returns those of a chunk's servers that lost power and may still lack writes. It returns
// none for a chunk with a single replica.
func (f *fleet) rebooted(servers []dfs.ServerID) (list []dfs.ServerID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, id := range servers {
		if s := f.registrations[id]; s != nil && s.rebooted && len(servers) > 1 {
			list = append(list, id)
		}
	}
	return list
}

// mayLackUnsynced reports whether a server's replica may lack unsynced writes although
// defectUnsynced is not recorded yet. That is so if the server lost power before this term, and no
// witness with an up-to-date replica has reported. It is false if the chunk has no other replica,
// or another of its machines also lost power, because only synced data is guaranteed then.
func (f *fleet) mayLackUnsynced(server dfs.ServerID, r *chunks.Record) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.inherited.marks[server] == marked || len(r.Replicas) == 1 {
		return false
	}
	return !slices.ContainsFunc(r.Replicas, func(s dfs.ServerID) bool {
		_, unreported := f.inherited.unreported[s]
		arrived := f.inherited.arrivals[s]
		return s != server && (arrived == afterPowerLoss || arrived == running && !unreported && upToDate(s, r))
	})
}

// beginMarking returns the servers that markPowerLoss should handle now.
func (f *fleet) beginMarking() (servers []dfs.ServerID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.awaitsUnsyncedLocked(time.Now()) {
		return nil
	}
	for id, m := range f.inherited.marks {
		if m != marked && f.registrations[id] != nil {
			f.inherited.marks[id] = beingMarked
			servers = append(servers, id)
		}
	}
	return servers
}

// endMarking records that the servers' defects are complete, unless they were discarded in the
// meantime.
func (f *fleet) endMarking(servers []dfs.ServerID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, id := range servers {
		if f.inherited.marks[id] == beingMarked {
			f.inherited.marks[id] = marked
		}
	}
}
