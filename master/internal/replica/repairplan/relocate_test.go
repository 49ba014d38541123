package repairplan

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/master/internal/replica/placement"
)

// classPlanner returns a planner for servers 1, 2, 3 … that are given as class/rack[/full].
func classPlanner(servers string) *Planner {
	var nodes []placement.Node
	for i, text := range strings.Fields(servers) {
		f := strings.Split(text, "/")
		nodes = append(nodes, placement.Node{ID: dfs.ServerID(i + 1), Weight: 1, Class: f[0], Rack: f[1], Fill: 0.99 * float64(len(f)-2)})
	}
	return New(placement.NewPlacer(nodes, placement.Options{}), Limits{})
}

func goodMembers(ids ...dfs.ServerID) (members []Replica) {
	for _, id := range ids {
		members = append(members, Replica{Server: id})
	}
	return members
}

// Each chunk begins on the servers 1 to 3, and the planner's commands are carried out until it has
// none.
func TestRelocation(t *testing.T) {
	for name, c := range map[string]struct {
		servers, class string
		data, perRack  int
		want           string // the classes of the members in the end
		standing       Standing
	}{
		"replicas":                {"/a /a /a hdd/a hdd/a hdd/a", "hdd", 0, 0, "[hdd hdd hdd]", InClass},
		"fragments":               {"/a /a /a hdd/a hdd/a hdd/a", "hdd", 2, 0, "[hdd hdd hdd]", InClass},
		"no servers":              {"/a /a /a /a", "hdd", 0, 0, "[  ]", NoServers},
		"no default class":        {"ssd/a ssd/a hdd/a hdd/a", "", 0, 0, "[hdd ssd ssd]", InClass},
		"too few":                 {"/a /a /a hdd/a hdd/a", "hdd", 0, 0, "[ hdd hdd]", TooFewServers},
		"full":                    {"/a /a /a hdd/a hdd/a/full hdd/a/full", "hdd", 0, 0, "[  hdd]", ClassFull},
		"one rack":                {"/a /b /b hdd/b hdd/b hdd/b", "hdd", 0, 0, "[ hdd hdd]", TooFewRacks},
		"too few racks, stripe":   {"/a /b /c hdd/a hdd/b hdd/b", "hdd", 2, 1, "[ hdd hdd]", TooFewRacks},
		"racks that came later":   {"/a /b /c hdd/a hdd/b hdd/b", "hdd", 2, 0, "[ hdd hdd]", TooFewRacks},
		"a second rack elsewhere": {"ssd/a ssd/a ssd/a /b", "ssd", 0, 0, "[ ssd ssd]", TooFewRacks},
	} {
		p, now := classPlanner(c.servers), time.Unix(1, 0)
		chunk := Chunk{ID: 7, Want: 3, Size: 1, Class: c.class, Data: c.data, PerRack: c.perRack, Members: goodMembers(1, 2, 3)}
		for steps := 0; ; steps++ {
			p.Observe(chunk)
			commands := p.Next(now)
			if len(commands) == 0 {
				break
			}
			switch cmd := commands[0]; {
			case steps > 6:
				t.Fatalf("%s: the planner goes on with %v", name, cmd)
			case cmd.Kind == Reconfigure:
				chunk.Members = goodMembers(cmd.Replicas...)
			case c.data > 0:
				chunk.Members[cmd.Fragment].Server = cmd.Target
			default:
				chunk.Members = goodMembers(Joined(chunk, cmd.Target)...)
			}
			p.Done(chunk.ID, commands[0].Target, false, now)
		}
		var got []string
		for _, id := range chunk.all() {
			got = append(got, p.placer.Ring().Class(id))
		}
		if slices.Sort(got); fmt.Sprint(got) != c.want || p.Standing(&chunk) != c.standing {
			t.Errorf("%s: the chunk ends on %q with the standing %d, want %s and %d", name, got, p.Standing(&chunk), c.want, c.standing)
		}
	}
}

