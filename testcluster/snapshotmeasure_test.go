package testcluster

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/rpc"
)

func wantUsage(ctx context.Context, t *testing.T, c *client.Client, when string, together int64, frees map[client.Index]int64) {
	t.Helper()
	got, err := c.Admin().MeasureSnapshots(ctx, "/d")
	if check(t, err); got.Together != (client.MeasuredBytes{Bytes: together}) || got.Unmeasured != 0 {
		t.Errorf("%s: %+v, want %d bytes together", when, got, together)
	}
	for id, want := range frees {
		if got.Frees[id] != (client.MeasuredBytes{Bytes: want}) {
			t.Errorf("%s: snapshot %d frees %+v, want %d bytes", when, id, got.Frees[id], want)
		}
	}
}

func TestMeasureSnapshots(t *testing.T) {
	const size, block = 64 * dfs.KiB, 4 * dfs.KiB
	var refuses atomic.Bool
	silent := func(_ context.Context, _, method string) rpc.Fault {
		return rpc.Fault{DropRequest: refuses.Load() && strings.HasSuffix(method, "/MeasureReplica")}
	}
	withSnapshots(t, Config{Certificates: true, Faults: silent}, func(ctx context.Context, t *testing.T, cl *Cluster, c, admin *client.Client) {
		f := chunked(ctx, t, c, "/d/db", pattern(size, 1)) // it stays open, so its length is not recorded
		overwrite := func(blocks int64) {
			_, err := f.WriteAt(pattern(int(blocks*block), 2), 0)
			check(t, err)
		}
		write(ctx, t, c, "/d/gone", pattern(3*block, 3), true)
		write(ctx, t, c, "/d/inline", pattern(100, 4), true)
		a := snapshotOfD(ctx, t, admin, "a").ID
		overwrite(1)
		check(t, c.Remove(ctx, "/d/gone"))
		b := snapshotOfD(ctx, t, admin, "b").ID
		overwrite(2)
		check(t, c.Remove(ctx, "/d/inline"))
		time.Sleep(time.Minute)
		// Both have the second block of db and the inline file.
		wantUsage(ctx, t, c, "at first", 6*block+100, map[client.Index]int64{a: 4 * block, b: block})

		refuses.Store(true)
		got, err := c.Admin().MeasureSnapshots(ctx, "/d")
		if check(t, err); got.Unmeasured != 2 || !got.Together.IsBound || got.Together.Bytes < 2*size ||
			!got.Frees[b].IsBound || got.Frees[b].Bytes < size {
			t.Errorf("without answers: %+v", got)
		}
		refuses.Store(false)
		cl.kills(ctx, t, 0)
		time.Sleep(time.Minute)
		wantUsage(ctx, t, c, "without a chunkserver", 6*block+100, nil)

		check(t, admin.DeleteSnapshot(ctx, "/d", "a"))
		time.Sleep(time.Minute)
		wantUsage(ctx, t, admin, "after a deletion", 2*block+100, map[client.Index]int64{b: 2*block + 100})
		check(t, f.Close())
		check(t, c.Remove(ctx, "/d/db"))
		time.Sleep(time.Minute)
		wantUsage(ctx, t, c, "after a removal", size+2*block+100, map[client.Index]int64{b: size + 2*block + 100})

		other := cl.dialAs(ctx, t, auth.Client, "other", auth.Users{}, client.Caller{UID: 2000, GID: 2000})
		defer other.Close()
		_, err = other.Admin().MeasureSnapshots(ctx, "/d")
		wantErr(t, "another user", err, client.ErrNotPermitted)
	})
}

// Slow chunkservers make the leader answer in several pages. The snapshots of / keep the same data,
// so deleting those of /d would free nothing.
func TestMeasureSnapshotsInPages(t *testing.T) {
	const files, size = 40, 2 * dfs.InlineMax
	var pages atomic.Int64
	slow := func(_ context.Context, _, method string) (f rpc.Fault) {
		if strings.HasSuffix(method, "/MeasureSnapshots") {
			pages.Add(1)
		} else if strings.HasSuffix(method, "/MeasureReplica") {
			f.Delay = 3 * time.Second
		}
		return f
	}
	withDirD(t, Config{Faults: slow}, func(ctx context.Context, t *testing.T, _ *Cluster, c *client.Client) {
		for i := range files {
			write(ctx, t, c, fmt.Sprint("/d/", i), pattern(size, 1), true)
		}
		s := snapshotOfD(ctx, t, c, "s")
		_, err := c.CreateSnapshot(ctx, "/", "all")
		check(t, err)
		for i := range files {
			check(t, c.Remove(ctx, fmt.Sprint("/d/", i)))
		}
		time.Sleep(time.Minute)
		if wantUsage(ctx, t, c, "in pages", files*size, map[client.Index]int64{s.ID: 0}); pages.Load() < 2 {
			t.Errorf("the client asked for %d pages", pages.Load())
		}
	})
}
