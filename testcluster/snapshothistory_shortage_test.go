package testcluster

import (
	"context"
	"errors"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"dfs/chunkserver"
	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/rpc"
	"dfs/internal/suite"
	"dfs/internal/vfs/vfstest"
	"dfs/master"
	dfsv1 "dfs/proto/dfs/v1"
)

// Which shortages end history, and which do not.

// fillDisks lets other programs take all free space of some chunkservers.
func fillDisks(t *testing.T, cl *Cluster, servers ...int) {
	t.Helper()
	for _, i := range servers {
		disk := cl.Disk(i).(*vfstest.Mem)
		capacity, free, err := disk.Usage()
		check(t, err)
		disk.SetCapacity(capacity - free)
	}
}

// removeIntoHistory turns history on, and removes a file that its only snapshot has. It returns a
// function that reports whether that snapshot still exists.
func removeIntoHistory(ctx context.Context, t *testing.T, c *client.Client, path string) (exists func() bool) {
	t.Helper()
	check(t, c.Admin().ScheduleHistory(ctx, "/", 24*time.Hour, 2))
	time.Sleep(5 * time.Second)
	check(t, c.Remove(ctx, path))
	time.Sleep(time.Minute)
	id := historyOf(ctx, t, c, "/")[0].ID
	return func() bool {
		return slices.ContainsFunc(historyOf(ctx, t, c, "/"), func(s client.Snapshot) bool { return s.ID == id })
	}
}

// A writer needs a second replica. The other disks are below 80%, but have no room for the copy.
// Repair learns that from the file's length, or else by measuring the replica.
func TestWriterWaitsForHistoryOnSmallDisks(t *testing.T) {
	suite.Long(t)
	t.Run("a long file", func(t *testing.T) { testWriterNeedsAReplica(t, false) })
	t.Run("a file with two states", func(t *testing.T) { testWriterNeedsAReplica(t, true) })
}

func testWriterNeedsAReplica(t *testing.T, twoStates bool) {
	cfg := Config{Chunkservers: 3, Chunkserver: func(i int, c *chunkserver.Config) {
		if i > 0 {
			c.Disks[0].FS.(*vfstest.Mem).SetCapacity(32 * dfs.MiB)
		}
	}}
	forWeeks(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		store := func(name string, size int, o client.CreateOptions) {
			f, err := c.CreateFile(ctx, name, os.O_WRONLY|os.O_CREATE, 0o644, o)
			check(t, err)
			check(t, errors.Join(second(f.Write(pattern(size, 1))), f.Sync(ctx), f.Close()))
		}
		store("/removed", 20*dfs.MiB, client.CreateOptions{ChunkSize: dfs.MinChunkSize})
		exists := removeIntoHistory(ctx, t, c, "/removed")
		if twoStates {
			store("/f", 6*dfs.MiB, client.CreateOptions{Replication: 1})
			check(t, second(c.CreateSnapshot(ctx, "/", "ordinary")))
			store("/f", 6*dfs.MiB, client.CreateOptions{})
		} else {
			store("/f", 12*dfs.MiB, client.CreateOptions{Replication: 1})
		}
		check(t, c.SetReplication(ctx, "/f", 3))
		if time.Sleep(time.Minute); !exists() {
			t.Fatal("history has given way before a writer has needed its space")
		}
		if write(ctx, t, c, "/f", before, true); exists() {
			t.Error("the writer has not needed the space of history")
		}
	})
}

// On disks this small, any lack of space would end history.
func TestQuotaSparesHistory(t *testing.T) {
	withSmallDisks(t, 64*dfs.MiB, func(ctx context.Context, t *testing.T, c *client.Client, store func(string, int) error) {
		check(t, errors.Join(store("/removed", dfs.MiB), c.Mkdir(ctx, "/d", 0o777)))
		setQuota(ctx, t, c, "/d", 100, dfs.MiB)
		exists := removeIntoHistory(ctx, t, c, "/removed")
		wantErr(t, "more than the quota", store("/d/f", 8*dfs.MiB), client.ErrQuota)
		if !exists() {
			t.Error("history has given way")
		}
	})
}

