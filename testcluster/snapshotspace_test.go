package testcluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"dfs/chunkserver"
	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	"dfs/internal/suite"
	"dfs/internal/vfs/vfstest"
	"dfs/master"
)

// Tests of logs that snapshots have made many times as long as their chunks. All time is virtual.

// layeredFile is the file /d/f. Snapshot number i has pattern(size, i).
type layeredFile struct {
	c     *client.Client
	size  int
	taken int
}

func newLayeredFile(ctx context.Context, t *testing.T, c *client.Client, size int) *layeredFile {
	t.Helper()
	check(t, chunked(ctx, t, c, "/d/f", pattern(size, 0)).Close())
	return &layeredFile{c: c, size: size}
}

// overwrite replaces the file's first n bytes.
func (l *layeredFile) overwrite(ctx context.Context, n int) error {
	f, err := l.c.OpenFile(ctx, "/d/f", os.O_RDWR, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(pattern(l.size, uint64(l.taken))[:n], 0)
	return errors.Join(err, f.Sync(ctx), f.Close())
}

// addLayers overwrites the file after each of n snapshots, and stops at the first error.
func (l *layeredFile) addLayers(ctx context.Context, t *testing.T, n int) (err error) {
	t.Helper()
	for ; err == nil && n > 0; n-- {
		takeOfD(ctx, t, l.c, fmt.Sprint(l.taken))
		l.taken++
		err = l.overwrite(ctx, l.size)
	}
	return err
}

func (l *layeredFile) wantSnapshot(ctx context.Context, t *testing.T, i int) {
	t.Helper()
	wantContent(ctx, t, l.c, fmt.Sprintf("/d/.snapshot/%d/f", i), pattern(l.size, uint64(i)))
}

func usedOn(t *testing.T, cl *Cluster, server int) int64 {
	t.Helper()
	capacity, free, err := cl.Disk(server).Usage()
	check(t, err)
	return capacity - free
}

// On full disks, nearly all snapshots had to be deleted before any space returned.
func TestDeletingOneSnapshotFreesFullDisks(t *testing.T) {
	suite.Long(t)
	const chunk = dfs.MinChunkSize
	cfg := Config{Chunkservers: 3, Chunkserver: func(_ int, c *chunkserver.Config) {
		c.Disks[0].FS.(*vfstest.Mem).SetCapacity(60 * chunk)
	}}
	withDirD(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster, c *client.Client) {
		f := newLayeredFile(ctx, t, c, 4*chunk)
		wantErr(t, "the last overwrite", f.addLayers(ctx, t, 20), client.ErrNoSpace)
		time.Sleep(time.Minute)
		wantErr(t, "a small overwrite", f.overwrite(ctx, chunk/2), client.ErrNoSpace)
		full := [3]int64{usedOn(t, cl, 0), usedOn(t, cl, 1), usedOn(t, cl, 2)}
		check(t, c.DeleteSnapshot(ctx, "/d", "0"))
		time.Sleep(time.Minute)
		for i := range full {
			freed := full[i] - usedOn(t, cl, i)
			t.Logf("deleting one snapshot of %d has freed %d of %d KiB on chunkserver %d", f.taken, freed/dfs.KiB, full[i]/dfs.KiB, i)
			if freed < 2*chunk {
				t.Errorf("chunkserver %d has freed too little", i)
			}
		}
		// The whole file need not fit: it is as large as the snapshot, and the reserve grows with
		// it.
		check(t, f.overwrite(ctx, chunk/2))
		for i := 1; i < f.taken; i++ {
			f.wantSnapshot(ctx, t, i)
		}
	})
}

