package replicas

import (
	"cmp"
	"slices"

	"dfs/internal/dfs"
	"dfs/master/chunks"
	"dfs/master/internal/replica/cluster"
	"dfs/master/internal/replica/records"
	"dfs/master/internal/replica/repairer"
)

// This file describes what remains of a chunk, so that an administrator can decide whether to
// revert it.

// Remnant is a replica, or a chunkserver that may have one.
type Remnant struct {
	cluster.Server                 // its current state
	defect         repairer.Defect // the replica's worst known defect; the last known one if the server is unavailable
}

// available reports whether the server is live and has sent its chunk report.
func (m Remnant) available() bool { return m.State == cluster.Live && m.Reported }

// Presence returns the server's state: "live", "returning" (live, but without a chunk report yet),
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

// Worth returns the replica state as the wire protocol spells it: "whole", "short" (unsynced),
// "damaged" (corrupt), "stuck" (read-only), "old" (stale) or "lost" (missing).
func (m Remnant) Worth() string {
	switch m.defect {
	case 0:
		return "whole"
	case repairer.DefectUnsynced:
		return "short"
	case repairer.DefectCorrupt:
		return "damaged"
	case repairer.DefectReadOnly:
		return "stuck"
	case repairer.DefectStale:
		return "old"
	}
	return "lost"
}

// remnants returns the members of a chunk's configuration and its strays.
func (rs *Replicas) remnants(id dfs.ChunkID, r *chunks.Record) (all []Remnant) {
	if r.Coded != nil {
		return rs.fragmentRemnants(id, r)
	}
	servers := slices.Clone(r.Replicas)
	for _, s := range rs.Repairer.StraysOf(id) {
		if !slices.Contains(servers, s.Server) {
			servers = append(servers, s.Server)
		}
	}
	for _, s := range servers {
		server, known := rs.Fleet.Lookup(s)
		if !known {
			server = cluster.Server{ID: s, State: cluster.Dead}
		}
		all = append(all, Remnant{server, rs.Repairer.Defects.StateOf(id, s, r)})
	}
	return all
}

// canContinue reports whether a chunk has a whole replica, or can continue with the available ones
// without an administrator's decision.
func (rs *Replicas) canContinue(id dfs.ChunkID, r *chunks.Record, all []Remnant) bool {
	if r.Coded != nil {
		return mayBeRead(r, all)
	}
	var members []dfs.ServerID
	for _, m := range all {
		if !m.available() {
			continue
		}
		if m.defect == 0 {
			return true
		}
		if slices.Contains(r.Replicas, m.ID) {
			members = append(members, m.ID)
		}
	}
	return rs.Repairer.Defects.MayReduceTo(id, r, members)
}

// needsRevert reports whether a chunk has available replicas but is waiting for better ones.
func (rs *Replicas) needsRevert(id dfs.ChunkID, r *chunks.Record, all []Remnant) bool {
	usable := func(m Remnant) bool { return m.available() && m.defect < repairer.DefectMissing }
	return r.Replicated() && slices.ContainsFunc(all, usable) && !rs.canContinue(id, r, all)
}

// Remains returns the remnants of a chunk that has no good replica, the best first. revertible
// means that Revert could make the chunk continue with one of them.
func (rs *Replicas) Remains(id dfs.ChunkID, r *chunks.Record) (all []Remnant, revertible bool) {
	all = rs.remnants(id, r)
	slices.SortStableFunc(all, func(a, b Remnant) int { return cmp.Compare(a.defect, b.defect) })
	all = records.Preferring(all, Remnant.available)
	hasStray := r.Coded != nil && !mayBeRead(r, all) && slices.ContainsFunc(rs.remnants(id, &chunks.Record{}), Remnant.available)
	hasStray = hasStray || len(rs.withheldFragments(id, r)) > 0
	return all, hasStray || rs.needsRevert(id, r, all) || damagedFragment(r, all) != nil || rs.mayEmpty(id, r, all) && !rs.canContinue(id, r, all)
}
