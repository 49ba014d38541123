package repairplan

import (
	"cmp"
	"fmt"
	"slices"

	"dfs/internal/dfs"
	"dfs/master/internal/replica/placement"
)

// This file plans for stripes. Their only step is a Copy that rebuilds one fragment on a target,
// which then replaces that fragment's server. The planner never decodes a chunk, because that could
// fill the cluster.

// assessStripe is assess for a stripe. It counts the fragments that may still be lost, plus one, as
// the good replicas, so that stripes and replicated chunks take their turns by the same measure.
func (p *Planner) assessStripe(c Chunk) (*task, Assessment) {
	safe, away := len(c.servers(Good, Draining)), len(c.servers(Away))
	a := Assessment{Good: max(0, safe-c.Data+1), Under: safe < len(c.Members), Corrupt: len(c.servers(Corrupt)) > 0}
	usable, newer := c.usableStrays()
	a.Findings = c.newerFindings(newer)
	t := &task{good: a.Good, chunk: c, strays: usable, reason: describe(&c)}
	if safe < c.Data {
		problem := Waiting
		if a.Missing = safe+away < c.Data; a.Missing {
			problem = Missing
		}
		a.Findings = append(a.Findings, Finding{c.ID, problem, fmt.Sprintf("%s, %d needed, %d fragments elsewhere", t.reason, c.Data, len(usable))})
	}
	draining := slices.IndexFunc(c.Members, func(m Replica) bool { return m.Health == Draining })
	if p.drainsFirst(t, draining) {
		return t, a
	}
	for _, t.fragment = range p.lostFragments(&c, len(usable) > 0) {
		if t.class = classCopy; p.target(t, nil) != 0 {
			return t, a
		}
	}
	if len(c.servers(Dead, Corrupt, Failed)) > 0 && c.reconstructible() {
		a.Findings = append(a.Findings, Finding{c.ID, NoTarget, t.reason})
	}
	switch {
	case draining >= 0 && c.Target != 0:
		t.class, t.fragment = classMove, draining
	case draining >= 0:
		t.class, t.fragment = classDrain, draining
	case a.Under:
		return nil, a
	case p.spreads(t, &a):
	case p.relocates(t):
	case p.surplusStrays(t):
		t.class = classDelete
	default:
		return nil, a
	}
	return t, a
}

// reconstructible reports whether a stripe may have enough intact fragments at each offset.
func (c *Chunk) reconstructible() bool {
	return len(c.servers(Good, Draining, Corrupt, Failed)) >= c.Data
}

// lostFragments returns the fragments that are lost or damaged and may be rebuilt, in the order in
// which to try them. Each failure changes that order, so a hopeless one does not block the others.
func (p *Planner) lostFragments(c *Chunk, hasStrays bool) (lost []int) {
	for _, h := range []Health{Dead, Corrupt, Failed} {
		for i, m := range c.Members {
			if m.Health == h && (h == Failed || hasStrays || c.reconstructible()) {
				lost = append(lost, i)
			}
		}
	}
	if f, failed := p.failed[c.ID]; failed && len(lost) > 0 {
		first := (f.consecutive + 1) % len(lost)
		lost = slices.Concat(lost[first:], lost[:first])
	}
	return lost
}

// others returns the members of a stripe that are expected to stay, apart from one.
func (c *Chunk) others(except dfs.ServerID) []dfs.ServerID {
	return slices.DeleteFunc(c.servers(Good, Away, Corrupt), func(id dfs.ServerID) bool { return id == except })
}

// fragmentTarget is target for a stripe. It prefers a server with a stray, which may be the very
// fragment, and then the fragment's own server. Each failure changes the order of the strays. A
// drain waits rather than break the stripe's leastSpread.
func (p *Planner) fragmentTarget(t *task, busy []dfs.ServerID) dfs.ServerID {
	c := &t.chunk
	listed := c.Members[t.fragment]
	free := func(id dfs.ServerID) bool {
		n, ok := p.placer.Node(id)
		return ok && c.mayGoTo(&n) && !slices.Contains(busy, id)
	}
	stay := c.others(listed.Server)
	for i := range t.strays {
		s := t.strays[(i+p.failed[c.ID].consecutive)%len(t.strays)]
		if t.class == classCopy && free(s.Server) && (p.added(c, stay, s.Server) == placement.Excess{} || !c.reconstructible()) {
			return s.Server
		}
	}
	if t.class == classCopy && listed.Health != Failed && !c.reconstructible() {
		return 0
	}
	if t.class == classCopy && free(listed.Server) {
		return listed.Server
	}
	if target := p.placeFragment(t, busy); t.class == classCopy || p.mayMove(c, stay, target) {
		return target
	}
	return 0
}

// fragmentSource returns the server against whose limit a rebuild counts, and false if that is
// reached. It is the fragment's own server if the target can copy from it, and otherwise the least
// busy of those that the target reads from.
func (p *Planner) fragmentSource(t *task, parts int) (dfs.ServerID, bool) {
	listed := t.chunk.Members[t.fragment].Server
	readable := slices.DeleteFunc(t.chunk.servers(Good, Draining, Corrupt, Failed), func(id dfs.ServerID) bool { return id == listed })
	source := listed
	if t.class == classCopy && len(readable) > 0 {
		source = slices.MinFunc(readable, func(a, b dfs.ServerID) int { return cmp.Compare(p.perNode[a], p.perNode[b]) })
	}
	return source, p.fits(source, parts)
}

// traffic returns the bytes that the task's copy reads. A reconstruction reads as many fragments
// as the code has data fragments.
func (t *task) traffic() int64 {
	if t.chunk.Data > 0 && t.class == classCopy {
		return t.chunk.Size * int64(t.chunk.Data)
	}
	return t.chunk.Size
}
