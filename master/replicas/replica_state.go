package replicas

import (
	"math/bits"
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/planted"
	"dfs/master/chunks"
	"dfs/master/cluster"
)

// defect is what is known against a replica that its chunk's record lists, as a set. A replica
// without a doubt has everything that was acknowledged; of two the one with the lesser worst doubt
// has more.
type defect uint8

const (
	defectUnsynced defect = 1 << iota // its machine lost power while the chunk had unsynced data: it may lack the end
	defectCorrupt                     // some of its bytes cannot be read
	defectReadOnly                    // its disk takes no writes any more
	defectStale                       // it is not known of which day it is: its disk has missed something, or never had it
	defectMissing                     // it is not there
)

// worst returns the greatest doubt of a set, alone.
func (d defect) worst() defect { return 1 << bits.Len8(uint8(d)) >> 1 }

// serverDefects are those about the replicas of one server, and how many are short and old.
type serverDefects struct {
	byChunk         map[dfs.ChunkID]defect // never 0
	unsynced, stale int
}

// set replaces what is known against a replica.
func (d *serverDefects) set(id dfs.ChunkID, now defect) {
	before := d.byChunk[id]
	d.unsynced += btoi(now&defectUnsynced != 0) - btoi(before&defectUnsynced != 0)
	d.stale += btoi(now&defectStale != 0) - btoi(before&defectStale != 0)
	if now == 0 {
		delete(d.byChunk, id)
	} else {
		d.byChunk[id] = now
	}
}

// defectsOfLocked returns what is known against a server's replica.
func (r *repairs) defectsOfLocked(id dfs.ChunkID, server dfs.ServerID) defect {
	if d := r.defects[server]; d != nil {
		return d.byChunk[id]
	}
	return 0
}

// defectsOf is doubtLocked for others.
func (r *repairs) defectsOf(id dfs.ChunkID, server dfs.ServerID) defect {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.defectsOfLocked(id, server)
}

// updateDefects adds to what is known against a replica, and takes away. It reports whether that is news.
func (r *repairs) updateDefects(id dfs.ChunkID, server dfs.ServerID, add, remove defect) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.updateDefectsLocked(id, server, add, remove)
}

func (r *repairs) updateDefectsLocked(id dfs.ChunkID, server dfs.ServerID, add, remove defect) bool {
	before := r.defectsOfLocked(id, server)
	now := before&^remove | add
	if now == before {
		return false
	}
	d := r.defects[server]
	if d == nil {
		d = &serverDefects{byChunk: map[dfs.ChunkID]defect{}}
		r.defects[server] = d
	}
	d.set(id, now)
	r.changes++
	return true
}

// reported replaces what earlier reports of a server have said of its replicas. Its doubts, and
// whether it has reported, change together under mu; whoever trusts a replica reads both under mu.
func (r *repairs) reported(by process, found map[dfs.ChunkID]defect) {
	r.mu.Lock()
	defer r.mu.Unlock()
	server := by.server
	r.rs.fleet.reported(server, by.incarnation)
	if d := r.defects[server]; d != nil {
		for id, before := range d.byChunk {
			r.updateDefectsLocked(id, server, 0, before&(defectReadOnly|defectStale|defectMissing)&^found[id])
		}
	}
	for id, now := range found {
		r.updateDefectsLocked(id, server, now, 0)
	}
}

// recoveredLocked reports whether no replica on a server may be of another day, and whether none may be
// short.
func (r *repairs) recoveredLocked(server dfs.ServerID) (noneStale, noneUnsynced bool) {
	d := r.defects[server]
	return d == nil || d.stale == 0, d == nil || d.unsynced == 0
}

// stateOf returns the worst that is known against a server's replica, 0 for one that is whole. One
// that has joined, and was not brought into step yet, is as good as an old one.
func (rs *Replicas) stateOf(id dfs.ChunkID, server dfs.ServerID, r *chunks.Record) defect {
	rs.repairs.mu.Lock()
	defer rs.repairs.mu.Unlock()
	return rs.stateOfLocked(id, server, r)
}