func TestRelocationsYieldAndArePaced(t *testing.T) {
	p, now := classPlanner("/a /a /a hdd/a"), time.Unix(1, 0)
	for id := range dfs.ChunkID(2) {
		p.Observe(Chunk{ID: id + 1, Want: 1, Size: 4 * moveRate, Class: "hdd", Members: goodMembers(dfs.ServerID(id + 1))})
	}
	p.Observe(Chunk{ID: 9, Want: 2, Size: 1, Members: goodMembers(3)})
	for _, step := range []struct {
		after time.Duration
		chunk dfs.ChunkID // 0: none
	}{{0, 9}, {0, 1}, {2 * time.Second, 0}, {2 * time.Second, 2}} {
		now = now.Add(step.after)
		commands := p.Next(now)
		if len(commands) != btoi(step.chunk != 0) || step.chunk != 0 && commands[0].Chunk != step.chunk {
			t.Fatalf("got %v, want a copy of chunk %d", commands, step.chunk)
		}
		for _, c := range commands {
			p.Done(c.Chunk, c.Target, false, now)
		}
	}
}

// A repair waits for the busy servers of its class, unless only one replica is left.
func TestRepairLeavesItsClassOnlyIfItMust(t *testing.T) {
	p := classPlanner("ssd/a ssd/a ssd/a /a")
	for good, want := range map[int]dfs.ServerID{2: 0, 1: 4} {
		task, _ := p.assess(Chunk{ID: 1, Want: good + 1, Class: "ssd", Members: goodMembers(1, 2)[:good]})
		if got := p.freeTarget(task, []dfs.ServerID{2, 3}); got != want {
			t.Errorf("with %d good replicas the target is %d, want %d", good, got, want)
		}
	}
}

func TestSketchesKeepToClasses(t *testing.T) {
	space := func(id dfs.ServerID, class string, used int64) Space {
		return Space{Server: id, Class: class, Used: used, Free: 1000 - used, Open: true}
	}
	spaces := []Space{space(1, "ssd", 800), space(2, "ssd", 600), space(3, "", 100), space(4, "", 100)}
	s := NewSketch(spaces)
	if fullest, emptiest := s.Fill(); fullest != 80 || emptiest != 60 {
		t.Errorf("the fill is %d to %d", emptiest, fullest)
	}
	if m, ok := s.Rebalance(&Chunk{Want: 1, Size: 100, Class: "ssd", Members: goodMembers(1)}); !ok || m.To != 2 {
		t.Errorf("the first move is %+v, %v", m, ok)
	}
	if m, ok := s.Rebalance(&Chunk{Want: 1, Size: 100, Class: "ssd", Members: goodMembers(1)}); ok {
		t.Errorf("a balanced class gets the move %+v", m)
	}
	s = NewSketch(spaces)
	if s.Replace(&Chunk{Want: 1, Size: 100, Class: "ssd", Members: []Replica{{1, Draining}}}); !s.targets[2] {
		t.Errorf("a drain goes to %v", s.targets)
	}
}

// Relocations went on until a heartbeat showed that their target was beyond its limit.
func TestRelocationsDoNotOvershoot(t *testing.T) {
	p, now, moved := classPlanner("/a hdd/a"), time.Unix(1, 0), 0
	p.placer.Set(placement.Node{ID: 2, Weight: 1, Class: "hdd", Rack: "a", Fill: 0.915, SpaceBytes: 100 * dfs.MiB})
	for id := range dfs.ChunkID(10) {
		p.Observe(Chunk{ID: id + 1, Want: 1, Size: dfs.MiB, Class: "hdd", Members: goodMembers(1)})
	}
	for range 10 {
		for _, c := range p.Next(now) {
			p.Done(c.Chunk, c.Target, false, now)
			moved++
		}
	}
	if moved != 3 {
		t.Errorf("%d chunks have moved, but three fit", moved)
	}
	if len(p.Next(now.Add(UsageDelay))) == 0 {
		t.Error("nothing moves although later heartbeats show free space")
	}
}

func TestRelocationCountsItsOwnSize(t *testing.T) {
	for size, want := range map[int64]int{3 * dfs.MiB: 1, 4 * dfs.MiB: 0} {
		p := classPlanner("/a hdd/a")
		p.placer.Set(placement.Node{ID: 2, Weight: 1, Class: "hdd", Rack: "a", Fill: 0.915, SpaceBytes: 100 * dfs.MiB})
		p.Observe(Chunk{ID: 1, Want: 1, Size: size, Class: "hdd", Members: goodMembers(1)})
		if got := p.Next(time.Unix(1, 0)); len(got) != want {
			t.Errorf("a chunk of %d bytes gets the commands %v, want %d", size, got, want)
		}
	}
}
