package testcluster

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/vfs/vfstest"
	"dfs/master"
)

// Tests of how a cluster behaves after a restore of its metadata.

// restoreFromFile replaces the master by one that is restored from a backup.
func restoreFromFile(ctx context.Context, t *testing.T, cl *Cluster, file string) {
	t.Helper()
	check(t, cl.KillMaster(ctx))
	check(t, os.RemoveAll(cl.masterDir(0)))
	check(t, second(master.Restore(ctx, master.RestoreConfig{Dir: cl.masterDir(0), File: file})))
	check(t, cl.StartMaster(ctx))
}

// A restored master hands the chunks of deleted files to an undelete, except those that were
// written after the backup.
func TestUndeleteAfterARestore(t *testing.T) {
	withDirD(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster, c *client.Client) {
		const size = 100 << 10
		old := pattern(size, 1)
		undelete := func(path string) client.RestoreTotals {
			_, totals, err := c.Undelete(ctx, path, time.Time{}, client.RestoreOptions{})
			check(t, err)
			wantContent(ctx, t, c, path, old)
			return totals
		}
		for _, path := range []string{"/d/deleted", "/d/overwritten", "/d/live"} {
			write(ctx, t, c, path, old, true)
		}
		takeOfD(ctx, t, c, "s")
		check(t, c.Remove(ctx, "/d/deleted"))
		check(t, c.Remove(ctx, "/d/overwritten"))
		time.Sleep(10 * time.Second) // the collector takes their chunks
		file := filepath.Join(t.TempDir(), "backup")
		takeBackup(ctx, t, cl, file)
		undelete("/d/overwritten")
		write(ctx, t, c, "/d/overwritten", pattern(size, 2), true)

		restoreFromFile(ctx, t, cl, file)
		c = cl.dial(ctx, t)
		defer c.Close()
		check(t, c.Remove(ctx, "/d/live"))
		for path, want := range map[string]int64{"/d/deleted": 0, "/d/live": 0, "/d/overwritten": size} {
			if got := undelete(path).Copied; got != want {
				t.Errorf("%s: %d bytes were copied, want %d", path, got, want)
			}
		}
	})
}

// Zeros at the end of a file that no replica holds exist only in the file's length, so a restore
// does not bring them back. It keeps every byte that was synced.
func TestRestoreDropsUnstoredEnd(t *testing.T) {
	synced := pattern(200<<10, 1)
	const length = 300 << 10
	disks, on := disksOf(3, vfstest.NewCrashable)
	forWeeks(t, Config{Chunkservers: 3, Chunkserver: on}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c, file := cl.dial(ctx, t), filepath.Join(t.TempDir(), "backup")
		defer c.Close()
		paths := []string{"/grown", "/unsynced"}
		for _, path := range paths {
			write(ctx, t, c, path, synced[:100<<10], true)
		}
		takeBackup(ctx, t, cl, file)
		for _, path := range paths {
			write(ctx, t, c, path, synced, true)
		}
		wantAll := func(when string, want []byte) {
			reader := cl.dial(ctx, t)
			defer reader.Close()
			for _, path := range paths {
				if got, err := reader.ReadFile(ctx, path); err != nil || !bytes.Equal(got, want) {
					t.Errorf("%s: %s differs: %d bytes, want %d: %v", when, path, len(got), len(want), err)
				}
			}
		}
		padding := length - len(synced)
		check(t, c.Truncate(ctx, "/grown", length))
		write(ctx, t, c, "/unsynced", slices.Concat(synced, pattern(padding, 2)), false)
		check(t, c.Truncate(ctx, "/unsynced", length)) // the loss then leaves a hole
		cl.kills(ctx, t, 0, 1, 2)
		for i := range disks {
			disks[i] = disks[i].CrashKeepNothing()
		}
		cl.starts(ctx, t, 0, 1, 2)
		wantAll("after the power failure", slices.Concat(synced, make([]byte, padding)))
		restoreFromFile(ctx, t, cl, file)
		wantAll("after the restore", synced)
	})
}

// Safe mode ends when the chunkservers have registered, which is before their chunk reports arrive.
// A count in between must not present every chunk as unreadable.
func TestNoFalseAlarmAfterARestore(t *testing.T) {
	withDirD(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster, c *client.Client) {
		write(ctx, t, c, "/d/f", pattern(100<<10, 1), true)
		file := filepath.Join(t.TempDir(), "backup")
		takeBackup(ctx, t, cl, file)
		for i := range 3 {
			cl.Net.SetDelay(ChunkserverHost(i), MasterHost, 1100*time.Millisecond) // more than the pause between scans
		}
		restoreFromFile(ctx, t, cl, file)
		for began := time.Now(); time.Since(began) < time.Minute; time.Sleep(50 * time.Millisecond) {
			f, err := cl.masters[0].running.Figures()
			if f.Missing+f.Waiting > 0 {
				t.Fatalf("after %v, %d chunks are missing and %d are waiting", time.Since(began), f.Missing, f.Waiting)
			}
			if err == nil && f.Counted && f.UnderReplicated == 0 {
				return
			}
		}
		t.Error("the leader has not counted the replicas")
	})
}
