package placement

import (
	"cmp"
	"slices"
	"strconv"

	"dfs/internal/dfs"
)

// This file says what a chunk survives. Its copies are its replicas or its fragments, and its
// failure domains are their machines and racks.

// Site is where a server stands. The empty string is a name like any other.
type Site struct{ Machine, Rack string }

// Margin is how many servers, or machines, or racks a chunk may lose, whichever they are.
type Margin struct{ Servers, Machines, Racks int }

// Survives returns the margin of a chunk that has a copy at each site, and can be read from need of
// them.
func Survives(sites []Site, need int) Margin {
	spare := max(0, len(sites)-need)
	return Margin{
		Servers:  spare,
		Machines: domainsWithin(sites, spare, func(s Site) string { return s.Machine }),
		Racks:    domainsWithin(sites, spare, func(s Site) string { return s.Rack }),
	}
}

// domainsWithin returns how many of the fullest domains have at most spare copies together.
func domainsWithin(sites []Site, spare int, domain func(Site) string) (n int) {
	counts := make([]int, 0, dfs.MaxReplication) // at the first site of each domain
	for _, s := range sites {
		counts = append(counts, 0)
		counts[slices.IndexFunc(sites, func(o Site) bool { return domain(o) == domain(s) })]++
	}
	slices.Sort(counts)
	for _, count := range slices.Backward(counts) {
		if spare -= count; spare < 0 {
			break
		}
		n++
	}
	return n
}

// Min returns the losses that both margins allow.
func (m Margin) Min(o Margin) Margin {
	return Margin{min(m.Servers, o.Servers), min(m.Machines, o.Machines), min(m.Racks, o.Racks)}
}

// Spread has the most copies of a chunk that one machine and one rack should have. 0 is no limit.
type Spread struct{ PerMachine, PerRack int }

// Guarantees returns the margin of the worst stripe that keeps the limits.
func (s Spread) Guarantees(code dfs.Code) Margin {
	sites := make([]Site, code.Fragments())
	for i := range sites {
		sites[i] = Site{strconv.Itoa(i / cmp.Or(s.PerMachine, len(sites))), strconv.Itoa(i / cmp.Or(s.PerRack, len(sites)))}
	}
	return Survives(sites, code.Data)
}

// Excess measures by how much copies exceed a Spread. Each further copy in a domain weighs more
// than the one before, so every move that evens out crowded domains lowers it. A margin would not
// show such a step: racks with 3, 3 and 0 fragments survive no more as 3, 2 and 1.
type Excess struct{ Machines, Racks int }

// Added returns the excess that one more copy adds to those at the sites.
func (s Spread) Added(sites []Site, to Site) Excess {
	onMachine, inRack := 1, 1
	for _, o := range sites {
		if o.Machine == to.Machine {
			onMachine++
		}
		if o.Rack == to.Rack {
			inRack++
		}
	}
	over := func(n, limit int) int { return max(0, n-cmp.Or(limit, n)) }
	return Excess{over(onMachine, s.PerMachine), over(inRack, s.PerRack)}
}

// Admits reports whether one more copy is within the limits.
func (s Spread) Admits(sites []Site, to Site) bool { return s.Added(sites, to) == Excess{} }

// Excess returns the excess of the copies at the sites.
func (s Spread) Excess(sites []Site) (sum Excess) {
	for i := range sites {
		e := s.Added(sites[:i], sites[i])
		sum = Excess{sum.Machines + e.Machines, sum.Racks + e.Racks}
	}
	return sum
}

// Less reports whether e is lower than o for one kind of domain, and no higher for the other.
func (e Excess) Less(o Excess) bool { return e != o && e.Machines <= o.Machines && e.Racks <= o.Racks }

// Topology counts the servers at each site.
type Topology map[Site]int

// PerMachine returns the lowest limit for machines with which the servers take the copies, or as
// many as they can, if a rack gets at most perRack. 0 is no limit for racks.
func (t Topology) PerMachine(copies, perRack int) int {
	room := func(limit int) int {
		machines, racks := map[string]int{}, map[string]int{}
		for site, n := range t {
			machines[site.Machine] += n
			racks[site.Rack] += min(n, limit)
		}
		return min(copies, Room(machines, limit), Room(racks, cmp.Or(perRack, copies)))
	}
	limit := 1
	for most := room(copies); room(limit) < most; {
		limit++
	}
	return limit
}

// Room returns how many copies some domains can take, given their numbers of servers, if each gets
// at most limit.
func Room[K comparable](servers map[K]int, limit int) (room int) {
	for _, n := range servers {
		room += min(n, limit)
	}
	return room
}