// A replica that was dropped because its disk was full kept all its layers. They kept the disk
// full, so no copy could replace it, and it outlived even its chunk.
func TestDroppedReplicaFreesItsLayers(t *testing.T) {
	suite.Long(t)
	const size, small = 512 * dfs.KiB, 2
	cfg := Config{Chunkservers: 3, Chunkserver: func(i int, c *chunkserver.Config) {
		if i == small {
			c.Disks[0].FS.(*vfstest.Mem).SetCapacity(24 * size)
		}
	}}
	scenario := func(name string, then func(ctx context.Context, t *testing.T, cl *Cluster, f *layeredFile, remove func(from, to int))) {
		t.Run(name, func(t *testing.T) {
			withDirD(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster, c *client.Client) {
				f := newLayeredFile(ctx, t, c, size)
				check(t, f.addLayers(ctx, t, 24))
				if states := statesOf(ctx, t, c, "/d/f"); len(states) != 2 {
					t.Fatalf("the replicas are %v, but the one on the small disk should have been dropped", states)
				}
				then(ctx, t, cl, f, func(from, to int) {
					for i := from; i < to; i++ {
						check(t, c.DeleteSnapshot(ctx, "/d", fmt.Sprint(i)))
					}
					time.Sleep(time.Minute)
				})
			})
		})
	}
	scenario("replaced", func(ctx context.Context, t *testing.T, cl *Cluster, f *layeredFile, remove func(from, to int)) {
		remove(0, 18)
		if r := awaitIdle(t, f.c, 15*time.Minute); r.UnderReplicated > 0 {
			t.Fatalf("the chunk still lacks a replica, and the small disk has %d bytes", usedOn(t, cl, small))
		}
		cl.kills(ctx, t, 0, 1)
		f.wantSnapshot(ctx, t, 18)
	})
	scenario("reverted", func(ctx context.Context, t *testing.T, cl *Cluster, f *layeredFile, remove func(from, to int)) {
		before := usedOn(t, cl, small)
		remove(1, 5)
		if freed := before - usedOn(t, cl, small); freed < 3*size {
			t.Errorf("deleting four snapshots has freed %d bytes on the small disk", freed)
		}
		cl.kills(ctx, t, 0, 1)
		time.Sleep(11 * time.Minute)
		if all, err := f.c.Admin().RevertFile(ctx, "/d/f", client.RevertOptions{}); err != nil || len(all) != 1 || all[0].Refusal != "" {
			t.Fatalf("revert: %+v, %v", all, err)
		}
		f.wantSnapshot(ctx, t, 0)
		f.wantSnapshot(ctx, t, 5)
		wantErr(t, "a snapshot from after the drop", second(f.c.ReadFile(ctx, "/d/.snapshot/23/f")), dfserr.ErrStateLost)
	})
	scenario("deleted", func(ctx context.Context, t *testing.T, cl *Cluster, f *layeredFile, remove func(from, to int)) {
		check(t, f.c.Remove(ctx, "/d/f"))
		remove(0, 24)
		time.Sleep(2 * time.Minute)
		r, err := f.c.Admin().ClusterReport(ctx)
		check(t, err)
		for _, s := range r.Servers {
			if s.Used > 0 {
				t.Errorf("chunkserver %s still uses %d bytes", s.Addr, s.Used)
			}
		}
	})
}

// Repair took a chunk's length for the size of its copy, or 1 MiB if its file was deleted, and sent
// the copy to disks that had no room for it.
func TestRepairMeasuresLayers(t *testing.T) {
	suite.Long(t)
	const size, members, tight = 512 * dfs.KiB, 3, 3
	var orders atomic.Int64
	cfg := Config{
		Chunkservers: members + tight,
		Chunkserver: func(i int, c *chunkserver.Config) {
			c.Disks[0].FS.(*vfstest.Mem).SetCapacity(100 * dfs.MiB)
			if i >= members {
				c.Reserve = 96 * dfs.MiB
			}
		},
		Master: func(c *master.Config) {
			c.DeadAfter = 5 * time.Second
			c.Faults = func(_ context.Context, _, method string) rpc.Fault {
				if strings.HasSuffix(method, "/CopyReplica") {
					orders.Add(1)
				}
				return rpc.Fault{}
			}
		},
	}
	withDirD(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster, c *client.Client) {
		cl.kills(ctx, t, 3, 4, 5)
		time.Sleep(10 * time.Second)
		f := newLayeredFile(ctx, t, c, size)
		check(t, f.addLayers(ctx, t, 12))
		check(t, c.Remove(ctx, "/d/f"))
		cl.starts(ctx, t, 3, 4, 5)
		cl.kills(ctx, t, 0)
		time.Sleep(5 * time.Minute)
		if n := orders.Load(); n > 0 {
			t.Errorf("%d copies were ordered to disks without room", n)
		}
		cl.Disk(4).(*vfstest.Mem).SetCapacity(200 * dfs.MiB)
		if r := awaitIdle(t, c, time.Minute); r.UnderReplicated > 0 || orders.Load() != 1 {
			t.Errorf("with room on one disk, %d chunks lack replicas after %d copies", r.UnderReplicated, orders.Load())
		}
	})
}