// Only a chunkserver can say that its disk is full. A client that may only read could otherwise end
// all users' history.
func TestClientsReportSparesHistory(t *testing.T) {
	forWeeks(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		write(ctx, t, c, "/f", pattern(dfs.MiB, 1), true)
		write(ctx, t, c, "/removed", pattern(dfs.MiB, 1), true)
		removeIntoHistory(ctx, t, c, "/removed")
		pool := rpc.NewPool(cl.Net.Host("127.0.1.250"), rpc.PoolOptions{})
		defer pool.Close()
		conn, err := pool.Get(cl.Masters()[0])
		check(t, err)
		k := firstChunk(ctx, t, c, "/f")
		reply, err := dfsv1.NewMasterClient(conn).ReportFailure(ctx, &dfsv1.ReportFailureRequest{
			Chunk: uint64(k.Chunk), Version: uint64(k.Version), Full: true,
		})
		if err != nil || reply.GetFreeing() {
			t.Errorf("the leader answers %v: %v", reply, err)
		}
	})
}

func TestSafeModeKeepsHistory(t *testing.T) {
	forWeeks(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		write(ctx, t, c, "/removed", pattern(dfs.MiB, 1), true)
		exists := removeIntoHistory(ctx, t, c, "/removed")
		check(t, c.Admin().SetSettings(ctx, map[string]string{"safe_mode": "on"}))
		fillDisks(t, cl, 0, 1, 2)
		if time.Sleep(time.Minute); !exists() {
			t.Error("history has given way in safe mode")
		}
		check(t, c.Admin().SetSettings(ctx, map[string]string{"safe_mode": ""}))
		if time.Sleep(time.Minute); exists() {
			t.Error("history stays after safe mode")
		}
	})
}

func TestWriterWaitsForHistoryOnAFullMaster(t *testing.T) {
	const minFree = 512 * dfs.MiB
	var free atomic.Int64
	free.Store(100 * minFree)
	cfg := Config{Chunkservers: 3, Master: func(c *master.Config) {
		c.MinFree, c.DiskUsage = minFree, func() (int64, int64, error) { return 100 * minFree, free.Load(), nil }
	}}
	forWeeks(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		mustWriteFile(ctx, t, c, "/removed", []byte("inline"))
		exists := removeIntoHistory(ctx, t, c, "/removed")
		free.Store(minFree / 2)
		time.AfterFunc(10*time.Second, func() { free.Store(100 * minFree) })
		time.Sleep(time.Second)
		if check(t, c.Mkdir(ctx, "/d", 0o777)); exists() {
			t.Error("history has not given way")
		}
	})
}

// Only an ordinary snapshot holds removed data on the full disks. History stays, but gets no new
// snapshots, while an ordinary schedule goes on.
func TestShortageLeavesOrdinarySnapshotsAlone(t *testing.T) {
	forWeeks(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		write(ctx, t, c, "/big", pattern(dfs.MiB, 1), true)
		check(t, errors.Join(second(c.CreateSnapshot(ctx, "/", "ordinary")), c.Remove(ctx, "/big")))
		mustWriteFile(ctx, t, c, "/precious", []byte("inline"))
		exists := removeIntoHistory(ctx, t, c, "/precious")
		fillDisks(t, cl, 0, 1, 2)
		time.Sleep(time.Minute)
		check(t, errors.Join(c.Admin().ScheduleHistory(ctx, "/", time.Minute, 5), c.Admin().ScheduleSnapshots(ctx, "/", time.Minute, 1)))
		time.Sleep(2 * time.Minute)
		if history, ordinary := historyOf(ctx, t, c, "/"), snapshotNames(ctx, t, c, "/"); !exists() || len(history) != 1 || len(ordinary) != 2 {
			t.Errorf("there are %q and %+v", ordinary, history)
		}
	})
}

