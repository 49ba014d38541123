package testcluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/suite"
	"dfs/internal/vfs/vfstest"
	"dfs/master"
)

// Tests that what happens to a live file costs its snapshots no replicas. All time is virtual.

// wantReplicas waits for repair, and then checks the replicas of a file's first chunk.
func wantReplicas(ctx context.Context, t *testing.T, c *client.Client, when, path string, want int) {
	t.Helper()
	r := awaitIdle(t, c, 30*time.Second)
	if states := statesOf(ctx, t, c, path); len(states) != want || r.UnderReplicated > 0 {
		t.Fatalf("%s, %s has the replicas %v, want %d; %d chunks lack some", when, path, states, want, r.UnderReplicated)
	}
}

// The owner of a file used to be able to cut a protected snapshot of it to one replica.
func TestSnapshotKeepsItsReplication(t *testing.T) {
	withDirD(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster, c *client.Client) {
		write(ctx, t, c, "/d/kept", before, true)
		write(ctx, t, c, "/d/gone", before, true)
		takeOfD(ctx, t, c, "s")
		check(t, errors.Join(c.SetReplication(ctx, "/d/kept", 1), c.SetReplication(ctx, "/d/gone", 1)))
		wantReplicas(ctx, t, c, "after setrep", "/d/kept", 3)
		write(ctx, t, c, "/d/kept", now, true)
		check(t, c.Remove(ctx, "/d/gone"))
		wantReplicas(ctx, t, c, "after the removal", "/d/.snapshot/s/gone", 3)
		wantProblems(ctx, t, c, "/")
		wantContent(ctx, t, c, "/d/.snapshot/s/kept", before)
		check(t, c.DeleteSnapshot(ctx, "/d", "s"))
		wantReplicas(ctx, t, c, "without the snapshot", "/d/kept", 1)
	})
}

// A deleted file with a high replication used to prevent every drain.
func TestSnapshotsBlockNoDrain(t *testing.T) {
	withDirD(t, Config{Chunkservers: 4}, func(ctx context.Context, t *testing.T, cl *Cluster, c *client.Client) {
		write(ctx, t, c, "/d/raised", before, true)
		write(ctx, t, c, "/d/high", before, true)
		check(t, c.SetReplication(ctx, "/d/high", 10))
		takeOfD(ctx, t, c, "s")
		check(t, c.SetReplication(ctx, "/d/raised", 9))
		time.Sleep(10 * time.Second)
		chunks, err := c.Admin().Chunks(ctx, "/d/high")
		check(t, err)
		server := chunks[0].Replicas[0].Server
		if _, err := c.Admin().DrainChunkserver(ctx, server, client.DrainOptions{DryRun: true}); !isRefusal(err, `"/d/high"`) {
			t.Errorf("the refusal does not name the file: %v", err)
		}
		check(t, errors.Join(c.Remove(ctx, "/d/raised"), c.Remove(ctx, "/d/high")))
		wantReplicas(ctx, t, c, "after the removal", "/d/.snapshot/s/raised", 3)
		wantReplicas(ctx, t, c, "after the removal", "/d/.snapshot/s/high", 4)
		wantProblems(ctx, t, c, "/")
		if _, err := c.Admin().DrainChunkserver(ctx, server, client.DrainOptions{}); err != nil {
			t.Fatalf("drain: %v", err)
		}
		wantReplicas(ctx, t, c, "after the drain", "/d/.snapshot/s/high", 3)
		err = c.Admin().CancelDrain(ctx, server)
		check(t, err)
		wantReplicas(ctx, t, c, "with the server back", "/d/.snapshot/s/high", 4)
	})
}

// The replicas used to keep the layers of snapshots that a restore of the master had lost.
func TestRestoredMasterReleasesLaterSnapshots(t *testing.T) {
	suite.Long(t)
	const size = 256 * dfs.KiB
	disks, on := disksOf(1, vfstest.NewMem)
	withDirD(t, Config{Chunkservers: 1, Chunkserver: on}, func(ctx context.Context, t *testing.T, cl *Cluster, c *client.Client) {
		f, err := c.CreateFile(ctx, "/d/f", os.O_RDWR|os.O_EXCL, 0o644, client.CreateOptions{Replication: 1})
		check(t, err)
		writeAtStart(t, f, pattern(size, 9))
		check(t, f.Close())
		time.Sleep(time.Minute)
		file := filepath.Join(t.TempDir(), "backup")
		takeBackup(ctx, t, cl, file)
		for i := range 4 {
			takeOfD(ctx, t, c, fmt.Sprint(i))
			write(ctx, t, c, "/d/f", pattern(size, uint64(i)), true)
		}
		time.Sleep(time.Minute)
		check(t, cl.KillMaster(ctx))
		check(t, os.RemoveAll(cl.masterDir(0)))
		check(t, second(master.Restore(ctx, master.RestoreConfig{Dir: cl.masterDir(0), File: file})))
		check(t, cl.StartMaster(ctx))
		time.Sleep(2 * time.Minute)
		if capacity, free, err := disks[0].Usage(); err != nil || (capacity-free)/size != 1 {
			t.Errorf("the chunkserver uses %d bytes for a file of %d (%v)", capacity-free, size, err)
		}
		c = cl.dial(ctx, t)
		defer c.Close()
		wantContent(ctx, t, c, "/d/f", pattern(size, 3))
	})
}
