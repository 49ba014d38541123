package repairplan

import (
	"testing"

	"dfs/internal/dfs"
)

func TestReplace(t *testing.T) {
	space := func(id dfs.ServerID, rack string, free int64) Space {
		return Space{Server: id, Rack: rack, Used: 1000 - free, Free: free, Open: id != 1}
	}
	chunk := func(want int, members ...Replica) Chunk { return Chunk{ID: 1, Want: want, Size: 100, Members: members} }
	for _, c := range []struct {
		name     string
		spaces   []Space
		chunk    Chunk
		lack     Lack
		replicas int64
	}{
		{
			"to the emptiest",
			[]Space{space(1, "a", 0), space(2, "a", 500), space(3, "a", 500), space(4, "a", 200), space(5, "a", 800)},
			chunk(3, Replica{1, Draining}, Replica{2, Good}, Replica{3, Good}), LackNothing, 1,
		},
		{
			"no other server",
			[]Space{space(1, "a", 0), space(2, "a", 500), space(3, "a", 500)},
			chunk(3, Replica{1, Draining}, Replica{2, Good}, Replica{3, Good}), LackServers, 0,
		},
		{
			"a full one",
			[]Space{space(1, "a", 0), space(2, "a", 500), space(3, "a", 500), space(4, "a", 149)},
			chunk(3, Replica{1, Draining}, Replica{2, Good}, Replica{3, Good}), LackSpace, 0,
		},
		{
			"just enough",
			[]Space{space(1, "a", 0), space(2, "a", 500), space(3, "a", 500), space(4, "a", 150)},
			chunk(3, Replica{1, Draining}, Replica{2, Good}, Replica{3, Good}), LackNothing, 1,
		},
		{
			"the last of its rack",
			[]Space{space(1, "b", 0), space(2, "a", 500), space(3, "a", 500), space(4, "a", 500)},
			chunk(3, Replica{1, Draining}, Replica{2, Good}, Replica{3, Good}), LackRacks, 0,
		},
		{
			"not the last of its rack",
			[]Space{space(1, "b", 0), space(2, "a", 500), space(3, "a", 500), space(4, "a", 900), space(5, "b", 500)},
			chunk(3, Replica{1, Draining}, Replica{2, Good}, Replica{3, Good}), LackNothing, 1,
		},
		{"the only replica", []Space{space(1, "b", 0), space(2, "a", 500)}, chunk(1, Replica{1, Draining}), LackNothing, 1},
		{
			"another one lost, too",
			[]Space{space(1, "a", 0), space(2, "a", 500), space(3, "a", 500), space(4, "a", 500)},
			chunk(3, Replica{1, Draining}, Replica{2, Good}, Replica{9, Dead}), LackNothing, 2,
		},
		{
			"enough without it",
			[]Space{space(1, "a", 0), space(2, "a", 500), space(3, "a", 500)},
			chunk(2, Replica{1, Draining}, Replica{2, Good}, Replica{3, Good}), LackNothing, 0,
		},
	} {
		s := NewSketch(c.spaces)
		s.Replace(&c.chunk)
		if s.Lack != c.lack || s.Replicas != c.replicas || s.Bytes != 100*c.replicas || (s.Lack != LackNothing) != (s.Want == c.chunk.Want) {
			t.Errorf("%s: lack %d of %d, %d replicas, %d bytes", c.name, s.Lack, s.Want, s.Replicas, s.Bytes)
		}
	}
	s := NewSketch([]Space{space(1, "a", 0), space(2, "a", 500), space(3, "a", 700)})
	for range 4 {
		c := chunk(1, Replica{1, Draining})
		s.Replace(&c)
	}
	if fullest, emptiest := s.Fill(); fullest != 60 || emptiest != 60 || s.Targets() != 2 {
		t.Errorf("four replicas fill %d servers from %d to %d %%", s.Targets(), emptiest, fullest)
	}
}
