package repairer

import (
	"math/bits"
	"slices"
	"sync"
	"time"

	"dfs/internal/dfs"
	"dfs/master/chunks"
	"dfs/master/internal/replica/cluster"
	"dfs/master/internal/replica/fleet"
	"dfs/master/internal/replica/records"
	"dfs/master/internal/replica/repairplan"
	"dfs/master/internal/replica/replicaenv"
)

// Defect is the set of known defects of a replica that its chunk's record lists. A replica without
// defects is whole: it has every acknowledged write. Of two replicas, the one whose worst defect is
// smaller is the better one (docs/design/repair.md).
type Defect uint8

const (
	DefectUnsynced Defect = 1 << iota // its machine lost power while the chunk had unsynced data, so it may lack the last writes
	DefectCorrupt                     // some of its bytes fail their checksum or cannot be read
	DefectReadOnly                    // its disk has failed and accepts no writes
	DefectStale                       // it may lack acknowledged writes: its disk missed some, or never had the replica
	DefectMissing                     // the server does not have it
)

// worst returns the greatest defect in the set, or 0.
func (d Defect) worst() Defect { return 1 << bits.Len8(uint8(d)) >> 1 }

// serverDefects holds the defects of one server's replicas, and counts the unsynced and stale ones.
type serverDefects struct {
	byChunk         map[dfs.ChunkID]Defect // never 0
	unsynced, stale int
}

// set replaces the defects of a replica.
func (d *serverDefects) set(id dfs.ChunkID, now Defect) {
	before := d.byChunk[id]
	d.unsynced += btoi(now&DefectUnsynced != 0) - btoi(before&DefectUnsynced != 0)
	d.stale += btoi(now&DefectStale != 0) - btoi(before&DefectStale != 0)
	if now == 0 {
		delete(d.byChunk, id)
	} else {
		d.byChunk[id] = now
	}
}

// Defects holds the known defects of replicas, and decides from them which replicas a chunk can do
// without. It shares the lock of the planner, which must see a chunk's defects and strays at one
// moment.
type Defects struct {
	*replicaenv.Env
	mu       *sync.Mutex                     // Repairer.mu
	changes  *uint64                         // Repairer.changes
	byServer map[dfs.ServerID]*serverDefects // guarded by mu
}

// ofLocked is Of with mu held.
func (ds *Defects) ofLocked(id dfs.ChunkID, server dfs.ServerID) Defect {
	if d := ds.byServer[server]; d != nil {
		return d.byChunk[id]
	}
	return 0
}

// anyOnLocked reports whether any replica of a server has a recorded defect.
func (ds *Defects) anyOnLocked(server dfs.ServerID) bool {
	d := ds.byServer[server]
	return d != nil && len(d.byChunk) > 0
}

// Of returns the recorded defects of a server's replica.
func (ds *Defects) Of(id dfs.ChunkID, server dfs.ServerID) Defect {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	return ds.ofLocked(id, server)
}

// isCorrupt reports whether some of a replica's bytes may be permanently lost: it is corrupt,
// read-only or missing.
func (ds *Defects) isCorrupt(id dfs.ChunkID, server dfs.ServerID) bool {
	return ds.Of(id, server)&(DefectCorrupt|DefectReadOnly|DefectMissing) != 0
}

// Update adds and removes defects of a replica, and reports whether anything changed.
func (ds *Defects) Update(id dfs.ChunkID, server dfs.ServerID, add, remove Defect) bool {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	return ds.updateLocked(id, server, add, remove)
}

func (ds *Defects) updateLocked(id dfs.ChunkID, server dfs.ServerID, add, remove Defect) bool {
	before := ds.ofLocked(id, server)
	now := before&^remove | add
	if now == before {
		return false
	}
	d := ds.byServer[server]
	if d == nil {
		d = &serverDefects{byChunk: map[dfs.ChunkID]Defect{}}
		ds.byServer[server] = d
	}
	d.set(id, now)
	*ds.changes++
	return true
}

// Reported replaces the defects from a server's earlier reports with those just found. The defects
// and the server's Reported flag change together under mu, and code that trusts a replica must read
// both under mu. Otherwise:
//
//  1. MayReduceTo finds no defect of a replica, because its server has not reported yet.
//  2. The report ends, and records that the replica is missing.
//  3. MayReduceTo finds that the server has reported, and lets the last whole replica go.
func (ds *Defects) Reported(by fleet.Process, found map[dfs.ChunkID]Defect) {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	server := by.Server
	ds.Fleet.Reported(server, by.Incarnation)
	if d := ds.byServer[server]; d != nil {
		for id, before := range d.byChunk {
			ds.updateLocked(id, server, 0, before&(DefectReadOnly|DefectStale|DefectMissing)&^found[id])
		}
	}
	for id, now := range found {
		ds.updateLocked(id, server, now, 0)
	}
}

