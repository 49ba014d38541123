package replicas

import (
	"cmp"
	"slices"

	"dfs/internal/dfs"
	"dfs/master/chunks"
	"dfs/master/cluster"
	"dfs/master/repair"
)

// What is left of a chunk, for people to see and to decide by (Revert).

// Remnant is a replica, or a chunkserver that may have one.
type Remnant struct {
	cluster.Server        // as it stands now
	defect         defect // the worst that is known against the replica; of a server that is not there: that was known
}

// available reports whether the server is heard and has told what it has.
func (m Remnant) available() bool { return m.State == cluster.Live && m.Reported }

// Presence says how the server stands: "live", "returning" (it has not told yet what it has),
// "away" or "dead".
func (m Remnant) Presence() string {
	switch {
	case m.available():
		return "live"
	case m.State == cluster.Live:
		return "returning"
	case m.State == cluster.Dead:
		return "dead"
	}
	return "away"
}

// Worth returns the word for what the replica is worth: "whole", "short", "damaged", "stuck", "old"
// or "lost".
func (m Remnant) Worth() string {
	switch m.defect {
	case 0:
		return "whole"
	case defectUnsynced:
		return "short"
	case defectCorrupt:
		return "damaged"
	case defectReadOnly:
		return "stuck"
	case defectStale:
		return "old"
	}
	return "lost"
}

// remnants returns what is left of a chunk: the members of its configuration, and replicas outside
// it.
func (rs *Replicas) remnants(id dfs.ChunkID, r *chunks.Record) (all []Remnant) {
	servers := slices.Clone(r.Replicas)
	rs.repairs.mu.Lock()
	for _, s := range rs.repairs.strays[id] {
		if !slices.Contains(servers, s.Server) {
			servers = append(servers, s.Server)
		}
	}
	rs.repairs.mu.Unlock()
	for _, s := range servers {
		server, known := rs.fleet.lookup(s)
		if !known {
			server = cluster.Server{ID: s, State: cluster.Dead}
		}
		all = append(all, Remnant{server, rs.stateOf(id, s, r)})
	}
	return all
}

// canContinue reports whether a chunk has a whole replica, or needs nobody's decision to go on with what
// there is.
func (rs *Replicas) canContinue(id dfs.ChunkID, r *chunks.Record, all []Remnant) bool {
	var members []dfs.ServerID
	for _, m := range all {
		if !m.available() {
			continue
		}
		if m.defect == 0 {
			return true
		}
		members = append(members, m.ID)
	}
	return rs.mayReduceTo(id, r, members)
}

// needsRevert reports whether a chunk waits for better replicas than there are, although there are
// some.
func (rs *Replicas) needsRevert(id dfs.ChunkID, r *chunks.Record, all []Remnant) bool {
	return slices.ContainsFunc(all, func(m Remnant) bool { return m.available() && m.defect < defectMissing }) && !rs.canContinue(id, r, all)
}

// Remains returns what is left of a chunk that has no good replica, the best first. revertible:
// Revert may have it go on with that.
func (rs *Replicas) Remains(id dfs.ChunkID, r *chunks.Record) (all []Remnant, revertible bool) {
	all = rs.remnants(id, r)
	slices.SortStableFunc(all, func(a, b Remnant) int {
		return cmp.Or(cmp.Compare(btoi(b.available()), btoi(a.available())), cmp.Compare(a.defect, b.defect))
	})
	return all, rs.needsRevert(id, r, all)
}

// Count returns how many members of a chunk's configuration are good, and how many corrupt, by the
// same rule as Standing does.
func (rs *Replicas) Count(id dfs.ChunkID, r *chunks.Record, states map[dfs.ServerID]cluster.Server) (good, corrupt int) {
	rs.repairs.mu.Lock()
	defer rs.repairs.mu.Unlock()
	for _, m := range rs.repairs.membersLocked(id, r, states) {
		good += btoi(m.Health == repair.Good || m.Health == repair.Draining)
		corrupt += btoi(m.Health == repair.Corrupt)
	}
	return good, corrupt
}
