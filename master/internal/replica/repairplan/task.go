package repairplan

import (
	"cmp"
	"fmt"
	"slices"

	"dfs/internal/dfs"
	"dfs/master/internal/replica/placement"
)

// class orders tasks by urgency.
type class uint8

const (
	classDropBad  class = iota // drop corrupt replicas from the configuration, or add strays if no member is good
	classCopy                  // the chunk lacks replicas
	classDrain                 // the chunk will lack replicas once draining servers are gone
	classSpread                // a machine or a rack has too many replicas
	classMove                  // move a replica to an emptier or faster server
	classRelocate              // move a replica into its chunk's class of servers
	classTrim                  // drop surplus replicas from the configuration
	classDelete                // delete replicas outside the configuration

	classes = int(iota) // number of classes
)

// task is the next step for one chunk. It is immutable once queued.
type task struct {
	class    class
	failed   bool           // a copy failed recently, so other tasks go first
	good     int            // number of good and draining replicas
	chunk    Chunk          // Members and Strays are private copies
	replicas []dfs.ServerID // classDropBad, classTrim: the new configuration
	strays   []Stray        // for classDelete, the strays to delete; for copies, those that may rejoin
	fragment int            // for a stripe, classSpread or classRelocate: the index of the member to replace
	reuse    dfs.ServerID   // classSpread: the server whose stray is to replace it, or 0
	salvages bool           // all usable replicas are corrupt
	reason   string
}

// want returns the wanted number of replicas, at least 1.
func (t *task) want() int { return max(1, t.chunk.Want) }

// copies reports whether the task is to make another replica.
func (t *task) copies() bool {
	return t.class == classCopy || t.class == classDrain || t.class == classSpread || t.class == classMove || t.class == classRelocate
}

// last reports whether the chunk should have more replicas and has at most one good one.
func (t *task) last() bool { return t.good <= 1 && t.good < t.want() }

// compareTasks orders tasks by class, then those without a recent failure first, then those that
// copy nothing, then by fewest good replicas, most wanted replicas and chunk id.
func compareTasks(a, b *task) int {
	return cmp.Or(
		cmp.Compare(a.class, b.class),
		cmp.Compare(btoi(a.failed), btoi(b.failed)),
		cmp.Compare(btoi(b.relists()), btoi(a.relists())),
		cmp.Compare(a.good, b.good),
		cmp.Compare(b.want(), a.want()),
		cmp.Compare(a.chunk.ID, b.chunk.ID),
	)
}

// btoi is 1 for true.
func btoi(b bool) int {
	if b {
		return 1
	}
	return 0
}

// assess returns the next task for a chunk, or nil if there is none.
func (p *Planner) assess(c Chunk) (*task, Assessment) {
	c.Members, c.Strays = slices.Clone(c.Members), slices.Clone(c.Strays)
	if c.Data > 0 {
		return p.assessStripe(c)
	}
	want := max(1, c.Want)
	good, draining := c.servers(Good), c.servers(Draining)
	away, bad := c.servers(Away), c.servers(Corrupt)
	safe := len(good) + len(draining)
	a := Assessment{Good: safe, Under: safe < want, Corrupt: len(bad) > 0}
	usable, newer := c.usableStrays()
	a.Findings = c.newerFindings(newer)
	if safe == 0 {
		a.Missing = len(away) == 0
		problem := Waiting
		if a.Missing {
			problem = Missing
		}
		a.Findings = append(a.Findings, Finding{c.ID, problem, fmt.Sprintf("%s, %d older replicas elsewhere", describe(&c), len(usable))})
		if len(c.servers(Failed)) > 0 && len(away) < want {
			return &task{class: classCopy, chunk: c, strays: usable, reason: describe(&c)}, a
		}
		if len(bad) == 0 || len(usable) == 0 {
			return c.salvage(), a
		}
		// Strays on servers that have returned may hold the blocks that are corrupt in the members.
		t := &task{class: classDropBad, chunk: c, replicas: c.all(), reason: describe(&c)}
		for _, s := range usable {
			t.replicas = append(t.replicas, s.Server)
		}
		return t, a
	}
	t := &task{good: safe, chunk: c, strays: usable, reason: describe(&c)}
	switch {
	case len(bad) > 0:
		t.class = classDropBad
		t.replicas = c.without(bad)
	case len(good)+len(away) < want && safe < want:
		t.class = classCopy
	case len(good)+len(away) < want:
		t.class = classDrain
		if c.Target != 0 {
			t.class = classMove
		}
	case len(good) >= want && len(c.Members) > want:
		a.Over = len(good) > want
		t.class = classTrim
		t.replicas = p.trimmed(&c, want)
		if c.AwaitsReport {
			return nil, a
		}
	case len(good) >= want && p.spreads(t, &a):
	case len(good) >= want && (p.leavesSlow(t) || p.relocates(t)):
	case len(good) >= want && p.surplusStrays(t):
		t.class = classDelete
		for _, s := range t.strays {
			if !s.Bad && p.ReusesStray(&t.chunk, s.Server) {
				t.class, t.chunk.Target = classMove, s.Server
				break
			}
		}
	default:
		return nil, a
	}
	return t, a
}

// newerFindings returns a finding for each stray that is newer than the record.
func (c *Chunk) newerFindings(newer []Stray) (findings []Finding) {
	for _, s := range newer {
		findings = append(findings, Finding{c.ID, NewerReplica, fmt.Sprintf(
			"server %s has version %d, the record has %d", s.Server, s.Version, c.Version)})
	}
	return findings
}