// recoveredLocked reports whether none of a server's replicas is stale, and whether none is
// unsynced.
func (ds *Defects) recoveredLocked(server dfs.ServerID) (noneStale, noneUnsynced bool) {
	d := ds.byServer[server]
	return d == nil || d.stale == 0, d == nil || d.unsynced == 0
}

// StateOf returns the state of a server's replica: its worst defect, or 0 if it is whole. A replica
// that has joined but has not been activated yet counts as stale.
func (ds *Defects) StateOf(id dfs.ChunkID, server dfs.ServerID, r *chunks.Record) Defect {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	return ds.stateOfLocked(id, server, r)
}

// stateOfLocked is StateOf with Repairer.mu held.
func (ds *Defects) stateOfLocked(id dfs.ChunkID, server dfs.ServerID, r *chunks.Record) Defect {
	d := ds.ofLocked(id, server)
	if !records.UpToDate(server, r) {
		d |= DefectStale
	}
	if ds.Fleet.Inherited.MayLackUnsynced(server, r) {
		d |= DefectUnsynced
	}
	return d.worst()
}

// wholeReplicas counts the whole replicas on servers that are alive and have reported.
func (ds *Defects) wholeReplicas(id dfs.ChunkID, r *chunks.Record) (n int) {
	ds.mu.Lock() // see Reported
	defer ds.mu.Unlock()
	for _, s := range r.Replicas {
		server, _ := ds.Fleet.Lookup(s)
		n += btoi(server.Reported && ds.Fleet.Alive(s) && ds.stateOfLocked(id, s, r) == 0)
	}
	return n
}

// healthLocked maps a replica's defects and its server's state to the planner's Health.
func (ds *Defects) healthLocked(id dfs.ChunkID, server dfs.ServerID, states map[dfs.ServerID]cluster.Server) repairplan.Health {
	s, ok := states[server]
	switch {
	case !ok || s.State == cluster.Dead:
		return repairplan.Dead
	case s.State != cluster.Live || !s.Reported:
		return repairplan.Away
	}
	switch d := ds.ofLocked(id, server); d.worst() {
	case DefectMissing:
		return repairplan.Dead
	case DefectStale, DefectUnsynced: // until an activation has compared it
		return repairplan.Away
	case DefectReadOnly, DefectCorrupt:
		if d&DefectCorrupt != 0 {
			return repairplan.Corrupt
		}
		return repairplan.Failed
	}
	if s.Draining {
		return repairplan.Draining
	}
	return repairplan.Good
}

// membersLocked returns the health of each member of a configuration.
func (ds *Defects) membersLocked(id dfs.ChunkID, rec *chunks.Record, states fleet.States) []repairplan.Replica {
	members := make([]repairplan.Replica, len(rec.Replicas))
	for i, s := range rec.Replicas {
		members[i] = repairplan.Replica{Server: s, Health: ds.healthLocked(id, s, states)}
		if members[i].Health == repairplan.Failed && !records.UpToDate(s, rec) {
			members[i].Health = repairplan.Away // it may lack the last writes, so it cannot be a source
		}
	}
	usable := func(m repairplan.Replica) bool { return m.Health == repairplan.Good || m.Health == repairplan.Draining }
	if !slices.ContainsFunc(members, func(m repairplan.Replica) bool { return usable(m) && records.UpToDate(m.Server, rec) }) {
		for i, m := range members { // joining replicas must first be compared with an up-to-date one
			if usable(m) {
				members[i].Health = repairplan.Away
			}
		}
	}
	return members
}

// Count returns the number of good and of corrupt members of a chunk's configuration, as the
// planner counts them.
func (ds *Defects) Count(id dfs.ChunkID, r *chunks.Record, states map[dfs.ServerID]cluster.Server) (good, corrupt int) {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	for _, m := range ds.membersLocked(id, r, states) {
		good += btoi(m.Health == repairplan.Good || m.Health == repairplan.Draining)
		corrupt += btoi(m.Health == repairplan.Corrupt)
	}
	return good, corrupt
}

// HasUsableSecondary reports whether a member other than the primary is alive and up to date, and
// has at most lost unsynced writes.
func (ds *Defects) HasUsableSecondary(id dfs.ChunkID, r *chunks.Record) bool {
	return slices.ContainsFunc(r.Replicas[1:], func(s dfs.ServerID) bool {
		return ds.Fleet.Alive(s) && records.UpToDate(s, r) && ds.Of(id, s)&^DefectUnsynced == 0
	})
}

