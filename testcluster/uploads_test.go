package testcluster

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/chunkserver"
	"dfs/internal/dfs"
	"dfs/internal/suite"
	"dfs/master"
)

// logLines collects the log lines of all nodes that contain one of the texts.
type logLines struct {
	texts []string
	mu    sync.Mutex
	lines []string // guarded by mu
}

func (l *logLines) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, text := range l.texts {
		if strings.Contains(string(p), text) {
			l.lines = append(l.lines, string(p))
		}
	}
	return len(p), nil
}

// TestParallelUploads has a hundred clients write files at once. Three chunkservers forward the
// data to each other in all directions, with little buffer space. None may be considered dead, and
// no chunk may need a new configuration.
func TestParallelUploads(t *testing.T) {
	suite.Long(t)
	const uploads, size = 100, dfs.MiB
	seen := &logLines{texts: []string{"next replica in the chain failed", "replica rejected", "cannot synchronize replica", "chunk reconfigured"}}
	log := hclog.New(&hclog.LoggerOptions{Level: hclog.Info, Output: seen})
	cfg := Config{
		Chunkservers: 3,
		Master:       func(c *master.Config) { c.Logger = log },
		Chunkserver:  func(_ int, c *chunkserver.Config) { c.Logger, c.StreamWindow = log, 2*dfs.MiB },
	}
	inMemory(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		for i := range cl.Chunkservers() {
			for j := range i { // delay forwarded data, so that it piles up
				cl.Net.SetDelay(ChunkserverHost(i), ChunkserverHost(j), 10*time.Millisecond)
				cl.Net.SetDelay(ChunkserverHost(j), ChunkserverHost(i), 10*time.Millisecond)
			}
		}
		want := pattern(size, 1)
		var wg sync.WaitGroup
		for i := range uploads {
			c, err := cl.Client(ctx, fmt.Sprint("upload ", i))
			if err != nil {
				t.Fatal(err)
			}
			wg.Go(func() {
				defer c.Close()
				path := fmt.Sprint("/f", i)
				if err := c.WriteFile(ctx, path, want, 0o644); err != nil {
					t.Errorf("write %s: %v", path, err)
				}
				if i%10 > 0 {
					return
				}
				if got, err := c.ReadFile(ctx, path); err != nil || !bytes.Equal(got, want) {
					t.Errorf("read %s: %d bytes, %v", path, len(got), err)
				}
			})
		}
		wg.Wait()
		seen.mu.Lock()
		defer seen.mu.Unlock()
		if len(seen.lines) > 0 {
			t.Errorf("%d times a server was taken for dead or a chunk reconfigured, first: %s", len(seen.lines), seen.lines[0])
		}
	})
}
