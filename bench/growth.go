package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"dfs/bench/internal/stats"
	"dfs/client"
	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/testcluster"
)

// These rows measure the master's disk usage. They share one run on separate clusters, so that the
// work of other rows does not count.

// growthRows change the same files -changes times. Any growth is history, which no client can read.
func growthRows() []row {
	s := shared[growth]{run: measureGrowth}
	return []row{
		{
			name: "master's disk, 100 files changed again and again", unit: "MiB", target: 128, lower: true,
			run: s.metric(func(g *growth) float64 { return g.changed - 3*g.fresh }), rounds: 1,
		},
		{
			name: "list these 100 files", unit: "ms", target: 2, lower: true, rounds: 1,
			run: s.metric(func(g *growth) float64 { return g.list }), base: s.metric(func(g *growth) float64 { return g.freshList }),
		},
		{
			name: "master's disk, all of them deleted", unit: "MiB", target: 128, lower: true,
			run: s.metric(func(g *growth) float64 { return g.deleted }), rounds: 1,
		},
	}
}

// growth is the result of one run. Sizes cover the master's state and log, in MiB.
type growth struct {
	fresh     float64 // of a cluster that made the files and nothing else
	changed   float64 // when the last change is done
	deleted   float64 // when the files have been deleted
	freshList float64 // milliseconds
	list      float64 // after the changes or after re-creating the files, whichever ratio is worse
}

const grownFiles = 100

// idleDelay is how long a cluster stays idle before its idle state is measured.
const idleDelay = 10 * time.Second

func measureGrowth(ctx context.Context, e *env) (*growth, error) {
	g := new(growth)
	return g, e.withNewCluster(ctx, "fresh", 1, func(fresh *testcluster.Processes, c *client.Client) error {
		err := makeGrown(ctx, c)
		if err == nil {
			g.fresh, err = masterDisk(fresh)
		}
		if err != nil {
			return err
		}
		return e.withNewCluster(ctx, "grown", 1, func(old *testcluster.Processes, c *client.Client) error { return g.grow(ctx, e.changes, fresh, old, c) })
	})
}

// grow measures the cluster old beside a fresh one.
func (g *growth) grow(ctx context.Context, changes int, fresh, old *testcluster.Processes, c *client.Client) (err error) {
	if err := makeGrown(ctx, c); err != nil {
		return err
	}
	if err := changeGrown(ctx, c, changes); err != nil {
		return err
	}
	if g.changed, err = masterDisk(old); err != nil {
		return err
	}
	if g.freshList, g.list, err = listGrown(ctx, fresh, old); err != nil {
		return err
	}
	if err := c.RemoveAll(ctx, "/grown"); err != nil {
		return err
	}
	if g.deleted, err = masterDisk(old); err != nil {
		return err
	}
	if err := makeGrown(ctx, c); err != nil {
		return err
	}
	base, again, err := listGrown(ctx, fresh, old)
	if again/base > g.list/g.freshList {
		g.freshList, g.list = base, again
	}
	return err
}

// withNewCluster runs f with a temporary cluster of the given number of chunkservers.
func (e *env) withNewCluster(ctx context.Context, name string, servers int, f func(*testcluster.Processes, *client.Client) error) (err error) {
	dir := filepath.Join(e.dir, name)
	c, err := testcluster.StartProcesses(ctx, e.bin, dir, servers, e.setup.flags()...)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close(), os.RemoveAll(dir)) }()
	cl, err := c.Client(ctx, "bench")
	if err != nil {
		return err
	}
	defer cl.Close()
	return f(c, cl)
}

func grownName(i int) string { return fmt.Sprintf("/grown/file-%03d", i) }

func makeGrown(ctx context.Context, c *client.Client) error {
	if err := c.MkdirAll(ctx, "/grown", 0o755); err != nil {
		return err
	}
	return forAll(grownFiles, func(i int) error { return c.WriteFile(ctx, grownName(i), randomBytes(100, uint64(i)), 0o644) })
}

// changeGrown overwrites, touches and renames the files in rotation, n times in total. Each file
// ends up with its original name.
func changeGrown(ctx context.Context, c *client.Client, n int) error {
	return forAll(grownFiles, func(i int) error {
		name, other := grownName(i), grownName(i)+"-renamed"
		for turn := range n / grownFiles {
			var err error
			switch turn % 3 {
			case 0:
				err = c.WriteFile(ctx, name, randomBytes(100, uint64(turn)), 0o644)
			case 1:
				now := time.Now()
				err = c.Chtimes(ctx, name, now, now)
			case 2:
				err = c.Rename(ctx, name, other)
				name, other = other, name
			}
			if err != nil {
				return err
			}
		}
		if name != grownName(i) {
			return c.Rename(ctx, name, other)
		}
		return nil
	})
}

// masterDisk returns the disk usage of the master's state and log, in MiB.
func masterDisk(c *testcluster.Processes) (float64, error) {
	dir := c.Nodes("master")[0].DataDir
	return diskMiB(filepath.Join(dir, "state"), filepath.Join(dir, "log"))
}

// diskMiB returns the recursive disk usage of directories, in MiB.
func diskMiB(dirs ...string) (float64, error) {
	total := int64(0)
	for _, dir := range dirs {
		err := filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error {
			if errors.Is(err, fs.ErrNotExist) { // removed meanwhile
				return nil
			}
			if err != nil {
				return err
			}
			info, err := d.Info()
			if errors.Is(err, fs.ErrNotExist) {
				return nil
			}
			if stat, ok := info.Sys().(*syscall.Stat_t); err == nil && ok {
				total += stat.Blocks * 512
			}
			return err
		})
		if err != nil {
			return 0, err
		}
	}
	return float64(total) / dfs.MiB, nil
}

// listGrown waits for idleDelay, and then has new clients list the files of the two clusters
// alternately. It returns the median latencies in milliseconds.
func listGrown(ctx context.Context, fresh, old *testcluster.Processes) (base, value float64, err error) {
	if async.Sleep(ctx, idleDelay) != nil {
		return 0, 0, ctx.Err()
	}
	var times [2][]float64
	for range 51 {
		for i, cluster := range []*testcluster.Processes{fresh, old} {
			took, err := listOnce(ctx, cluster)
			if err != nil {
				return 0, 0, err
			}
			times[i] = append(times[i], took)
		}
	}
	return stats.Median(times[0]), stats.Median(times[1]), nil
}

// listOnce lists the files with a new client, and returns the latency in milliseconds.
func listOnce(ctx context.Context, cluster *testcluster.Processes) (took float64, err error) {
	c, err := cluster.Client(ctx, "lists")
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	if _, err := c.Stat(ctx, "/"); err != nil { // establish the connection first
		return 0, err
	}
	began := time.Now()
	entries, err := c.ReadDir(ctx, "/grown")
	took = float64(time.Since(began).Microseconds()) / 1000
	if err == nil && len(entries) != grownFiles {
		err = fmt.Errorf("listed %d files of %d", len(entries), grownFiles)
	}
	return took, err
}