// onFailedDisks reports whether every replica that has all acknowledged writes is on a failed disk,
// apart from those on dead servers. There must be at least one.
func (ds *Defects) onFailedDisks(id dfs.ChunkID, r *chunks.Record) bool {
	some := false
	for _, s := range r.Replicas {
		switch {
		case !records.UpToDate(s, r) || ds.Fleet.Dead(s):
		case ds.StateOf(id, s, r) == DefectReadOnly:
			some = true
		default:
			return false
		}
	}
	return some
}

// unsyncedTimeout is how long a chunk waits for servers that may have acknowledged but unsynced
// writes, when all its available replicas have lost power.
const unsyncedTimeout = 15 * time.Minute

// MayReduceTo reports whether a configuration of the servers in left may replace that of r. The
// best remaining replica must be at least as good as the best one that may return. A replica that
// may be newer is never replaced automatically; an administrator must decide that (Revert).
func (ds *Defects) MayReduceTo(id dfs.ChunkID, r *chunks.Record, left []dfs.ServerID) bool {
	return ds.mayReduceGiven(id, r, left, nil)
}

// mayReduceGiven is MayReduceTo with the answers of servers that have sent no chunk report.
func (ds *Defects) mayReduceGiven(id dfs.ChunkID, r *chunks.Record, left []dfs.ServerID, answers map[dfs.ServerID]answer) bool {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	states := make([]Defect, len(r.Replicas))
	counts := make([]bool, len(r.Replicas)) // the replica remains, and its server is available
	best, unsyncedCount := DefectMissing, 0
	for i, s := range r.Replicas {
		states[i] = ds.stateOfLocked(id, s, r)
		server, _ := ds.Fleet.Lookup(s)
		known := server.Reported
		if a, ok := answers[s]; ok && !known && a.incarnation == server.Incarnation {
			known, states[i] = true, max(states[i], a.defects.worst())
		}
		unsyncedCount += btoi(states[i] == DefectUnsynced)
		if counts[i] = slices.Contains(left, s) && known && fleet.AliveNow(server, time.Now()); counts[i] {
			best = min(best, states[i])
		}
	}
	if best >= DefectStale {
		return false
	}
	hasNewCopy := slices.ContainsFunc(left, func(s dfs.ServerID) bool { return !slices.Contains(r.Replicas, s) })
	for i, s := range r.Replicas {
		server, _ := ds.Fleet.Lookup(s)
		// A failed disk may hold the only readable copy when the others are corrupt or on failed
		// disks too. Repair copies it, or finds it corrupt.
		if best >= DefectCorrupt && states[i] == DefectReadOnly && !counts[i] &&
			ds.ofLocked(id, s)&DefectCorrupt == 0 && server.State != cluster.Dead {
			return false
		}
		if counts[i] || states[i] >= best {
			continue
		}
		switch dead := server.State == cluster.Dead; {
		case best == DefectUnsynced && unsyncedCount > 1: // several machines lost power, so unsynced data is no longer guaranteed
		case best == DefectUnsynced && dead && time.Since(server.HeardAt) > unsyncedTimeout:
		case best > DefectUnsynced && dead:
		case states[i] == DefectCorrupt && hasNewCopy: // the copy shows that the read-only replica is intact
		default:
			return false
		}
	}
	return true
}

// Suspects returns the processes whose replica of a chunk must be compared with the others.
func (ds *Defects) Suspects(id dfs.ChunkID, r *chunks.Record) (list []fleet.Process) {
	for _, s := range r.Replicas {
		if ds.Of(id, s)&(DefectUnsynced|DefectStale|DefectMissing) != 0 {
			server, _ := ds.Fleet.Lookup(s)
			list = append(list, fleet.Process{Server: s, Incarnation: server.Incarnation})
		}
	}
	return list
}

// ClearCompared clears the defects that an activation has resolved, unless the replica's server has
// restarted in the meantime. Otherwise:
//
//  1. An activation compares a replica, and its reply is delayed.
//  2. The replica's machine loses power, and its server registers again. The replica is unsynced.
//  3. The reply arrives, and clears a defect that the activation has not seen.
func (ds *Defects) ClearCompared(id dfs.ChunkID, compared []fleet.Process) {
	for _, p := range compared {
		if server, _ := ds.Fleet.Lookup(p.Server); server.Incarnation == p.Incarnation {
			ds.Update(id, p.Server, 0, DefectUnsynced|DefectStale|DefectMissing)
		}
	}
}

// Dropped handles replicas that have left a chunk's configuration. A read-only one cannot be
// deleted, so its other defects would keep the server's other disks suspect forever.
func (ds *Defects) Dropped(id dfs.ChunkID, servers []dfs.ServerID) {
	for _, s := range servers {
		if ds.Of(id, s)&DefectReadOnly != 0 {
			ds.Update(id, s, 0, DefectUnsynced|DefectStale)
		}
	}
}

func btoi(b bool) int {
	if b {
		return 1
	}
	return 0
}
