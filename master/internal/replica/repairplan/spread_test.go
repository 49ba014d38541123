package repairplan

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/suite"
	"dfs/master/internal/replica/placement"
)

// machinePlanner returns a planner for one server per letter, which is its machine.
func machinePlanner(machines string) *Planner {
	var nodes []placement.Node
	for i, m := range machines {
		nodes = append(nodes, placement.Node{ID: dfs.ServerID(i + 1), Machine: string(m), Weight: 1})
	}
	return New(placement.NewPlacer(nodes, placement.Options{}), Limits{})
}

// From any layout the moves end, and none gives up surviving a machine or a rack. With one class
// they reach the limits.
func TestSpreadingEnds(t *testing.T) {
	rng := rand.New(rand.NewPCG(suite.Seed(t), 0))
	for range suite.Scale(t, 100, 3000) {
		var nodes []placement.Node
		machines, racks, classes := 1+rng.IntN(7), 1+rng.IntN(4), 1+rng.IntN(2)
		for id := range dfs.ServerID(6 + rng.IntN(6)) {
			m := rng.IntN(machines)
			nodes = append(nodes, placement.Node{ID: id + 1, Weight: 1, Machine: fmt.Sprint(m), Rack: fmt.Sprint(m % racks), Class: fmt.Sprint(rng.IntN(classes))})
		}
		p, now := New(placement.NewPlacer(nodes, placement.Options{Unit: 64}), Limits{}), time.Unix(1, 0)
		ring, c := p.placer.Ring(), Chunk{ID: 1, Want: 2 + rng.IntN(5), Class: "0"}
		c.Members = goodMembers(1, 2, 3, 4, 5, 6)[:c.Want]
		if c.Want > 2 && rng.IntN(2) == 0 {
			c.Data = 2 + rng.IntN(c.Want-2)
			c.PerRack = ring.PerRack(c.Class, dfs.Code{Data: c.Data, Parity: c.Want - c.Data})
			c.PerMachine = ring.PerMachine(c.Class, c.Want, c.Data, c.PerRack)
		}
		least := placement.Survives(ring.Sites(c.all()), c.needed()).Min(placement.Margin{Machines: 1, Racks: 1})
		for steps := 0; ; steps++ {
			p.Observe(c)
			commands := p.Next(now)
			if len(commands) == 0 {
				break
			}
			switch cmd := commands[0]; {
			case cmd.Kind == Reconfigure:
				c.Members = goodMembers(cmd.Replicas...)
			case c.Data > 0:
				c.Members[cmd.Fragment].Server = cmd.Target
			default:
				c.Members = goodMembers(Joined(c, cmd.Target)...)
			}
			p.Done(c.ID, commands[0].Target, false, now)
			if steps > 30 || placement.Survives(ring.Sites(c.all()), c.needed()).Min(least) != least {
				t.Fatalf("step %d, %v, gives %+v on %v", steps, commands, c, nodes)
			}
		}
		if classes == 1 && len(p.crowded(&c)) > 0 {
			t.Fatalf("%+v stays crowded on %v", c, nodes)
		}
	}
}

// No layout of 3+1 survives one of two racks. Two fragments in each would be the most even, but the
// second rack has only one machine.
func TestSurvivingAMachineComesBeforeEvenRacks(t *testing.T) {
	for name, c := range map[string]struct {
		members []Replica
		perRack int // 0: the ring's limit
		target  dfs.ServerID
	}{
		"a stripe on four machines stays":        {members: goodMembers(1, 2, 3, 4)},
		"it stays despite a limit of its own":    {members: goodMembers(1, 2, 3, 4), perRack: 2},
		"a stripe on three machines spreads out": {members: goodMembers(1, 2, 4, 5), target: 3},
	} {
		var nodes []placement.Node
		for i, m := range "abcddd" {
			nodes = append(nodes, placement.Node{ID: dfs.ServerID(i + 1), Machine: string(m), Rack: fmt.Sprint(m == 'd'), Weight: 1})
		}
		p := New(placement.NewPlacer(nodes, placement.Options{}), Limits{})
		perRack := cmp.Or(c.perRack, p.placer.Ring().PerRack("", dfs.Code{Data: 3, Parity: 1}))
		p.Observe(Chunk{ID: 1, Want: 4, Data: 3, Members: c.members, PerRack: perRack, PerMachine: p.placer.Ring().PerMachine("", 4, 3, perRack)})
		if got := append(p.Next(time.Unix(1, 0)), Command{})[0]; got.Target != c.target {
			t.Errorf("%s: got %v", name, got)
		}
	}
}

func TestSpreadingIsPaced(t *testing.T) {
	p, now := machinePlanner("aaaab"), time.Unix(1, 0)
	p.Observe(Chunk{ID: 1, Want: 2, Size: 4 * moveRate, Members: goodMembers(1, 2)})
	p.Observe(Chunk{ID: 2, Want: 2, Size: 4 * moveRate, Members: goodMembers(3, 4)})
	p.AwaitReport(5, true, now.Add(2*time.Second-returnGrace))
	for step, want := range []int{0, 1, 0, 1} {
		if got := p.Next(now.Add(time.Duration(2*step) * time.Second)); len(got) != want {
			t.Errorf("step %d has the commands %v", step, got)
		}
	}
}

func TestFragmentTargetsOnMachines(t *testing.T) {
	for _, c := range []struct {
		machines string
		last     Health
		want     dfs.ServerID
	}{
		{"abcdaaae", Draining, 8},
		{"aabcaaab", Draining, 8},
		{"aabcaaab", Dead, 8},
		{"aabca", Dead, 5},
		{"aabca", Draining, 0},
	} {
		p, stripe := machinePlanner(c.machines), stripeOn(Good, Good, Good, c.last)
		p.placer.Set(placement.Node{ID: 4})
		stripe.PerMachine = 1
		p.Observe(stripe)
		if got := append(p.Next(time.Unix(1, 0)), Command{})[0]; got.Target != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}

func TestSketchesKeepMachines(t *testing.T) {
	spaces := []Space{
		{Server: 1, Machine: "a", Used: 100, Free: 900, Open: true},
		{Server: 2, Machine: "b", Used: 900, Free: 100, Open: true},
		{Server: 3, Machine: "a", Free: 1000, Open: true},
	}
	s, c := NewSketch(spaces), Chunk{Want: 2, Size: 1, PerMachine: 1, Members: goodMembers(1, 2)}
	if m, ok := s.Rebalance(&c); ok {
		t.Errorf("rebalancing makes the move %+v", m)
	}
	c.Members[1].Health = Draining
	if s.Replace(&c); s.Lack != LackMachines {
		t.Errorf("a drain has the lack %d", s.Lack)
	}
}

// The planner added and dropped a replica without a pause until its server had reported.
func TestTrimWaitsForTheOtherMachine(t *testing.T) {
	for health, want := range map[Health]int{Away: 0, Dead: 1} {
		p := machinePlanner("aab")
		p.Observe(Chunk{ID: 1, Want: 2, Members: append(goodMembers(1, 2), Replica{3, health}), AwaitsReport: health == Away})
		if got := p.Next(time.Unix(1, 0)); len(got) != want {
			t.Errorf("with a member that is %v, the commands are %v", health, got)
		}
	}
}
