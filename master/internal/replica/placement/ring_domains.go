package placement

import (
	"slices"

	"dfs/internal/dfs"
)

// This file derives from a ring how its chunks should be spread. Dead and draining servers count,
// so an outage does not lower the aim, and chunks spread out again when it ends.

// Site returns the site of a server, or the zero value if the ring does not know it.
func (r *Ring) Site(id dfs.ServerID) Site {
	if i, ok := r.index(id); ok {
		return r.nodes[i].site()
	}
	return Site{}
}

func (n *Node) site() Site { return Site{n.Machine, n.Rack} }

// Sites returns the sites of those servers that the ring knows.
func (r *Ring) Sites(ids []dfs.ServerID) []Site {
	sites := make([]Site, 0, len(ids))
	for _, id := range ids {
		if i, ok := r.index(id); ok {
			sites = append(sites, r.nodes[i].site())
		}
	}
	return sites
}

// PerRack returns the limit for the fragments in one rack that spreads a stripe as well over the
// racks of a class as replicas can be, or else as evenly as they allow. Surviving a machine comes
// before even racks. It returns 0 if the class has one rack, or too few servers.
func (r *Ring) PerRack(class string, code dfs.Code) int {
	sites := Topology{}
	for _, n := range r.nodes {
		if n.Class == class {
			sites[n.site()]++
		}
	}
	perMachine := code.Parity
	if sites.PerMachine(code.Fragments(), 0) > perMachine { // no layout survives a machine
		perMachine = code.Fragments()
	}
	servers := map[string]int{} // by rack
	for site, n := range sites {
		servers[site.Rack] += min(n, perMachine)
	}
	if len(servers) < 2 {
		return 0
	}
	for limit := max(1, code.Parity/(min(dfs.DefaultReplication, len(servers))-1)); limit < code.Fragments(); limit++ {
		if Room(servers, limit) >= code.Fragments() {
			return limit
		}
	}
	return 0
}

// PerMachine returns the limit that spreads a chunk's copies over the machines of its class as
// evenly as they allow, or 0 if no limit matters. need of the copies give the chunk. It leaves its
// class if it survives a machine only in that way. The cost grows with the number of servers.
func (r *Ring) PerMachine(class string, copies, need, perRack int) int {
	if len(r.machines) < 2 || len(r.machines) == len(r.nodes) {
		return 0
	}
	own, all := Topology{}, Topology{}
	for _, n := range r.nodes {
		if all[n.site()]++; n.Class == class {
			own[n.site()]++
		}
	}
	return max(all.PerMachine(copies, perRack), min(own.PerMachine(copies, perRack), copies-need))
}

// replicaLimits has the results of PerMachine for one class, by the number of replicas.
type replicaLimits [dfs.MaxReplication + 1]int

// limitReplicas fills in r.perMachine.
func (r *Ring) limitReplicas() {
	const noClass = "/" // no server can have it
	r.perMachine = make([]replicaLimits, 1+len(r.classes))
	for i, class := range slices.Concat([]string{noClass}, r.classes) {
		for n := 2; n <= dfs.MaxReplication; n++ {
			r.perMachine[i][n] = r.PerMachine(class, n, 1, 0)
		}
	}
}

// ReplicaSpread returns the limits for n replicas of a class.
func (r *Ring) ReplicaSpread(class string, n int) Spread {
	s := Spread{PerMachine: r.perMachine[1+r.classIndex(class)][min(max(0, n), dfs.MaxReplication)]}
	if len(r.racks) > 1 {
		s.PerRack = max(0, n-1)
	}
	return s
}

// Regroups reports whether replicas may have other domains or limits in r than in the ring before.
func (r *Ring) Regroups(before *Ring) bool {
	return before.Len() > 0 && slices.ContainsFunc(r.nodes, func(n Node) bool {
		i, known := before.index(n.ID)
		return known && before.nodes[i].site() != n.site() || r.perMachine[1+r.classIndex(n.Class)] != before.perMachine[1+before.classIndex(n.Class)]
	})
}

// Verdict says how well the copies of a chunk are placed.
type Verdict struct {
	Margin
	// A machine or a rack has too many copies if it exceeds its limit, or if it is one of several
	// and its loss destroys a chunk that has a copy to spare.
	OnMachine, InRack bool
}

// Misplaced reports whether any domain has too many copies.
func (v Verdict) Misplaced() bool { return v.OnMachine || v.InRack }

// Judge returns the verdict on a chunk that can be read from need of its servers.
func (r *Ring) Judge(servers []dfs.ServerID, need int, s Spread) Verdict {
	sites := r.Sites(servers)
	m, excess := Survives(sites, need), s.Excess(sites)
	return Verdict{
		Margin:    m,
		OnMachine: excess.Machines > 0 || m.Servers > 0 && m.Machines == 0 && len(r.machines) > 1,
		InRack:    excess.Racks > 0 || m.Servers > 0 && m.Racks == 0 && len(r.racks) > 1,
	}
}
