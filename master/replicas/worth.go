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

// doubt is what is known against a replica that its chunk's record lists, as a set. A replica
// without a doubt has everything that was acknowledged; of two the one with the lesser worst doubt
// has more.
type doubt uint8

const (
	short   doubt = 1 << iota // its machine lost power while the chunk had unsynced data: it may lack the end
	damaged                   // some of its bytes cannot be read
	stuck                     // its disk takes no writes any more
	old                       // it is not known of which day it is: its disk has missed something, or never had it
	lost                      // it is not there
)

// worst returns the greatest doubt of a set, alone.
func (d doubt) worst() doubt { return 1 << bits.Len8(uint8(d)) >> 1 }

// doubts are those about the replicas of one server, and how many are short and old.
type doubts struct {
	about      map[dfs.ChunkID]doubt // never 0
	short, old int
}

// set replaces what is known against a replica.
func (d *doubts) set(id dfs.ChunkID, now doubt) {
	before := d.about[id]
	d.short += btoi(now&short != 0) - btoi(before&short != 0)
	d.old += btoi(now&old != 0) - btoi(before&old != 0)
	if now == 0 {
		delete(d.about, id)
	} else {
		d.about[id] = now
	}
}

// doubtLocked returns what is known against a server's replica.
func (r *repairs) doubtLocked(id dfs.ChunkID, server dfs.ServerID) doubt {
	if d := r.doubts[server]; d != nil {
		return d.about[id]
	}
	return 0
}

// doubt is doubtLocked for others.
func (r *repairs) doubt(id dfs.ChunkID, server dfs.ServerID) doubt {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.doubtLocked(id, server)
}

// note adds to what is known against a replica, and takes away. It reports whether that is news.
func (r *repairs) note(id dfs.ChunkID, server dfs.ServerID, add, remove doubt) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.noteLocked(id, server, add, remove)
}

func (r *repairs) noteLocked(id dfs.ChunkID, server dfs.ServerID, add, remove doubt) bool {
	before := r.doubtLocked(id, server)
	now := before&^remove | add
	if now == before {
		return false
	}
	d := r.doubts[server]
	if d == nil {
		d = &doubts{about: map[dfs.ChunkID]doubt{}}
		r.doubts[server] = d
	}
	d.set(id, now)
	r.changes++
	return true
}

// reported replaces what earlier reports of a server have said of its replicas. Its doubts, and
// whether it has reported, change together under mu; whoever trusts a replica reads both under mu.
func (r *repairs) reported(by process, found map[dfs.ChunkID]doubt) {
	r.mu.Lock()
	defer r.mu.Unlock()
	server := by.server
	r.rs.fleet.reported(server, by.incarnation)
	if d := r.doubts[server]; d != nil {
		for id, before := range d.about {
			r.noteLocked(id, server, 0, before&(stuck|old|lost)&^found[id])
		}
	}
	for id, now := range found {
		r.noteLocked(id, server, now, 0)
	}
}

// soundLocked reports whether no replica on a server may be of another day, and whether none may be
// short.
func (r *repairs) soundLocked(server dfs.ServerID) (noneOld, noneShort bool) {
	d := r.doubts[server]
	return d == nil || d.old == 0, d == nil || d.short == 0
}

// worth returns the worst that is known against a server's replica, 0 for one that is whole. One
// that has joined, and was not brought into step yet, is as good as an old one.
func (rs *Replicas) worth(id dfs.ChunkID, server dfs.ServerID, r *chunks.Record) doubt {
	rs.repairs.mu.Lock()
	defer rs.repairs.mu.Unlock()
	return rs.worthLocked(id, server, r)
}

// worthLocked is worth with repairs.mu held.
func (rs *Replicas) worthLocked(id dfs.ChunkID, server dfs.ServerID, r *chunks.Record) doubt {
	if planted.Bug("a replica counts because it is listed") {
		return 0
	}
	d := rs.repairs.doubtLocked(id, server)
	if !seasoned(server, r) {
		d |= old
	}
	if rs.fleet.untold(server, r) {
		d |= short
	}
	return d.worst()
}

// wholeReplicas counts those that are there and have everything, as far as is known.
func (rs *Replicas) wholeReplicas(id dfs.ChunkID, r *chunks.Record) (n int) {
	for _, s := range r.Replicas {
		n += btoi(rs.fleet.alive(s) && rs.worth(id, s, r) == 0)
	}
	return n
}

// shortPatience is for how long a chunk waits for servers that may have what was acknowledged and
// not synced, when all that is there has lost power.
const shortPatience = 15 * time.Minute

// maySucceed reports whether a configuration of those who are left may take the place of r: the
// best of them is worth at least as much as the best that may come back. Nothing takes the place of
// what may be newer: then it is for an administrator to decide (Revert).
func (rs *Replicas) maySucceed(id dfs.ChunkID, r *chunks.Record, left []dfs.ServerID) bool {
	rs.repairs.mu.Lock()
	defer rs.repairs.mu.Unlock()
	worth := make([]doubt, len(r.Replicas))
	counts := make([]bool, len(r.Replicas)) // among those who are left
	best, shorts := lost, 0
	for i, s := range r.Replicas {
		worth[i] = rs.worthLocked(id, s, r)
		shorts += btoi(worth[i] == short)
		server, _ := rs.fleet.lookup(s)
		if counts[i] = slices.Contains(left, s) && server.Reported && aliveNow(server, time.Now()); counts[i] {
			best = min(best, worth[i])
		}
	}
	if best >= old {
		return false
	}
	for i, s := range r.Replicas {
		server, _ := rs.fleet.lookup(s)
		// A failed disk may hold the only readable copy when the others are damaged or on failed
		// disks too. Repair copies it, or finds it damaged.
		if best >= damaged && worth[i] == stuck && !counts[i] && rs.repairs.doubtLocked(id, s)&damaged == 0 && server.State != cluster.Dead {
			return false
		}
		if counts[i] || worth[i] >= best {
			continue
		}
		switch dead := server.State == cluster.Dead; {
		case best == short && shorts > 1: // what was not synced is not promised any more
		case best == short && dead && time.Since(server.HeardAt) > shortPatience:
		case best > short && dead:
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

// doubtful returns who has a replica of a chunk that is to be compared with the others.
func (rs *Replicas) doubtful(id dfs.ChunkID, r *chunks.Record) (list []process) {
	for _, s := range r.Replicas {
		if rs.repairs.doubt(id, s)&(short|old|lost) != 0 {
			server, _ := rs.fleet.lookup(s)
			list = append(list, process{s, server.Incarnation})
		}
	}
	return list
}

// inStep ends the doubt about replicas that have been brought into step, unless their servers were
// started anew meanwhile.
func (rs *Replicas) inStep(id dfs.ChunkID, compared []process) {
	for _, p := range compared {
		if server, _ := rs.fleet.lookup(p.server); server.Incarnation == p.incarnation {
			rs.repairs.note(id, p.server, 0, short|old|lost)
		}
	}
}
