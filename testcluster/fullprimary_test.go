package testcluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"testing"
	"time"

	"dfs/chunkserver"
	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/vfs/vfstest"
)

// TestFullPrimary: one disk is full and the others are not. Files whose primary is on that disk
// stay writable and readable.
func TestFullPrimary(t *testing.T) {
	for _, servers := range []int{4, 3} {
		t.Run(fmt.Sprint(servers), func(t *testing.T) {
			disks, on := disksOf(servers, vfstest.NewMem)
			cfg := Config{Chunkservers: servers, Chunkserver: func(i int, c *chunkserver.Config) { on(i, c); c.PackAfter = -1 }}
			forWeeks(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
				c := cl.dial(ctx, t)
				want := pattern(100*dfs.KiB, 1)
				mustWriteFile(ctx, t, c, "/f", want)
				first := member(ctx, t, cl, "/f", 0)
				capacity, free, err := disks[first].Usage()
				check(t, err)
				disks[first].SetCapacity(capacity - free + 10*dfs.KiB)
				time.Sleep(10 * time.Second)
				began := time.Now()
				f, err := c.OpenFile(ctx, "/f", os.O_RDWR|os.O_APPEND, 0)
				check(t, err)
				more := pattern(dfs.MiB, 2)
				_, err = f.Write(more)
				err = errors.Join(err, f.Sync(ctx), f.Close())
				if took := time.Since(began); err != nil || took > 5*time.Second {
					t.Fatalf("after %v: %v", took, err)
				}
				wantContent(ctx, t, c, "/f", append(want, more...))
				if r := awaitIdle(t, c, 5*time.Minute); servers == 4 && r.UnderReplicated > 0 {
					t.Errorf("%d chunks lack replicas", r.UnderReplicated)
				}
				for _, d := range disks { // now all disks are full
					capacity, free, err := d.Usage()
					check(t, err)
					d.SetCapacity(capacity - free + 10*dfs.KiB)
				}
				time.Sleep(10 * time.Second)
				f, err = c.OpenFile(ctx, "/f", os.O_RDWR|os.O_APPEND, 0)
				check(t, err)
				_, err = f.Write(more)
				if err = errors.Join(err, f.Sync(ctx), f.Close()); !errors.Is(err, client.ErrNoSpace) {
					t.Errorf("an append while all disks are full: %v", err)
				}
			})
		})
	}
}

// TestNothingWritten: files are created while the disks fill up, so that some chunks have no
// replica on any disk. After the chunkservers restart with free space, no chunk counts as missing.
func TestNothingWritten(t *testing.T) {
	disks, on := disksOf(3, vfstest.NewMem)
	forWeeks(t, Config{Chunkservers: 3, Chunkserver: on}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		var before [3]int64
		for i, d := range disks {
			capacity, free, err := d.Usage()
			check(t, err)
			before[i] = capacity
			d.SetCapacity(capacity - free + int64(50+i*20)*dfs.KiB)
		}
		made := 0
		for i := range 60 {
			short, cancel := context.WithTimeout(ctx, 5*time.Second)
			if c.WriteFile(short, fmt.Sprint("/f", i), pattern(9_000, uint64(i)), 0o644) == nil {
				made++
			}
			cancel()
		}
		t.Logf("%d files of 60", made)
		time.Sleep(time.Minute)
		for i := range disks {
			cl.kills(ctx, t, i)
		}
		for i, d := range disks {
			d.SetCapacity(before[i])
			cl.starts(ctx, t, i)
		}
		if r := awaitIdle(t, c, 5*time.Minute); r.Missing+r.Waiting+r.UnderReplicated > 0 {
			text := ""
			_, err := c.Admin().Fsck(ctx, "/", client.FsckOptions{}, func(f client.Finding) error { text += fmt.Sprintf("\n%+v", f); return nil })
			t.Errorf("missing %d, waiting %d, under-replicated %d; %v%s", r.Missing, r.Waiting, r.UnderReplicated, err, text)
		}
	})
}
