package placement

import (
	"slices"
	"testing"

	"dfs/internal/dfs"
)

// TestSlow: a slow server gets a replica only when there are too few others, or none in another
// rack.
func TestSlow(t *testing.T) {
	for _, c := range []struct {
		servers, racks int
		want           bool
	}{{4, 4, false}, {4, 2, false}, {3, 3, true}} {
		nodes := cluster(c.servers, c.racks, equal)
		nodes[0].Slow = true
		p := NewPlacer(nodes, Options{})
		for i := range 100 {
			got := p.Choose(Request{Chunk: dfs.ChunkID(i), Replicas: 3, Near: nodes[0].ID})
			if got.Short > 0 || got.OneRack || slices.Contains(got.Replicas, nodes[0].ID) != c.want || got.Replicas[0] == nodes[0].ID {
				t.Fatalf("%+v: chunk %d is on %v, and %s is slow", c, i, got.Replicas, nodes[0].ID)
			}
		}
	}
	nodes := []Node{{ID: 1, Weight: 1, Rack: "a"}, {ID: 2, Weight: 1, Rack: "a"}, {ID: 3, Weight: 1, Rack: "b", Slow: true}}
	if got := NewPlacer(nodes, Options{}).Choose(Request{Chunk: 1, Replicas: 2}); got.OneRack {
		t.Errorf("the only server of another rack is slow, and all are in one: %v", got.Replicas)
	}
}

// TestUnreachable checks that partitioned servers share no chunk, unless IgnorePartitions is set.
func TestUnreachable(t *testing.T) {
	nodes := cluster(4, 2, equal)
	nodes[0].Unreachable, nodes[1].Unreachable = []dfs.ServerID{nodes[1].ID}, []dfs.ServerID{nodes[0].ID}
	p := NewPlacer(nodes, Options{})
	both := func(c Choice, existing ...dfs.ServerID) bool {
		all := append(existing, c.Replicas...)
		return slices.Contains(all, nodes[0].ID) && slices.Contains(all, nodes[1].ID)
	}
	for i := range 100 {
		id := dfs.ChunkID(i)
		if got := p.Choose(Request{Chunk: id, Replicas: 3}); got.Short > 0 || both(got) {
			t.Fatalf("chunk %d is on %v", i, got.Replicas)
		}
		if got := p.Choose(Request{Chunk: id, Replicas: 2, Existing: []dfs.ServerID{nodes[0].ID}}); got.Short > 0 || both(got, nodes[0].ID) {
			t.Fatalf("chunk %d of %s gets %v", i, nodes[0].ID, got.Replicas)
		}
		if got := p.Choose(Request{Chunk: id, Replicas: 4, IgnorePartitions: true}); got.Short > 0 {
			t.Fatalf("chunk %d is on %v", i, got.Replicas)
		}
	}
}
