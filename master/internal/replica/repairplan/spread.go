package repairplan

import (
	"cmp"
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/master/internal/replica/placement"
)

// This file plans the moves that spread a chunk over machines and racks. Each lowers the chunk's
// placement.Excess, so they come to an end.

// needed returns how many members it takes to read the chunk.
func (c *Chunk) needed() int { return max(1, c.Data) }

// spread returns the limits that a chunk should keep.
func (p *Planner) spread(c *Chunk) placement.Spread {
	if c.Data == 0 {
		return p.placer.Ring().ReplicaSpread(c.Class, c.Want)
	}
	return placement.Spread{PerMachine: c.PerMachine, PerRack: c.PerRack}
}

// leastMargin returns what a chunk that is at the sites now must survive after any voluntary move:
// a machine and a rack, as far as it survives them now.
func (c *Chunk) leastMargin(now []placement.Site) placement.Margin {
	return placement.Survives(now, c.needed()).Min(placement.Margin{Machines: 1, Racks: 1})
}

// leastSpread returns the limits that keep the leastMargin, and a stripe's limit for racks.
func (c *Chunk) leastSpread(now []placement.Site) placement.Spread {
	s, m, spare := placement.Spread{PerRack: c.PerRack}, c.leastMargin(now), max(0, c.Want-c.needed())
	if m.Machines > 0 {
		s.PerMachine = spare
	}
	if m.Racks > 0 {
		s.PerRack = min(spare, cmp.Or(s.PerRack, spare))
	}
	return s
}

// mayMove reports whether a copy on a server, beside those that stay, keeps the leastSpread.
func (p *Planner) mayMove(c *Chunk, stay []dfs.ServerID, to dfs.ServerID) bool {
	ring := p.placer.Ring()
	return c.leastSpread(ring.Sites(c.all())).Admits(ring.Sites(stay), ring.Site(to))
}

// added returns the excess that a copy on a server adds to those that stay.
func (p *Planner) added(c *Chunk, stay []dfs.ServerID, to dfs.ServerID) placement.Excess {
	ring := p.placer.Ring()
	return p.spread(c).Added(ring.Sites(stay), ring.Site(to))
}

// except returns all members but the one with an index.
func (c *Chunk) except(member int) []dfs.ServerID { return slices.Delete(c.all(), member, member+1) }

// crowded returns the indexes of the members whose machine or rack exceeds its limit.
func (p *Planner) crowded(c *Chunk) (members []int) {
	for i, m := range c.Members {
		if p.added(c, c.except(i), m.Server) != (placement.Excess{}) {
			members = append(members, i)
		}
	}
	return members
}

// Improves reports whether a chunk is spread better if a server replaces the member with an index.
// A stripe may survive a machine or a rack although its limits do not promise that, and must then
// keep doing so.
func (p *Planner) Improves(c *Chunk, member int, to dfs.ServerID) bool {
	ring, stay := p.placer.Ring(), c.except(member)
	least := c.leastMargin(ring.Sites(c.all()))
	return p.added(c, stay, to).Less(p.added(c, stay, c.Members[member].Server)) &&
		placement.Survives(ring.Sites(append(stay, to)), c.needed()).Min(least) == least
}

// NeedsStray reports whether an intact stray must stay although its chunk lacks no member, because
// those are crowded. Any stray of such a stripe may be a fragment of the crowded domain. One on a
// draining server stays only while a single domain can destroy the chunk.
func (p *Planner) NeedsStray(c *Chunk, server dfs.ServerID) bool {
	if n, _ := p.placer.Node(server); n.Draining && !p.placer.Ring().Judge(c.all(), c.needed(), placement.Spread{}).Misplaced() {
		return false
	}
	return slices.ContainsFunc(p.crowded(c), func(i int) bool { return c.Data > 0 || p.Improves(c, i, server) })
}

// surplusStrays leaves only those strays in t that may be deleted, and reports whether it has any.
func (p *Planner) surplusStrays(t *task) bool {
	t.strays = slices.DeleteFunc(t.strays, func(s Stray) bool { return !s.Bad && p.NeedsStray(&t.chunk, s.Server) })
	return len(t.strays) > 0
}