// A full class stops history, although the cluster is nearly empty. What history holds elsewhere
// stays.
func TestFullClassSparesHistoryElsewhere(t *testing.T) {
	withClasses(t, Config{}, onSSD+" "+onDefault, func(k *classed) {
		k.set("/fast", client.Policy{Class: "ssd"})
		k.write("/fast/f")
		k.write("/removed")
		k.arrives("/removed", onDefault, time.Minute)
		exists := removeIntoHistory(k.ctx, k.t, k.c, "/removed")
		fillDisks(k.t, k.Cluster, 0, 1, 2)
		time.Sleep(time.Minute)
		if h := clusterReport(k.ctx, k.t, k.c).Snapshots.History; !exists() || !strings.Contains(h.GaveWay, "class ssd") {
			k.t.Errorf("the report has %+v", h)
		}
	})
}

func TestHistoryOfCodedFileGivesWay(t *testing.T) {
	cfg := Config{Chunkservers: 6, Master: func(c *master.Config) { c.MinCodedBytes = simMinCoded }}
	forWeeks(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		write(ctx, t, c, "/removed", pattern(dfs.MiB, 1), true)
		check(t, c.Admin().SetPolicy(ctx, "/", client.Policy{Code: client.Code{Data: 4, Parity: 2}}))
		eventually(t, time.Hour, "coded", func() bool {
			k := firstChunk(ctx, t, c, "/removed")
			return k.Coded()
		})
		exists := removeIntoHistory(ctx, t, c, "/removed")
		fillDisks(t, cl, 0, 1, 2, 3, 4, 5)
		if time.Sleep(time.Minute); exists() {
			t.Error("history has not given way")
		}
	})
}

// A round begins with the copy's scheduled snapshots, but does not wait for its history.
func TestMirrorGoesOnWithoutHistory(t *testing.T) {
	withCopy(t, func(ctx context.Context, p *provisioned, run *client.Client, m client.Mirror) {
		m = p.stepped(run.Admin().OpenMirrorRound(ctx, m, 1, time.Now()))
		p.must(run.WriteFile(ctx, "/copy/f", pattern(dfs.MiB, 1), 0o644))
		m = p.stepped(run.Admin().FinishMirrorRound(ctx, m))
		fillDisks(p.t, p.Cluster, 0, 1, 2)
		time.Sleep(time.Minute)
		p.must(p.admin.Admin().ScheduleHistory(ctx, "/copy", time.Hour, 2))
		p.stepped(run.Admin().OpenMirrorRound(ctx, m, 2, time.Now()))
	})
}

// wantNoSpaceSoon fails unless a call gets ErrNoSpace before it has waited for long.
func wantNoSpaceSoon(t *testing.T, what string, call func() error) {
	t.Helper()
	began := time.Now()
	if err := call(); !errors.Is(err, client.ErrNoSpace) || time.Since(began) > 10*time.Second {
		t.Errorf("%s, after %v: %v", what, time.Since(began), err)
	}
}

func TestNoWriterWaitsForHistoryThatCannotGo(t *testing.T) {
	const minFree = 512 * dfs.MiB
	var free atomic.Int64
	free.Store(100 * minFree)
	cfg := Config{Chunkservers: 3, Master: func(c *master.Config) {
		c.MinFree, c.DiskUsage = minFree, func() (int64, int64, error) { return 100 * minFree, free.Load(), nil }
	}}
	forWeeks(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		write(ctx, t, c, "/removed", pattern(dfs.MiB, 1), true)
		removeIntoHistory(ctx, t, c, "/removed")
		free.Store(dfs.MiB)
		time.Sleep(time.Minute)
		wantNoSpaceSoon(t, "a master that refuses deletions", func() error { return c.Mkdir(ctx, "/d", 0o777) })
	})
	forWeeks(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		write(ctx, t, c, "/removed", pattern(dfs.MiB, 1), true)
		removeIntoHistory(ctx, t, c, "/removed")
		f, err := c.Create(ctx, "/f", 0o644)
		check(t, err)
		defer f.Close()
		check(t, errors.Join(second(f.Write(pattern(dfs.MiB, 1))), f.Sync(ctx)))
		check(t, c.Admin().SetSettings(ctx, map[string]string{"safe_mode": "on"}))
		fillDisks(t, cl, 0, 1, 2)
		time.Sleep(time.Minute)
		wantNoSpaceSoon(t, "safe mode", func() error { return errors.Join(second(f.Write(pattern(dfs.MiB, 1))), f.Sync(ctx)) })
	})
}
