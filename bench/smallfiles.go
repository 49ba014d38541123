package main

import (
	"context"
	"fmt"
	"os"

	"dfs/client"
	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/testcluster"
)

// These rows measure the disk space that many idle small files take on the chunkservers. They share
// one run on a separate cluster.

const (
	smallFileCount = 100_000
	smallFileBytes = 10 * dfs.KiB
	replicas       = 3
)

func smallFileRows() []row {
	s := shared[smallFileUsage]{run: measureSmallFiles}
	return []row{
		{
			name: "disks for 100,000 files of 10 KiB", unit: "× replicas", target: 1.05, lower: true,
			run: s.metric(func(r *smallFileUsage) float64 { return r.all }), rounds: 1,
		},
		{
			name: "the same, every second one deleted", unit: "× replicas", target: 2.3, lower: true,
			run: s.metric(func(r *smallFileUsage) float64 { return r.half }), rounds: 1,
		},
	}
}

// smallFileUsage is the disk usage as a multiple of the size of three replicas.
type smallFileUsage struct{ all, half float64 }

func measureSmallFiles(ctx context.Context, e *env) (*smallFileUsage, error) {
	for _, name := range []string{"DFS_CHUNKSERVER_PACK_AFTER", "DFS_MASTER_GARBAGE_GRACE"} {
		if err := os.Setenv(name, "1s"); err != nil {
			return nil, err
		}
		defer os.Unsetenv(name)
	}
	r := new(smallFileUsage)
	return r, e.withNewCluster(ctx, "small", replicas, func(cluster *testcluster.Processes, c *client.Client) (err error) {
		name := func(caller, i int) string { return fmt.Sprintf("/%d/%d", caller, i) }
		err = forAll(callers, func(caller int) error {
			err := c.Mkdir(ctx, fmt.Sprintf("/%d", caller), 0o755)
			for i := caller; i < smallFileCount && err == nil; i += callers {
				err = c.WriteFile(ctx, name(caller, i), randomBytes(smallFileBytes, uint64(i)), 0o644)
			}
			return err
		})
		if err == nil {
			r.all, err = stableDiskUsage(ctx, cluster, smallFileCount)
		}
		if err != nil {
			return err
		}
		err = forAll(callers, func(caller int) error {
			for i := caller; i < smallFileCount; i += 2 * callers {
				if err := c.Remove(ctx, name(caller, i)); err != nil {
					return err
				}
			}
			return nil
		})
		if err == nil {
			r.half, err = stableDiskUsage(ctx, cluster, smallFileCount/2)
		}
		return err
	})
}

// stableDiskUsage waits until the chunkservers' disk usage stops changing, and returns it as a
// multiple of the size of n files' replicas.
func stableDiskUsage(ctx context.Context, c *testcluster.Processes, n int) (float64, error) {
	for before := -1.0; ; {
		if async.Sleep(ctx, idleDelay) != nil {
			return 0, ctx.Err()
		}
		var dirs []string
		for _, s := range c.Nodes("chunkserver") {
			dirs = append(dirs, s.DataDir)
		}
		now, err := diskMiB(dirs...)
		if err != nil || now == before {
			return now * dfs.MiB / float64(replicas*n*smallFileBytes), err
		}
		before = now
	}
}
