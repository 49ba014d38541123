package placement

import (
	"strings"
	"testing"

	"dfs/internal/dfs"
)

// placerAt returns a placer with a server for each word, which has a letter for its rack, one for
// its machine, and then its class.
func placerAt(servers string) (p *Placer, ids []dfs.ServerID) {
	var nodes []Node
	for i, word := range strings.Fields(servers) {
		ids = append(ids, dfs.ServerID(i+1))
		nodes = append(nodes, Node{ID: ids[i], Weight: 1, Rack: word[:1], Machine: word[1:2], Class: word[2:]})
	}
	return NewPlacer(nodes, Options{}), ids
}

func TestSurvives(t *testing.T) {
	for _, c := range []struct {
		copies string
		need   int
		want   Margin
	}{
		{"", 1, Margin{}},
		{"A1 A1 A1", 1, Margin{2, 0, 0}},
		{"A1 A2 B3", 1, Margin{2, 2, 1}},
		{"A1 B2 C3 A1 B2 C3", 4, Margin{2, 1, 1}},
		{"C6 B5 B4 A3 A2 A1", 4, Margin{2, 2, 0}},
		{"A1 B2 C3", 4, Margin{}},
	} {
		p, ids := placerAt(c.copies)
		if got := Survives(p.ring.Sites(ids), c.need); got != c.want {
			t.Errorf("%+v: got %+v", c, got)
		}
	}
}

func TestReplicasSpreadOverMachines(t *testing.T) {
	for _, c := range []struct {
		servers           string
		away              []dfs.ServerID
		machines, outside int
	}{
		{"A1 A1 A1 A1", nil, 1, 0},
		{"A1 A1 A1 A1 A2", nil, 2, 0},
		{"A1 A1 A1 A2 A2 A3", nil, 3, 0},
		{"A1 A1 A1 A2 A2 A3", []dfs.ServerID{6}, 2, 0},
		{"A1 A1 A1 A2 A2 A3", []dfs.ServerID{4, 5, 6}, 1, 0},
		{"A1 A1 A2 A2 A3ssd", nil, 2, 0},
		{"A1 A1 A1 A2ssd A3ssd", nil, 2, 1},
	} {
		p, _ := placerAt(c.servers)
		for chunk := range dfs.ChunkID(30) {
			got, outside := p.Choose(Request{Chunk: chunk, Replicas: 3, Exclude: c.away}).Replicas, 0
			for _, id := range got {
				if p.ring.Outside("", id) {
					outside++
				}
			}
			v := p.ring.Judge(got, 1, p.ring.ReplicaSpread("", 3))
			if len(got) != 3 || v.Machines != c.machines-1 || outside != c.outside || v.Misplaced() != (c.away != nil) {
				t.Fatalf("%+v: got %v, %+v", c, got, v)
			}
		}
	}
}
