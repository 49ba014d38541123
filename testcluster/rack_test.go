package testcluster

import (
	"context"
	"fmt"
	"testing"
	"time"

	"dfs/chunkserver"
	"dfs/client"
	"dfs/internal/dfs"
)

// TestRackOfAClient: a client that knows its rack and has no local chunkserver places first
// replicas on each of the rack's chunkservers in turn, and reads from that rack.
func TestRackOfAClient(t *testing.T) {
	racks := []string{"far", "near", "far", "near"}
	cfg := Config{
		Chunkservers: len(racks),
		Chunkserver:  func(i int, c *chunkserver.Config) { c.Rack = racks[i] },
		Client:       func(c *client.Config) { c.Rack = "near" },
	}
	inMemory(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		time.Sleep(time.Second) // all are registered
		c := cl.dial(ctx, t)
		first := map[int]int{}
		for i := range 32 {
			path := fmt.Sprintf("/f%d", i)
			want := pattern(50_000, uint64(i))
			mustWriteFile(ctx, t, c, path, want)
			chunks, err := c.Admin().Chunks(ctx, path)
			check(t, err)
			first[cl.index(t, chunks[0].Replicas[0].Server)]++
			for k, r := range chunks[0].Replicas { // reads continue without the other replicas
				if n := cl.index(t, r.Server); k > 0 && racks[n] == "far" && i == 0 {
					check(t, cl.PauseChunkserver(ctx, n))
					begun := time.Now()
					wantContent(ctx, t, c, path, want)
					if took := time.Since(begun); took > dfs.ReaderStall/2 {
						t.Errorf("a read went to another rack: it took %v", took)
					}
					check(t, cl.ResumeChunkserver(ctx, n))
				}
			}
		}
		if first[1]+first[3] != 32 || first[1] == 0 || first[3] == 0 {
			t.Errorf("first replicas by chunkserver: %v, racks %v", first, racks)
		}
	})
}
