package repairplan

import (
	"cmp"
	"slices"
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/master/internal/replica/placement"
)

// stripeOn returns a stripe of the code 2+2 on the servers 1 to 4.
func stripeOn(health ...Health) Chunk {
	c := Chunk{ID: 1 | dfs.StripeBit, Version: 7, Want: 4, Size: 64, Data: 2}
	for i, h := range health {
		c.Members = append(c.Members, Replica{dfs.ServerID(i + 1), h})
	}
	return c
}

// stripePlanner returns a planner for one server per letter, which is its rack. The servers in
// closed take nothing.
func stripePlanner(racks string, closed ...dfs.ServerID) *Planner {
	var nodes []placement.Node
	for i, rack := range racks {
		id := dfs.ServerID(i + 1)
		nodes = append(nodes, placement.Node{ID: id, Rack: string(rack), Weight: 1000, Full: slices.Contains(closed, id)})
	}
	return New(placement.NewPlacer(nodes, placement.Options{}), Limits{})
}

func TestStripeSteps(t *testing.T) {
	type servers = []dfs.ServerID
	for _, c := range []struct {
		name    string
		racks   string
		closed  servers
		health  []Health
		perRack int
		stray   dfs.ServerID

		good     int
		problem  Problem
		kind     Kind
		fragment int
		target   dfs.ServerID
	}{
		{name: "whole", health: []Health{Good, Good, Good, Good}, good: 3},
		{name: "away", health: []Health{Good, Away, Good, Good}, good: 2},
		{name: "dead", closed: servers{2}, health: []Health{Good, Dead, Good, Good}, good: 2, kind: Copy, fragment: 1, target: 5},
		{name: "no free server", racks: "aaaa", closed: servers{2}, health: []Health{Good, Dead, Good, Good}, good: 2, problem: NoTarget},
		{name: "replaced disk", racks: "aaaa", health: []Health{Good, Good, Dead, Good}, good: 2, kind: Copy, fragment: 2, target: 3},
		{
			name: "one fragment has a target", racks: "aaaa", closed: servers{1}, health: []Health{Dead, Good, Good, Corrupt},
			good: 1, kind: Copy, fragment: 3, target: 4,
		},
		{name: "damage everywhere", health: []Health{Corrupt, Corrupt, Corrupt, Good}, problem: Missing, kind: Copy, target: 1},
		{name: "too few", closed: servers{1, 2, 3}, health: []Health{Dead, Dead, Dead, Good}, problem: Missing},
		{name: "too few for now", closed: servers{1, 2, 3}, health: []Health{Dead, Dead, Away, Good}, problem: Waiting},
		{
			name: "too few, and a stray", closed: servers{1, 2, 3}, health: []Health{Dead, Dead, Dead, Good}, stray: 5,
			problem: Missing, kind: Copy, target: 5,
		},
		{name: "drain", closed: servers{4}, health: []Health{Good, Good, Good, Draining}, good: 3, kind: Copy, fragment: 3, target: 5},
		{name: "a stray waits", health: []Health{Good, Away, Good, Good}, stray: 5, good: 2},
		{name: "a stray goes", health: []Health{Good, Good, Good, Good}, stray: 5, good: 3, kind: Delete, target: 5},
		{
			name: "within the limit for racks", racks: "aabbaaab", closed: servers{3}, health: []Health{Good, Good, Dead, Good}, perRack: 2,
			good: 2, kind: Copy, fragment: 2, target: 8,
		},
		{
			name: "redundancy before racks", racks: "aabba", closed: servers{3}, health: []Health{Good, Good, Dead, Good}, perRack: 2,
			good: 2, kind: Copy, fragment: 2, target: 5,
		},
		{name: "crowded rack", racks: "aaabab", health: []Health{Good, Good, Good, Good}, perRack: 2, good: 3, kind: Copy, target: 6},
		{name: "crowded rack without a remedy", racks: "aaaba", health: []Health{Good, Good, Good, Good}, perRack: 2, good: 3},
	} {
		t.Run(c.name, func(t *testing.T) {
			p, stripe := stripePlanner(cmp.Or(c.racks, "aaaaa"), c.closed...), stripeOn(c.health...)
			if stripe.PerRack = c.perRack; c.stray != 0 {
				stripe.Strays = []Stray{{Server: c.stray, Version: 5}}
			}
			a := p.Observe(stripe)
			var problem Problem
			if len(a.Findings) > 0 {
				problem = a.Findings[0].Problem
			}
			if a.Good != c.good || problem != c.problem {
				t.Errorf("assessment %+v, want %d good and the problem %d", a, c.good, c.problem)
			}
			got := append(p.Next(time.Unix(0, 0)), Command{})[0]
			if got.Kind != c.kind || got.Fragment != c.fragment || got.Target != c.target {
				t.Errorf("command %+v, want kind %d for fragment %d on server %d", got, c.kind, c.fragment, c.target)
			}
		})
	}
}

// TestStripesAndChunksByMargin: what is closest to being lost is repaired first, coded or not.
func TestStripesAndChunksByMargin(t *testing.T) {
	p := stripePlanner("aaaaaaaa", 1, 2)
	p.SetLimits(Limits{CopiesPerServer: 8})
	urgent, relaxed := stripeOn(Dead, Dead, Good, Good), stripeOn(Dead, Good, Good, Good, Good)
	relaxed.ID, relaxed.Want = relaxed.ID+1, 5
	p.Observe(relaxed)
	p.Observe(Chunk{ID: 9, Version: 7, Want: 3, Size: 64, Members: []Replica{{1, Dead}, {3, Good}, {4, Good}}})
	p.Observe(urgent)
	var order []dfs.ChunkID
	for _, c := range p.Next(time.Unix(0, 0)) {
		order = append(order, c.Chunk)
	}
	if want := []dfs.ChunkID{urgent.ID, 9, relaxed.ID}; !slices.Equal(order, want) {
		t.Errorf("order %v, want %v", order, want)
	}
}

func TestStripeDrainKeepsRacks(t *testing.T) {
	for spare, want := range map[string]Lack{"a": LackRacks, "b": LackNothing} {
		var spaces []Space
		for i, rack := range "aabb" + spare {
			spaces = append(spaces, Space{Server: dfs.ServerID(i + 1), Rack: string(rack), Free: 1000, Open: i != 3})
		}
		s, stripe := NewSketch(spaces), stripeOn(Good, Good, Good, Draining)
		stripe.PerRack = 2
		if s.Replace(&stripe); s.Lack != want {
			t.Errorf("with a spare server in rack %s the lack is %d, want %d", spare, s.Lack, want)
		}
	}
}
