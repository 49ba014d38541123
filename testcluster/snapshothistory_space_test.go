package testcluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"dfs/chunkserver"
	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/suite"
	"dfs/internal/vfs/vfstest"
	"dfs/master"
)

// History gives way when space is short.

// withSmallDisks runs a test on three chunkservers. Its files have the least chunk size.
func withSmallDisks(t *testing.T, capacity int64, test func(ctx context.Context, t *testing.T, c *client.Client, store func(name string, size int) error)) {
	cfg := Config{Chunkservers: 3, Chunkserver: func(_ int, c *chunkserver.Config) { c.Disks[0].FS.(*vfstest.Mem).SetCapacity(capacity) }}
	forWeeks(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		test(ctx, t, c, func(name string, size int) error {
			f, err := c.CreateFile(ctx, name, os.O_WRONLY|os.O_CREATE, 0o644, client.CreateOptions{ChunkSize: dfs.MinChunkSize})
			if err != nil {
				return err
			}
			for part := range slices.Chunk(pattern(size, 1), dfs.MiB) {
				if _, err := f.Write(part); err != nil {
					return errors.Join(err, f.Close())
				}
				time.Sleep(time.Second) // The leader's figures of free space keep up.
			}
			return errors.Join(f.Sync(ctx), f.Close())
		})
	})
}

// History that has filled the disks loses its oldest snapshots, and no more than necessary.
// Temporary files keep the used space changing meanwhile.
func TestHistoryGivesWay(t *testing.T) {
	suite.Long(t)
	withSmallDisks(t, 64*dfs.MiB, func(ctx context.Context, t *testing.T, c *client.Client, store func(string, int) error) {
		const every = 2 * time.Minute
		check(t, c.Admin().ScheduleHistory(ctx, "/", every, 100))
		churning, stop := context.WithCancel(ctx)
		var churn sync.WaitGroup
		defer churn.Wait()
		defer stop()
		churn.Go(func() {
			for ; churning.Err() == nil; time.Sleep(5 * time.Second) {
				if err := errors.Join(store("/temporary", 64*dfs.KiB), c.Remove(ctx, "/temporary")); err != nil {
					t.Error(err)
					return
				}
			}
		})
		for i := range 10 {
			sleepToMiddle(every)
			check(t, store(fmt.Sprint("/f", i), 7*dfs.MiB))
			check(t, c.RemoveAll(ctx, fmt.Sprint("/f", i-1)))
		}
		time.Sleep(every)
		r := clusterReport(ctx, t, c)
		if full := r.Totals.Used * 100 / (r.Totals.Used + r.Totals.Free); full > 80 || full < 60 || !strings.Contains(r.Snapshots.History.GaveWay, "80%") {
			t.Errorf("the cluster is %d%% full, with %+v", full, r.Snapshots.History)
		}
		_, _, err := c.Undelete(ctx, "/f8", time.Time{}, client.RestoreOptions{})
		check(t, err)
	})
}

// A writer is faster than the leader's look at the free space.
func TestWriterWaitsForHistory(t *testing.T) {
	suite.Long(t)
	for _, how := range []string{"a new file", "overwrites"} {
		t.Run(how, func(t *testing.T) {
			withSmallDisks(t, 64*dfs.MiB, func(ctx context.Context, t *testing.T, c *client.Client, store func(string, int) error) {
				const every, size = 10 * time.Second, 40 * dfs.MiB
				check(t, store("/f", size))
				check(t, c.Admin().ScheduleHistory(ctx, "/", every, 100))
				for i := range 30 {
					mustWriteFile(ctx, t, c, "/clock", fmt.Append(nil, i))
					time.Sleep(every)
				}
				if how == "a new file" {
					check(t, c.Remove(ctx, "/f"))
				}
				check(t, store("/f", size))
				wantContent(ctx, t, c, "/f", pattern(size, 1))
				time.Sleep(every * 4)
				wantErr(t, "more than the disks can hold", store("/g", size), client.ErrNoSpace)
			})
		})
	}
}

