package testcluster

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/chunkserver"
	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/suite"
	"dfs/master"
)

// slowLink is 5 Mbit/s, in bytes per second.
const slowLink = 5_000_000 / 8

// transfer runs f, which moves n bytes over a host's link, and checks that it takes little more
// time and traffic than necessary.
func (c *Cluster) transfer(t *testing.T, what, host string, n int64, f func()) {
	t.Helper()
	sent, received := c.Net.Carried(host)
	begun := time.Now()
	f()
	took := time.Since(begun)
	s, r := c.Net.Carried(host)
	carried, ideal := max(s-sent, r-received), time.Duration(n)*time.Second/slowLink
	t.Logf("%s: %.2f times the bytes, %.2f times the time", what, float64(carried)/float64(n), took.Seconds()/ideal.Seconds())
	if carried > n+n/10 {
		t.Errorf("%s: the link carried %d bytes for %d", what, carried, n)
	}
	if took > ideal+ideal/5 {
		t.Errorf("%s: %d bytes took %v, the link needs %v", what, n, took, ideal)
	}
}

// TestSlowClientLink: over 5 Mbit/s a client writes and reads at the link's speed, and hardly sends
// anything twice.
func TestSlowClientLink(t *testing.T) {
	suite.Long(t)
	const size = 8 * dfs.MiB // at least the amount in flight at a time
	for _, kind := range []struct {
		name   string
		config func(*client.Config)
	}{{"mount", likeMounts}, {"SDK", nil}, {"lanes", func(c *client.Config) { c.DataConns = 4 }}} {
		t.Run(kind.name, func(t *testing.T) {
			inMemory(t, Config{Client: kind.config}, func(ctx context.Context, t *testing.T, cl *Cluster) {
				c := cl.dial(ctx, t)
				host := ClientHost(0)
				cl.Net.SetRate(host, slowLink)
				want := pattern(size, 1)
				cl.transfer(t, "write", host, size, func() { mustWriteFile(ctx, t, c, "/f", want) })
				cl.transfer(t, "read at once", host, size, func() { wantContent(ctx, t, c, "/f", want) })
				f, err := c.Open(ctx, "/f")
				check(t, err)
				cl.transfer(t, "read in order", host, size, func() {
					var got bytes.Buffer
					if _, err := io.Copy(&got, struct{ io.Reader }{f}); err != nil || !bytes.Equal(got.Bytes(), want) {
						t.Errorf("%d bytes, %v", got.Len(), err)
					}
				})
				_, err = f.Seek(0, io.SeekStart)
				check(t, err)
				cl.transfer(t, "copy", host, size, func() {
					var got bytes.Buffer
					if _, err := f.WriteTo(&got); err != nil || !bytes.Equal(got.Bytes(), want) {
						t.Errorf("%d bytes, %v", got.Len(), err)
					}
				})
				check(t, f.Close())
			})
		})
	}
}

// TestSlowChunkserverLink: a chunkserver behind 5 Mbit/s keeps its replicas, and is sent hardly
// anything twice, while many clients write through it.
func TestSlowChunkserverLink(t *testing.T) {
	suite.Long(t)
	const uploads, size = 24, 2 * dfs.MiB
	seen := &logLines{texts: []string{"next replica in the chain failed", "replica rejected", "cannot synchronize replica", "chunk reconfigured"}}
	log := hclog.New(&hclog.LoggerOptions{Level: hclog.Info, Output: seen})
	cfg := Config{
		Chunkservers: 3, Client: likeMounts,
		Master:      func(c *master.Config) { c.Logger = log },
		Chunkserver: func(_ int, c *chunkserver.Config) { c.Logger = log },
	}
	inMemory(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		host := ChunkserverHost(1)
		cl.Net.SetRate(host, slowLink)
		want := pattern(size, 1)
		clients := make([]*client.Client, uploads)
		for i := range clients {
			clients[i] = cl.dial(ctx, t)
		}
		cl.transfer(t, "uploads", host, uploads*size, func() {
			var wg sync.WaitGroup
			for i, c := range clients {
				wg.Go(func() {
					if err := c.WriteFile(ctx, fmt.Sprint("/f", i), want, 0o644); err != nil {
						t.Error(err)
					}
				})
			}
			wg.Wait()
		})
		seen.mu.Lock()
		defer seen.mu.Unlock()
		if len(seen.lines) > 0 {
			t.Errorf("%d times a server was taken for dead or a chunk reconfigured, first: %s", len(seen.lines), seen.lines[0])
		}
	})
}