// stateOfLocked is worth with repairs.mu held.
func (rs *Replicas) stateOfLocked(id dfs.ChunkID, server dfs.ServerID, r *chunks.Record) defect {
	if planted.Bug("a replica counts because it is listed") {
		return 0
	}
	d := rs.repairs.defectsOfLocked(id, server)
	if !upToDate(server, r) {
		d |= defectStale
	}
	if rs.fleet.mayLackUnsynced(server, r) {
		d |= defectUnsynced
	}
	return d.worst()
}

// wholeReplicas counts those that are there and have everything, as far as is known.
func (rs *Replicas) wholeReplicas(id dfs.ChunkID, r *chunks.Record) (n int) {
	for _, s := range r.Replicas {
		n += btoi(rs.fleet.alive(s) && rs.stateOf(id, s, r) == 0)
	}
	return n
}

// unsyncedTimeout is for how long a chunk waits for servers that may have what was acknowledged and
// not synced, when all that is there has lost power.
const unsyncedTimeout = 15 * time.Minute

// mayReduceTo reports whether a configuration of those who are left may take the place of r: the
// best of them is worth at least as much as the best that may come back. Nothing takes the place of
// what may be newer: then it is for an administrator to decide (Revert).
func (rs *Replicas) mayReduceTo(id dfs.ChunkID, r *chunks.Record, left []dfs.ServerID) bool {
	rs.repairs.mu.Lock()
	defer rs.repairs.mu.Unlock()
	states := make([]defect, len(r.Replicas))
	counts := make([]bool, len(r.Replicas)) // among those who are left
	best, unsyncedCount := defectMissing, 0
	for i, s := range r.Replicas {
		states[i] = rs.stateOfLocked(id, s, r)
		unsyncedCount += btoi(states[i] == defectUnsynced)
		server, _ := rs.fleet.lookup(s)
		if counts[i] = slices.Contains(left, s) && server.Reported && aliveNow(server, time.Now()); counts[i] {
			best = min(best, states[i])
		}
	}
	if best >= defectStale {
		return false
	}
	for i, s := range r.Replicas {
		server, _ := rs.fleet.lookup(s)
		// A failed disk may hold the only readable copy when the others are damaged or on failed
		// disks too. Repair copies it, or finds it damaged.
		if best >= defectCorrupt && states[i] == defectReadOnly && !counts[i] && rs.repairs.defectsOfLocked(id, s)&defectCorrupt == 0 && server.State != cluster.Dead {
			return false
		}
		if counts[i] || states[i] >= best {
			continue
		}
		switch dead := server.State == cluster.Dead; {
		case best == defectUnsynced && unsyncedCount > 1: // what was not synced is not promised any more
		case best == defectUnsynced && dead && time.Since(server.HeardAt) > unsyncedTimeout:
		case best > defectUnsynced && dead:
		default:
			return false
		}
	}
	return true
}

// process is one life of a chunkserver.
type process struct {
	server      dfs.ServerID
	incarnation uint64
}

// suspects returns who has a replica of a chunk that is to be compared with the others.
func (rs *Replicas) suspects(id dfs.ChunkID, r *chunks.Record) (list []process) {
	for _, s := range r.Replicas {
		if rs.repairs.defectsOf(id, s)&(defectUnsynced|defectStale|defectMissing) != 0 {
			server, _ := rs.fleet.lookup(s)
			list = append(list, process{s, server.Incarnation})
		}
	}
	return list
}

// clearCompared ends the doubt about replicas that have been brought into step, unless their servers were
// started anew meanwhile.
func (rs *Replicas) clearCompared(id dfs.ChunkID, compared []process) {
	for _, p := range compared {
		if server, _ := rs.fleet.lookup(p.server); server.Incarnation == p.incarnation {
			rs.repairs.updateDefects(id, p.server, 0, defectUnsynced|defectStale|defectMissing)
		}
	}
}
