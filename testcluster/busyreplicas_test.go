package testcluster

import (
	"context"
	"sync"
	"testing"
	"time"

	"dfs/chunkserver"
	"dfs/client"
	"dfs/internal/dfs"
)

// TestBusyReplicas: readers keep to their rack until its replica is crowded, and a frozen replica
// that a busy one has sent them to delays them no more than any other.
func TestBusyReplicas(t *testing.T) {
	const size, near = 4 * dfs.MiB, 0
	racks := []string{near: "near", "far", "far"}
	cfg := Config{
		Chunkservers: len(racks),
		Chunkserver:  func(i int, c *chunkserver.Config) { c.Rack = racks[i] },
		Client:       func(c *client.Config) { c.Rack = "near" },
	}
	inMemory(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		var clients []*client.Client
		for range 8 {
			clients = append(clients, cl.dial(ctx, t))
		}
		writeMarked(ctx, t, clients[0], "/hot", size)
		time.Sleep(5 * time.Second) // all replicas learn that the writes are committed
		for i := range racks {
			cl.Net.SetRate(ChunkserverHost(i), paperLink)
		}
		// read has n clients read the file at once. It returns the MiB that each server has sent.
		read := func(n int) (mib [3]int64, took time.Duration) {
			var before [3]int64
			for i := range racks {
				before[i], _ = cl.Net.Carried(ChunkserverHost(i))
			}
			began := time.Now()
			var wg sync.WaitGroup
			for _, c := range clients[:n] {
				wg.Go(func() {
					if err := readMarked(ctx, c, "/hot", make([]byte, size), 0); err != nil {
						t.Error(err)
					}
				})
				time.Sleep(10 * time.Millisecond)
			}
			wg.Wait()
			for i := range racks {
				sent, _ := cl.Net.Carried(ChunkserverHost(i))
				mib[i] = (sent - before[i]) / dfs.MiB
			}
			return mib, time.Since(began)
		}
		if mib, _ := read(3); mib != [3]int64{near: 3 * size / dfs.MiB} {
			t.Errorf("three readers got %v MiB from the servers, want all from the first", mib)
		}
		mib, _ := read(8)
		if mib[1] == 0 || mib[2] == 0 || mib[near] < max(mib[1], mib[2]) || mib[0]+mib[1]+mib[2] != 8*size/dfs.MiB {
			t.Errorf("eight readers got %v MiB from the servers, want some from each, most from the first, and none twice", mib)
		}
		check(t, cl.PauseChunkserver(ctx, 1))
		alone := 8 * size * time.Second / paperLink // what the near server would need for all
		if mib, took := read(8); mib[2] == 0 || took > alone {
			t.Errorf("with a frozen replica, eight readers got %v MiB in %v, want less than %v", mib, took, alone)
		}
		check(t, cl.ResumeChunkserver(ctx, 1))
	})
}
