package testcluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"testing"
	"time"

	"dfs/chunkserver"
	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/suite"
	"dfs/internal/vfs/vfstest"
)

// A program creates, overwrites and removes files, whose replicas never take half of the disks.
// History fills the rest again and again. No write may fail, although the client gives up after a
// minute without progress.
func TestChurnUnderHistory(t *testing.T) {
	suite.Long(t)
	for seed := range uint64(8) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { churnUnderHistory(t, seed) })
	}
}

func churnUnderHistory(t *testing.T, seed uint64) {
	const capacity, maxLive, steps = 50 * dfs.MiB, 20 * dfs.MiB, 60
	cfg := Config{Chunkservers: 4, Chunkserver: func(_ int, c *chunkserver.Config) { c.Disks[0].FS.(*vfstest.Mem).SetCapacity(capacity) }}
	forWeeks(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c, random := cl.dial(ctx, t), rand.New(rand.NewPCG(seed, 0))
		check(t, c.Admin().ScheduleHistory(ctx, "/", 2*time.Second, 500))
		sizes, live := map[string]int{}, 0
		for step := range steps {
			time.Sleep(time.Duration(random.IntN(2500)) * time.Millisecond)
			name, size := fmt.Sprint("/f", step), (1+random.IntN(10))*dfs.MiB
			names := slices.Sorted(maps.Keys(sizes))
			switch {
			case len(names) > 0 && random.IntN(2) == 0:
				name = names[random.IntN(len(names))]
			case live+size <= maxLive:
				sizes[name], live = size, live+size
			default:
				name = names[random.IntN(len(names))]
				check(t, c.Remove(ctx, name))
				live -= sizes[name]
				delete(sizes, name)
				continue
			}
			began := time.Now()
			if err := storeSynced(ctx, c, name, pattern(sizes[name], uint64(step))); err != nil {
				t.Fatalf("step %d fails after %v: %v", step, time.Since(began), err)
			}
		}
	})
}

func storeSynced(ctx context.Context, c *client.Client, name string, data []byte) error {
	f, err := c.OpenFile(ctx, name, os.O_WRONLY|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	return errors.Join(second(f.Write(data)), f.Sync(ctx), f.Close())
}