// spreads assesses the domains of a chunk that lacks nothing. It makes t a move out of a crowded
// one if there is a target, and prefers a server with a stray.
func (p *Planner) spreads(t *task, a *Assessment) bool {
	c := &t.chunk
	v := p.placer.Ring().Judge(c.all(), c.needed(), p.spread(c))
	if a.OneRack, a.SharedMachine = v.InRack, v.OnMachine; !v.Misplaced() {
		return false
	}
	t.class = classSpread
	crowded, f := p.crowded(c), p.failed[c.ID]
	for _, s := range t.strays {
		n, _ := p.placer.Node(s.Server)
		usable := c.Data > 0 && n.Open() || c.mayGoTo(&n) && !n.Slow && !p.outside(c, s.Server) // a fragment needs no more space
		i := slices.IndexFunc(crowded, func(i int) bool { return p.Improves(c, i, s.Server) })
		if i >= 0 && usable && !s.Bad && (f.target != s.Server || f.consecutive == 0) {
			t.fragment, t.reuse = crowded[i], s.Server
			return true
		}
	}
	for _, t.fragment = range crowded {
		if p.spreadTarget(t, nil) != 0 {
			return true
		}
	}
	return false
}

// relists reports whether the task only lists a stray fragment again, which copies nothing.
func (t *task) relists() bool { return t.reuse != 0 && t.chunk.Data > 0 }

// spreadTarget is target for a move out of a crowded domain.
func (p *Planner) spreadTarget(t *task, busy []dfs.ServerID) (target dfs.ServerID) {
	c := &t.chunk
	switch {
	case t.reuse != 0:
		target = t.reuse
	case c.Data > 0:
		target = p.placeFragment(t, busy)
	default:
		target = p.chooseOne(c, c.except(t.fragment), placement.Spread{}, busy)
	}
	if target == 0 || slices.Contains(busy, target) || !p.Improves(c, t.fragment, target) {
		return 0
	}
	return target
}

// chooseOne returns a server for a copy beside those that stay, or 0.
func (p *Planner) chooseOne(c *Chunk, stay []dfs.ServerID, s placement.Spread, exclude []dfs.ServerID) dfs.ServerID {
	return cmp.Or(p.placer.Choose(placement.Request{
		Chunk: c.ID, Class: c.Class, Replicas: 1, Existing: stay, Exclude: slices.Concat(c.all(), exclude), NeedBytes: c.spaceNeeded(),
		PerMachine: s.PerMachine, PerRack: s.PerRack,
	}).Replicas...)
}

// placeFragment returns a new server for the task's fragment, or 0. It raises the stripe's limits
// until some server, busy or not, is within them. It gives up surviving a machine last.
func (p *Planner) placeFragment(t *task, busy []dfs.ServerID) dfs.ServerID {
	c, n := &t.chunk, len(t.chunk.Members)
	stay := c.others(c.Members[t.fragment].Server)
	var failing []dfs.ServerID // a lost fragment does not wait for it
	if f := p.failed[c.ID]; t.class == classCopy && f.consecutive > 0 && slices.Contains(busy, f.target) {
		failing = append(failing, f.target)
	}
	if p.chooseOne(c, stay, placement.Spread{PerMachine: n}, busy) == 0 {
		return 0
	}
	for _, most := range []int{n - c.Data, n} {
		for perRack := cmp.Or(c.PerRack, n); perRack <= n; perRack++ {
			for perMachine := cmp.Or(c.PerMachine, n); perMachine <= most; perMachine++ {
				if s := (placement.Spread{PerMachine: perMachine, PerRack: perRack}); p.chooseOne(c, stay, s, failing) != 0 {
					return p.chooseOne(c, stay, s, busy)
				}
			}
		}
	}
	return 0
}

// returnGrace is how long a server that was dead gets no paced copies after its chunk report. The
// other servers of its machine or rack return meanwhile, and their strays need no copy.
const returnGrace = 10 * time.Second

// AwaitReport starts or prolongs the returnGrace of a server that is dead, or has not reported.
func (p *Planner) AwaitReport(id dfs.ServerID, dead bool, now time.Time) {
	if dead || !p.pace.Allows(now, id) {
		p.pace[id] = now.Add(returnGrace)
	}
}
