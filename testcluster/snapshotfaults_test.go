package testcluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"dfs/chunkserver"
	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/vfs/vfstest"
	"dfs/master"
)

// Tests of snapshots with damaged blocks, full disks and clients that have pending changes. All
// time is virtual.

// A block that only a snapshot needs is damaged on every replica. That used to keep the live file
// from being replicated again.
func TestSnapshotBlockDamagedEverywhere(t *testing.T) {
	withDirD(t, Config{Chunkservers: 4}, func(ctx context.Context, t *testing.T, cl *Cluster, c *client.Client) {
		old, present := pattern(4*dfs.BlockSize, 1), pattern(4*dfs.BlockSize, 2)
		write(ctx, t, c, "/d/f", old, true)
		takeOfD(ctx, t, c, "s")
		write(ctx, t, c, "/d/f", present, true)
		var members []int
		for i := range 3 {
			members = append(members, member(ctx, t, cl, "/d/f", i))
			flip(t, cl, members[i], old, 0)
		}
		wantErr(t, "the damaged block", second(c.ReadFile(ctx, "/d/.snapshot/s/f")), dfserr.ErrCorrupt)
		if r := awaitIdle(t, c, time.Minute); r.Corrupt > 0 {
			t.Fatal("the replicas are still corrupt")
		}
		check(t, c.SetReplication(ctx, "/d/f", 4))
		awaitIdle(t, c, time.Minute)
		wantProblems(ctx, t, c, "/", "missing /d/.snapshot/s/f")
		cl.kills(ctx, t, members...)
		wantContent(ctx, t, c, "/d/f", present)
		f, err := c.OpenFile(ctx, "/d/.snapshot/s/f", os.O_RDONLY, 0)
		check(t, err)
		defer f.Close()
		got := make([]byte, dfs.BlockSize)
		if _, err := f.ReadAt(got, dfs.BlockSize); err != nil || !bytes.Equal(got, old[dfs.BlockSize:2*dfs.BlockSize]) {
			t.Errorf("the snapshot has lost an intact block: %v", err)
		}
		wantErr(t, "the lost block", second(f.ReadAt(got, 0)), client.ErrSnapshotLost)
	})
}

// A master whose disk is nearly full takes no snapshot. It lets an open file be overwritten, and
// frees what a deleted snapshot has kept.
func TestSnapshotsOnAFullMaster(t *testing.T) {
	const tib = 1 << 40
	var used atomic.Int64
	cfg := Config{Chunkservers: 3, Master: func(c *master.Config) {
		c.DiskUsage = func() (int64, int64, error) { return tib, tib - used.Load(), nil }
	}}
	withDirD(t, cfg, func(ctx context.Context, t *testing.T, _ *Cluster, c *client.Client) {
		write(ctx, t, c, "/d/gone", before, true)
		f := chunked(ctx, t, c, "/d/f", before)
		takeOfD(ctx, t, c, "s")
		used.Store(tib - 100*dfs.MiB)
		time.Sleep(time.Second)
		wantErr(t, "a new snapshot", second(c.CreateSnapshot(ctx, "/d", "t")), client.ErrNoSpace)
		writeAtStart(t, f, now)
		check(t, errors.Join(f.Close(), c.Remove(ctx, "/d/gone")))
		wantContent(ctx, t, c, "/d/.snapshot/s/f", before)
		check(t, c.DeleteSnapshot(ctx, "/d", "s"))
		eventually(t, time.Minute, "freed", func() bool {
			r, err := c.Admin().ClusterReport(ctx)
			return err == nil && r.Snapshots == nil && r.Totals.Chunks == 1
		})
		wantContent(ctx, t, c, "/d/f", now)
	})
}

// The deleted and overwritten bytes that snapshots keep fill the chunkservers. The snapshots stay
// readable, and deleting them makes room.
func TestSnapshotsFillChunkservers(t *testing.T) {
	const size = 256 * dfs.KiB
	cfg := Config{Chunkservers: 3, Chunkserver: func(_ int, c *chunkserver.Config) {
		c.Reserve = 2 * size
		c.Disks[0].FS.(*vfstest.Mem).SetCapacity(16 * size)
	}}
	withDirD(t, cfg, func(ctx context.Context, t *testing.T, _ *Cluster, c *client.Client) {
		f := chunked(ctx, t, c, "/d/f", pattern(size, 0))
		defer f.Close()
		write(ctx, t, c, "/d/gone", pattern(4*size, 1), true)
		takeOfD(ctx, t, c, "first")
		check(t, c.Remove(ctx, "/d/gone"))
		overwrite := func(n int) error {
			_, err := f.WriteAt(pattern(size, uint64(n)), 0)
			return errors.Join(err, f.Sync(ctx))
		}
		taken := 0
		var err error
		for ; err == nil && taken < 20; err = overwrite(taken) {
			takeOfD(ctx, t, c, fmt.Sprint(taken))
			taken++
		}
		wantErr(t, "the last overwrite", err, client.ErrNoSpace)
		if states := statesOf(ctx, t, c, "/d/f"); len(states) < 2 {
			t.Errorf("the replicas are %v: one was dropped for a copy that cannot fit", states)
		}
		for i := range taken {
			wantContent(ctx, t, c, fmt.Sprintf("/d/.snapshot/%d/f", i), pattern(size, uint64(i)))
		}
		check(t, c.DeleteSnapshot(ctx, "/d", "first"))
		for i := range taken {
			check(t, c.DeleteSnapshot(ctx, "/d", fmt.Sprint(i)))
		}
		if r := awaitIdle(t, c, time.Minute); r.UnderReplicated > 0 {
			t.Error("the overwritten file has too few replicas")
		}
		write(ctx, t, c, "/d/g", pattern(4*size, 1), true)
		wantContent(ctx, t, c, "/d/g", pattern(4*size, 1))
	})
}

// A snapshot contains the files that a mount has closed without waiting, although the mount keeps
// its delegation.
func TestSnapshotAfterAsyncClose(t *testing.T) {
	withAsyncClose(t, 1, func(w *homeCluster) {
		w.links(func(cs string) { w.cl.Net.SetDelay(w.hostA, cs, 10*time.Millisecond) })
		sizes := []int{100, 20_000, 300_000}
		for _, size := range sizes {
			w.closeNew(fmt.Sprint(size), size)
		}
		_, err := w.clientB.CreateSnapshot(w.ctx, "/", "s")
		w.must(err)
		for _, size := range sizes {
			wantContent(w.ctx, t, w.clientB, fmt.Sprint("/.snapshot/s/home/", size), pattern(size, 3))
		}
	})
}

// Such a mount is frozen during a snapshot, for longer than a recall would wait. It loses nothing.
func TestSnapshotWithFrozenAsyncClose(t *testing.T) {
	withAsyncClose(t, 1, func(w *homeCluster) {
		inode := w.closeNew("f", 20_000)
		w.cl.Net.Pause(w.hostA)
		_, err := w.clientB.CreateSnapshot(w.ctx, "/", "s")
		w.must(err)
		time.Sleep(15 * time.Second)
		w.cl.Net.Resume(w.hostA)
		w.must(w.syncAgain(inode))
		w.wantFile("f", pattern(20_000, 3))
	})
}
