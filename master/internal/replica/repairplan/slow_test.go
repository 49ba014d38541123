package repairplan

import (
	"fmt"
	"testing"

	"dfs/internal/dfs"
	"dfs/master/internal/replica/placement"
)

// Server 4 has a complete copy of a chunk that should have three replicas.
func TestReplacingSlow(t *testing.T) {
	const oneRack = "/a /a /a /a /a"
	type ids = []dfs.ServerID
	away := Replica{5, Away}
	for name, c := range map[string]struct {
		servers string
		members []Replica
		slow    ids
		want    string
	}{
		"one is slow":       {oneRack, goodMembers(1, 2, 3), ids{1}, "[2 3 4]"},
		"a fast one leads":  {oneRack, goodMembers(1, 2, 3), ids{1, 2}, "[3 1 4]"},
		"only a stray":      {oneRack, goodMembers(1, 2, 3), ids{5}, "[]"},
		"alone in its rack": {"/b /a /a /a", goodMembers(1, 2, 3), ids{1}, "[]"},
		"it is away":        {oneRack, append(goodMembers(1, 2), away), ids{5}, "[]"},
		"a fourth is away":  {oneRack, append(goodMembers(1, 2, 3), away), ids{1}, "[]"},
	} {
		got := classPlanner(c.servers).ReplacingSlow(Chunk{ID: 7, Want: 3, Members: c.members, Slow: c.slow}, 4)
		if fmt.Sprintf("%d", got) != c.want {
			t.Errorf("%s: got %d, want %s", name, got, c.want)
		}
	}
}

func TestNothingMovesToASlowServer(t *testing.T) {
	for _, slow := range []bool{false, true} {
		nodes := []placement.Node{{ID: 1, Weight: 1, Fill: 0.7}, {ID: 2, Weight: 1, Slow: slow}}
		p := New(placement.NewPlacer(nodes, placement.Options{}), Limits{})
		c := Chunk{ID: 7, Want: 1, Size: 1, Members: goodMembers(1), Slow: []dfs.ServerID{1}}
		if moves, rejoins := p.leavesSlow(&task{chunk: c}), p.ReusesStray(&c, 2); moves == slow || rejoins == slow {
			t.Errorf("the target is slow: %v; it gets a copy: %v; its stray rejoins: %v", slow, moves, rejoins)
		}
	}
}
