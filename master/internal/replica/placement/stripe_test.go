package placement

import (
	"testing"

	"dfs/internal/dfs"
)

func TestPerRack(t *testing.T) {
	p := NewPlacer(cluster(12, 3, equal), Options{})
	for chunk := range dfs.ChunkID(200) {
		first := p.Choose(Request{Chunk: chunk, Replicas: 3, PerRack: 2}).Replicas
		rest := p.Choose(Request{Chunk: chunk, Replicas: 4, PerRack: 2, Existing: first})
		perRack := map[string]int{}
		for _, id := range append(first, rest.Replicas...) {
			rack, _ := p.Ring().Rack(id)
			if perRack[rack]++; perRack[rack] > 2 {
				t.Fatalf("chunk %d has too many servers in rack %s: %v and %v", chunk, rack, first, rest.Replicas)
			}
		}
		if rest.Short != 1 {
			t.Fatalf("chunk %d lacks %d servers, but three racks have room for all but one", chunk, rest.Short)
		}
	}
}
