package testcluster

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/suite"
	"dfs/master"
)

// TestDrainUnderFaults drains a chunkserver while a client appends and syncs, the master restarts,
// and one of the target chunkservers dies. Nothing is lost, and the server ends up empty.
func TestDrainUnderFaults(t *testing.T) {
	suite.Long(t)
	cfg := Config{Chunkservers: 6, Master: func(c *master.Config) { c.DeadAfter = 10 * time.Second }}
	inMemory(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		files := map[string][]byte{}
		for i := range 12 {
			path := fmt.Sprintf("/f%d", i)
			files[path] = pattern(dfs.MiB+i, uint64(i))
			mustWriteFile(ctx, t, c, path, files[path])
		}
		a := appendAll(ctx, t, c, "/log")
		first, err := c.Admin().Chunks(ctx, "/log")
		if err != nil {
			t.Fatal(err)
		}
		id := first[0].Replicas[0].Server // the primary of the writer's chunk
		victim := cl.index(t, id)
		if plan, err := c.Admin().DrainChunkserver(ctx, id, client.DrainOptions{}); err != nil || plan.Replicas == 0 {
			t.Fatalf("drain: %+v, %v", plan, err)
		}
		if err := cl.KillMaster(ctx); err != nil {
			t.Fatal(err)
		}
		if err := cl.StartMaster(ctx); err != nil {
			t.Fatal(err)
		}
		cl.kills(ctx, t, (victim+1)%6)
		eventually(t, 10*time.Minute, "empty", func() bool {
			r, err := c.Admin().ClusterReport(ctx)
			if err != nil {
				return false
			}
			i := slices.IndexFunc(r.Servers, func(s client.ServerReport) bool { return s.Server == id })
			return !r.SafeMode && r.Servers[i].Draining && r.Servers[i].ChunksLeft == 0 && r.RepairsScanned && r.UnderReplicated == 0 && r.Servers[i].Chunks == 0
		})
		a.stop()
		cl.kills(ctx, t, victim) // for good
		files["/log"] = a.written
		for path, want := range files {
			wantContent(ctx, t, c, path, want)
			chunks, err := c.Admin().Chunks(ctx, path)
			if err != nil {
				t.Fatal(err)
			}
			for _, k := range chunks {
				if len(k.Replicas) != 3 || slices.ContainsFunc(k.Replicas, func(r client.ReplicaInfo) bool { return r.Server == id || r.State != client.ReplicaValid }) {
					t.Errorf("%s: chunk %d has %+v", path, k.Index, k.Replicas)
				}
			}
		}
	})
}

// appender writes to the end of a file, and syncs, until it is stopped.
type appender struct {
	end     chan struct{}
	wg      sync.WaitGroup
	written []byte // to be read after stop
}

func appendAll(ctx context.Context, t *testing.T, c *client.Client, path string) *appender {
	t.Helper()
	f, err := c.CreateFile(ctx, path, os.O_WRONLY|os.O_APPEND, 0o644, client.CreateOptions{ChunkSize: dfs.MinChunkSize, Large: true})
	if err != nil {
		t.Fatal(err)
	}
	a := &appender{end: make(chan struct{})}
	write := func(i uint64) {
		part := bytes.Repeat([]byte{byte(i)}, 5000)
		if _, err := f.Write(part); err != nil {
			t.Errorf("append %d: %v", i, err)
		}
		if err := f.Sync(ctx); err != nil {
			t.Errorf("sync %d: %v", i, err)
		}
		a.written = append(a.written, part...)
	}
	write(0)
	a.wg.Go(func() {
		tick := time.NewTicker(200 * time.Millisecond)
		defer tick.Stop()
		for i := uint64(1); ; i++ {
			select {
			case <-a.end:
				if err := f.Close(); err != nil {
					t.Error(err)
				}
				return
			case <-tick.C:
				write(i)
			}
		}
	})
	return a
}

func (a *appender) stop() {
	close(a.end)
	a.wg.Wait()
}
