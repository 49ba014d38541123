package testcluster

import (
	"bytes"
	"context"
	"errors"
	"os"
	"syscall"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/suite"
	"dfs/internal/vfs/vfstest"
)

// A program writes, and then all machines that hold the chunk lose power and return. Sync used to
// succeed although bytes were lost, because it covered only what the replicas still had.
func TestSyncAfterPowerLoss(t *testing.T) {
	suite.Long(t)
	const at = 100_000 // where the program writes
	data := pattern(100_000, 1)
	writes := func(ctx context.Context, t *testing.T, f *client.File, off int64) {
		_, err := f.WithContext(ctx).WriteAt([]byte("more"), off)
		check(t, err)
	}
	others := func(ctx context.Context, t *testing.T, cl *Cluster) {
		g, err := cl.dial(ctx, t).OpenFile(ctx, "/f", os.O_RDWR, 0)
		check(t, err)
		for i := range int64(5) { // more mutations than were lost
			writes(ctx, t, g, 300_000+i)
		}
		check(t, g.Close())
		time.Sleep(5 * time.Minute) // the primary returns its lease, and later starts again
	}
	nothing := func(context.Context, *testing.T, *Cluster, *client.File) {}
	for _, c := range []struct {
		name string
		kept bool // only the processes die
		then func(ctx context.Context, t *testing.T, cl *Cluster, f *client.File)
		told bool
	}{
		{"lost", false, nothing, true},
		{"lost, and it writes more", false, func(ctx context.Context, t *testing.T, _ *Cluster, f *client.File) {
			wantEIO(t, "the write", second(f.WithContext(ctx).WriteAt([]byte("more"), 200_000)))
		}, true},
		{"lost, and others write more", false, func(ctx context.Context, t *testing.T, cl *Cluster, _ *client.File) { others(ctx, t, cl) }, true},
		{"lost, and cut off", false, func(ctx context.Context, t *testing.T, _ *Cluster, f *client.File) { check(t, f.Truncate(ctx, at)) }, false},
		{"kept", true, nothing, false},
		{"kept, and everybody writes more", true, func(ctx context.Context, t *testing.T, cl *Cluster, f *client.File) {
			writes(ctx, t, f, 200_000)
			others(ctx, t, cl)
			writes(ctx, t, f, 250_000)
		}, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			disks, on := disksOf(3, vfstest.NewCrashable)
			forWeeks(t, Config{Chunkservers: 3, Chunkserver: on}, func(ctx context.Context, t *testing.T, cl *Cluster) {
				own := cl.dial(ctx, t)
				f, err := own.Create(ctx, "/f", 0o644)
				check(t, err)
				_, err = f.WriteAt(pattern(at, 2), 0)
				check(t, err)
				check(t, f.Sync(ctx))
				fresh, err := own.Create(ctx, "/fresh", 0o644) // nothing of it is on any disk
				check(t, err)
				for _, f := range []*client.File{f, fresh} {
					_, err = f.WriteAt(data, at)
					check(t, err)
				}
				for i := range disks {
					cl.kills(ctx, t, i)
					if !c.kept {
						disks[i] = disks[i].CrashKeepNothing()
					}
				}
				cl.starts(ctx, t, 0, 1, 2)
				time.Sleep(time.Minute)
				c.then(ctx, t, cl, f)
				err = f.Sync(ctx)
				if told := errors.Is(err, syscall.EIO); told != c.told || err != nil && !told {
					t.Errorf("Sync: %v", err)
				}
				if err := fresh.Sync(ctx); (err == nil) != c.kept {
					t.Errorf("Sync of a file that has never been synced: %v", err)
				}
				if c.kept {
					got, err := cl.dial(ctx, t).ReadFile(ctx, "/f")
					check(t, err)
					if !bytes.Equal(got[at:at+len(data)], data) {
						t.Error("what was written is not there")
					}
				}
				// The loss has been reported, and a new handle does not report it.
				g, err := own.OpenFile(ctx, "/f", os.O_RDWR, 0)
				check(t, err)
				writes(ctx, t, g, at)
				check(t, errors.Join(g.Sync(ctx), g.Close()))
				if err := f.Close(); (err != nil) != c.told {
					t.Errorf("Close: %v", err)
				}
				_ = fresh.Close()
			})
		})
	}
}
