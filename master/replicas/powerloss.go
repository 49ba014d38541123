package replicas

import (
	"context"
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/master/chunks"
	"dfs/master/fsm"
)

// A machine may have lost power before the reign. Which chunks had unsynced data then, only those
// chunkservers can tell that have been running since. Where a chunk has no such witness, the
// replica on that machine may be short. While witnesses may still come, worth finds that out each
// time; then it is noted as a doubt, which ends when the replicas were compared.

// arrival is how a server of before came to this reign.
type arrival uint8

const (
	restarted      arrival = iota // as a new process, or not at all: it tells nothing
	running                       // as a process that had a master before: a witness, once it has told
	afterPowerLoss                // after a loss of power that no master has seen made up for
)

// marking is how far the doubts about a powerless server have been noted.
type marking uint8

const (
	marked marking = iota
	unmarked
	beingMarked
)

// arrivedLocked notes how a server has registered.
func (f *fleet) arrivedLocked(id dfs.ServerID, s *registration) {
	if _, unreported := f.inherited.unreported[id]; !unreported {
		return
	}
	switch before, again := f.inherited.arrivals[id]; {
	case s.rebooted:
		f.inherited.arrivals[id], f.inherited.marks[id] = afterPowerLoss, unmarked
	case s.hadMaster && (!again || before == running): // else that master was this one
		f.inherited.arrivals[id] = running
	default:
		f.inherited.arrivals[id] = restarted
	}
}

// mayLackUnsynced reports whether a server's replica may be short although no doubt says so yet. Where
// another of the chunk's machines has lost power, too, only synced data is promised.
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

// markPowerLoss notes a doubt about each replica that is untold, once no more witnesses are expected.
func (rs *Replicas) markPowerLoss(ctx context.Context) error {
	servers := rs.fleet.beginMarking()
	if len(servers) == 0 {
		return nil
	}
	err := rs.walk(ctx, func(_ *fsm.View, id dfs.ChunkID, r *chunks.Record, _ serverStates) {
		for _, s := range r.Replicas {
			if slices.Contains(servers, s) && rs.fleet.mayLackUnsynced(s, r) {
				rs.repairs.updateDefects(id, s, defectUnsynced, 0)
			}
		}
	}, func() {})
	if err == nil {
		rs.fleet.endMarking(servers)
	}
	return err
}

// beginMarking returns the servers that markUntold is to see to now.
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

// endMarking notes that the doubts about servers are complete, unless they were forgotten since.
func (f *fleet) endMarking(servers []dfs.ServerID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, id := range servers {
		if f.inherited.marks[id] == beingMarked {
			f.inherited.marks[id] = marked
		}
	}
}