// deletions returns the commands that delete the strays of a chunk with enough good members.
func (t *task) deletions() (commands []Command) {
	for _, s := range t.strays {
		commands = append(commands, Command{
			Kind: Delete, Chunk: t.chunk.ID, Version: s.Version, Target: s.Server, Reason: "not in the configuration, which has " + t.reason,
		})
	}
	return commands
}

// usableStrays splits the strays. usable holds those that are not members and whose version is at
// most the record's, highest version first. newer holds those with a higher version.
func (c *Chunk) usableStrays() (usable, newer []Stray) {
	for _, s := range c.Strays {
		switch {
		case s.Version > c.Version:
			newer = append(newer, s)
		case !c.member(s.Server):
			usable = append(usable, s)
		}
	}
	slices.SortFunc(usable, func(a, b Stray) int {
		return cmp.Or(cmp.Compare(b.Version, a.Version), cmp.Compare(a.Server, b.Server))
	})
	return usable, newer
}

// without returns the configuration without the given servers, with a good replica first.
func (c *Chunk) without(drop []dfs.ServerID) []dfs.ServerID {
	var kept []Replica
	for _, m := range c.Members {
		if !slices.Contains(drop, m.Server) {
			kept = append(kept, m)
		}
	}
	first := slices.IndexFunc(kept, func(m Replica) bool { return m.Health == Good && !c.slow(m.Server) })
	if first < 0 {
		first = slices.IndexFunc(kept, func(m Replica) bool { return m.Health == Good })
	}
	if first < 0 {
		first = max(0, slices.IndexFunc(kept, func(m Replica) bool { return m.Health == Draining }))
	}
	ids := []dfs.ServerID{kept[first].Server}
	for i, m := range kept {
		if i != first {
			ids = append(ids, m.Server)
		}
	}
	return ids
}

// trimmed reduces a configuration with at least want good replicas to exactly want. It preserves
// the spread over racks and machines, drops the servers of other classes first, then slow ones and
// then the fullest, and keeps the primary among equally full ones.
func (p *Planner) trimmed(c *Chunk, want int) []dfs.ServerID {
	good := c.servers(Good)
	for len(good) > want {
		worst := 0
		for i := 1; i < len(good); i++ {
			if p.betterToRemove(c, good, i, worst) {
				worst = i
			}
		}
		good = slices.Delete(good, worst, worst+1)
	}
	var drop []dfs.ServerID
	for _, m := range c.Members {
		if !slices.Contains(good, m.Server) {
			drop = append(drop, m.Server)
		}
	}
	return c.without(drop)
}

// betterToRemove reports whether removing good[i] is better than removing good[j].
func (p *Planner) betterToRemove(c *Chunk, good []dfs.ServerID, i, j int) bool {
	without := func(i int) []placement.Site { return p.placer.Ring().Sites(slices.Delete(slices.Clone(good), i, i+1)) }
	racksWithout := func(i int) int { return min(1, placement.Survives(without(i), 1).Racks) }
	isPrimary := func(i int) int { return btoi(good[i] == c.Members[0].Server) }
	return cmp.Or(
		cmp.Compare(racksWithout(j), racksWithout(i)),
		cmp.Compare(p.spread(c).Excess(without(i)).Machines, p.spread(c).Excess(without(j)).Machines),
		cmp.Compare(btoi(p.outside(c, good[j])), btoi(p.outside(c, good[i]))),
		cmp.Compare(btoi(c.slow(good[j])), btoi(c.slow(good[i]))),
		cmp.Compare(p.fill(good[j]), p.fill(good[i])),
		cmp.Compare(isPrimary(i), isPrimary(j)),
		cmp.Compare(p.relativeLoad(good[j]), p.relativeLoad(good[i])),
		cmp.Compare(good[j], good[i]),
	) < 0
}

// fill is how full a server is, from 0 to 1.
func (p *Planner) fill(id dfs.ServerID) float64 {
	n, _ := p.placer.Node(id)
	return n.Fill
}

// ReusesStray reports whether a server's stray should rejoin the configuration in place of the
// replica on a much fuller server. Such a stray usually remains from a time when its server was
// away. It already counts in the server's fill, so reusing it makes the server no fuller.
func (p *Planner) ReusesStray(c *Chunk, id dfs.ServerID) bool {
	n, ok := p.placer.Node(id)
	if f := p.failed[c.ID]; !ok || !c.mayGoTo(&n) || n.Slow || c.slow(id) || c.member(id) || p.outside(c, id) || f.class == classMove && f.target == id {
		return false
	}
	good := c.servers(Good)
	return slices.ContainsFunc(good, func(full dfs.ServerID) bool {
		stay := slices.DeleteFunc(slices.Clone(good), func(g dfs.ServerID) bool { return g == full })
		return p.fill(full) > n.Fill+2*Tolerance && p.mayMove(c, stay, id) && p.added(c, stay, id).Machines == 0
	})
}

// relativeLoad returns a server's load divided by its capacity. Servers unknown to the placer count
// as the most loaded.
func (p *Planner) relativeLoad(id dfs.ServerID) float64 {
	n, ok := p.placer.Node(id)
	if !ok || n.Weight <= 0 {
		return 1e300
	}
	return float64(n.Load) / float64(n.Weight)
}