// The limit on extended attributes and failed disks give ENOSPC too, but history is not the cause.
func TestOtherShortagesSpareHistory(t *testing.T) {
	var disks []*vfstest.Inject
	cfg := Config{Chunkservers: 3, Chunkserver: func(_ int, c *chunkserver.Config) {
		disks = append(disks, vfstest.NewInject(c.Disks[0].FS))
		c.Disks[0].FS = disks[len(disks)-1]
	}}
	withDirD(t, cfg, func(ctx context.Context, t *testing.T, _ *Cluster, c *client.Client) {
		check(t, c.Admin().ScheduleHistory(ctx, "/", 24*time.Hour, 2))
		time.Sleep(time.Second)
		var err error
		for i := 0; err == nil; i++ {
			err = c.Setxattr(ctx, "/d", fmt.Sprint("user.", i), make([]byte, 32*dfs.KiB), 0)
		}
		wantErr(t, "too many attributes", err, client.ErrNoSpace)
		for _, disk := range disks[1:] {
			disk.SetFaults(func(vfstest.Op) *vfstest.Fault { return &vfstest.Fault{} })
		}
		time.Sleep(time.Minute)
		wantErr(t, "too few disks", c.WriteFile(ctx, "/d/f", before, 0o644), client.ErrNoSpace)
		if time.Sleep(time.Minute); len(historyOf(ctx, t, c, "/")) != 1 {
			t.Error("history has given way")
		}
	})
}

// Other programs have filled a disk, including the chunkserver's reserve.
func TestOnlyReplicaWaitsForHistory(t *testing.T) {
	suite.Long(t)
	for name, isActive := range map[string]bool{"active": true, "idle": false} {
		t.Run(name, func(t *testing.T) {
			var disk *vfstest.Mem
			cfg := Config{
				Chunkservers: 1,
				Master:       func(c *master.Config) { c.MinReplicas = 1 },
				Chunkserver:  func(_ int, c *chunkserver.Config) { disk, c.Reserve = c.Disks[0].FS.(*vfstest.Mem), 2*dfs.MiB },
			}
			forWeeks(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
				c := cl.dial(ctx, t)
				write(ctx, t, c, "/removed", pattern(16*dfs.MiB, 1), true)
				f, err := c.Create(ctx, "/f", 0o644)
				check(t, err)
				check(t, second(f.Write(before)))
				check(t, c.Admin().ScheduleHistory(ctx, "/", 24*time.Hour, 2))
				time.Sleep(time.Minute)
				check(t, c.Remove(ctx, "/removed"))
				if isActive {
					check(t, second(f.Write(before)))
				}
				capacity, free, err := disk.Usage()
				check(t, err)
				disk.SetCapacity(capacity - free)
				check(t, second(f.Write(pattern(dfs.MiB, 2))))
				check(t, errors.Join(f.Sync(ctx), f.Close()))
			})
		})
	}
}

// After a failed copy, the leader wants more free space than servers below 80% may have.
func TestWriterWaitsForHistoryOnUnevenServers(t *testing.T) {
	suite.Long(t)
	cfg := Config{Chunkservers: 4, Chunkserver: func(i int, c *chunkserver.Config) {
		if i < 3 {
			c.Disks[0].FS.(*vfstest.Mem).SetCapacity(96 * dfs.MiB)
		}
	}}
	forWeeks(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		check(t, c.Admin().ScheduleHistory(ctx, "/", time.Minute, 100))
		for range 3 {
			write(ctx, t, c, "/f", pattern(20*dfs.MiB, 1), true)
			sleepToMiddle(time.Minute)
			check(t, c.Remove(ctx, "/f"))
		}
		time.Sleep(3 * time.Second)
		write(ctx, t, c, "/big", pattern(40*dfs.MiB, 1), true)
	})
}

// History that holds nothing on a full disk stays, although a writer appends there. It still ends.
func TestHistoryStaysUnlessItsSpaceHelps(t *testing.T) {
	suite.Long(t)
	withSmallDisks(t, 32*dfs.MiB, func(ctx context.Context, t *testing.T, c *client.Client, store func(string, int) error) {
		mustWriteFile(ctx, t, c, "/precious", []byte("inline"))
		write(ctx, t, c, "/log", before, true)
		check(t, c.Admin().ScheduleHistory(ctx, "/", 24*time.Hour, 2))
		time.Sleep(time.Minute)
		log, err := c.OpenFile(ctx, "/log", os.O_WRONLY|os.O_APPEND, 0)
		check(t, err)
		check(t, errors.Join(second(log.Write(before)), log.Close(), c.Remove(ctx, "/precious")))
		wantErr(t, "more than the disks can hold", store("/big", 40*dfs.MiB), client.ErrNoSpace)
		time.Sleep(30 * time.Minute)
		wantContent(ctx, t, c, "/.snapshot/"+historyOf(ctx, t, c, "/")[0].Name+"/precious", []byte("inline"))
		time.Sleep(40 * time.Minute)
		if left := historyOf(ctx, t, c, "/"); len(left) > 0 {
			t.Errorf("the full cluster keeps %+v", left)
		}
	})
}