// TestFrameSlowerThanItsTimeout: a chunkserver keeps its replicas while a single frame is still
// arriving, wherever it is in the chain. That happens when many connections share a slow link.
func TestFrameSlowerThanItsTimeout(t *testing.T) {
	seen := &logLines{texts: []string{"next replica in the chain failed"}}
	log := hclog.New(&hclog.LoggerOptions{Level: hclog.Info, Output: seen})
	cfg := Config{Chunkservers: 3, Chunkserver: func(_ int, c *chunkserver.Config) { c.Logger, c.StallTimeout = log, time.Second }}
	inMemory(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		f, err := c.Create(ctx, "/f", 0o644)
		check(t, err)
		_, err = f.Write(pattern(dfs.FrameSize, 1))
		check(t, err)
		check(t, f.Sync(ctx))
		for i := range cl.servers {
			// A frame takes 10 s per slow hop. The last hop's timeout is 5 s, and the first one's
			// 7.5 s.
			cl.Net.SetRate(ChunkserverHost(i), dfs.FrameSize/10)
			_, err = f.WriteAt(pattern(dfs.FrameSize, 2), 0)
			check(t, err)
			check(t, f.Sync(ctx))
			cl.Net.SetRate(ChunkserverHost(i), 0)
		}
		check(t, f.Close())
		seen.mu.Lock()
		defer seen.mu.Unlock()
		if len(seen.lines) > 0 {
			t.Errorf("%d replicas were taken for failed, first: %s", len(seen.lines), seen.lines[0])
		}
	})
}

// TestSlowCopy: a lost replica is copied to a chunkserver behind 5 Mbit/s in one go.
func TestSlowCopy(t *testing.T) {
	suite.Long(t)
	const files, size = 6, 4 * dfs.MiB
	inMemory(t, Config{Master: func(c *master.Config) { c.DeadAfter = time.Second }}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		target := cl.servers[3].ID()
		check(t, cl.KillChunkserver(ctx, 3))
		for i := range files {
			mustWriteFile(ctx, t, c, fmt.Sprint("/f", i), pattern(size, uint64(i)))
		}
		check(t, cl.StartChunkserver(ctx, 3))
		host := ChunkserverHost(3)
		cl.Net.SetRate(host, slowLink)
		check(t, cl.KillChunkserver(ctx, 0))
		cl.transfer(t, "copies", host, files*size, func() {
			eventually(t, 5*time.Minute, "all replicas are there again", func() bool {
				for i := range files {
					chunks, err := c.Admin().Chunks(ctx, fmt.Sprint("/f", i))
					check(t, err)
					copied := false
					for _, r := range chunks[0].Replicas {
						copied = copied || r.Server == target
					}
					if !copied {
						return false
					}
				}
				return true
			})
		})
	})
}

// TestSlowCopyOfALargeChunk: the timeout of a copy grows with the chunk's size.
func TestSlowCopyOfALargeChunk(t *testing.T) {
	const size = 8 * dfs.MiB // 13 s
	cfg := Config{
		Master:      func(c *master.Config) { c.DeadAfter = time.Second },
		Chunkserver: func(_ int, c *chunkserver.Config) { c.CopyTimeout = time.Second }, // so a chunk of the usual size has 10 s
	}
	inMemory(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		check(t, cl.KillChunkserver(ctx, 3))
		f, err := c.CreateFile(ctx, "/f", os.O_RDWR|os.O_EXCL, 0o644, client.CreateOptions{ChunkSize: 2 * dfs.DefaultChunkSize})
		check(t, err)
		_, err = f.WriteAt(pattern(size, 1), 0)
		check(t, err)
		check(t, f.Close())
		check(t, cl.StartChunkserver(ctx, 3))
		cl.Net.SetRate(ChunkserverHost(3), slowLink)
		check(t, cl.KillChunkserver(ctx, 0))
		cl.transfer(t, "copy", ChunkserverHost(3), size, func() {
			eventually(t, 5*time.Minute, "copied", func() bool {
				chunks, err := c.Admin().Chunks(ctx, "/f")
				check(t, err)
				return slices.ContainsFunc(chunks[0].Replicas, func(r client.ReplicaInfo) bool { return cl.servers[3].ID() == r.Server })
			})
		})
	})
}
