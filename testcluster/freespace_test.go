package testcluster

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"testing"
	"time"

	"dfs/chunkserver"
	"dfs/chunkserver/store"
	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/suite"
	"dfs/internal/vfs/vfstest"
)

// TestOverwrittenSpaceIsReclaimed repeatedly overwrites files in place, on disks that are 62 and 80
// % full. That can continue indefinitely, because overwritten data is reclaimed.
func TestOverwrittenSpaceIsReclaimed(t *testing.T) {
	suite.Long(t)
	const capacity, size = 64 * dfs.MiB, 2 * dfs.MiB
	for _, n := range []int{20, 26} {
		t.Run(fmt.Sprintf("%d %%", n*size*100/capacity), func(t *testing.T) {
			cfg := Config{Chunkservers: 3, Chunkserver: func(_ int, c *chunkserver.Config) {
				c.Disks[0].FS.(*vfstest.Mem).SetCapacity(capacity)
			}}
			forWeeks(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
				c := cl.dial(ctx, t)
				rng := rand.New(rand.NewPCG(1, 2))
				for i := range n {
					mustWriteFile(ctx, t, c, fmt.Sprint("/f", i), pattern(size, uint64(i)))
				}
				part := pattern(128*dfs.KiB, 7)
				overwrite := func() error {
					f, err := c.OpenFile(ctx, fmt.Sprint("/f", rng.IntN(n)), os.O_RDWR, 0)
					check(t, err)
					_, err = f.WriteAt(part, int64(rng.IntN(size-len(part))))
					return errors.Join(err, f.Sync(ctx), f.Close())
				}
				for i := range 300 {
					if err := overwrite(); err != nil {
						t.Fatalf("write %d of 128 KiB into existing bytes: %v", i, err)
					}
					if i%4 == 0 {
						time.Sleep(time.Second)
					}
				}
				for i := range 3 { // data overwritten before a restart is reclaimed, too
					cl.kills(ctx, t, i)
					cl.starts(ctx, t, i)
					time.Sleep(30 * time.Second)
				}
				for i := range 60 {
					if err := overwrite(); err != nil {
						t.Fatalf("write %d after a restart: %v", i, err)
					}
				}
			})
		})
	}
}

// withAddedDisks fills the only disk of each of three chunkservers, adds a second disk to each, and
// calls then to check the n files.
func withAddedDisks(t *testing.T, also func(c *chunkserver.Config), then func(ctx context.Context, t *testing.T, cl *Cluster, c *client.Client, full [3]*vfstest.Mem, n int)) {
	var small, added [3]*vfstest.Mem
	for i := range small {
		small[i], added[i] = vfstest.NewMem(), vfstest.NewMem()
		small[i].SetCapacity(64 * dfs.MiB)
		added[i].SetCapacity(dfs.GiB)
	}
	two := false
	cfg := Config{Chunkservers: 3, Chunkserver: func(i int, c *chunkserver.Config) {
		c.Disks[0].FS = small[i]
		also(c)
		if two {
			c.Disks = append(c.Disks, store.Disk{Name: fmt.Sprint("added-", i), FS: added[i]})
		}
	}}
	forWeeks(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		n := 0
		for ; n < 100; n++ {
			ctx, cancel := context.WithTimeout(ctx, time.Minute)
			err := c.WriteFile(ctx, fmt.Sprint("/f", n), pattern(4*dfs.MiB, uint64(n)), 0o644)
			cancel()
			if err != nil {
				t.Logf("file %d: %v", n, err)
				check(t, c.Remove(context.Background(), fmt.Sprint("/f", n)))
				break
			}
		}
		time.Sleep(2 * time.Minute)
		two = true
		for i := range 3 {
			cl.kills(ctx, t, i)
			cl.starts(ctx, t, i)
			time.Sleep(30 * time.Second)
		}
		then(ctx, t, cl, c, small, n)
	})
}

// TestDiskAddedToFullServers: all disks are full, and each chunkserver gets another one. Existing
// files are then writable.
func TestDiskAddedToFullServers(t *testing.T) {
	suite.Long(t)
	withAddedDisks(t, func(*chunkserver.Config) {}, func(ctx context.Context, t *testing.T, cl *Cluster, c *client.Client, _ [3]*vfstest.Mem, n int) {
		r := awaitIdle(t, c, 10*time.Minute)
		t.Logf("%d files; %d of %d MiB are free", n, r.Totals.Free/dfs.MiB, r.Totals.Capacity/dfs.MiB)
		bad := 0
		for i := range n {
			ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
			began := time.Now()
			f, err := c.OpenFile(ctx, fmt.Sprint("/f", i), os.O_WRONLY|os.O_APPEND, 0)
			check(t, err)
			_, err = f.Write(pattern(8*dfs.MiB, uint64(i)))
			if err == nil {
				err = f.Sync(ctx)
			}
			if closeErr := f.Close(); err == nil {
				err = closeErr
			}
			cancel()
			if err != nil {
				if bad++; bad <= 2 {
					t.Logf("append to /f%d, after %v: %v", i, time.Since(began), err)
				}
			}
		}
		if bad > 0 {
			t.Errorf("nothing can be appended to %d of %d files, though each chunkserver has an empty disk", bad, n)
		}
		r = awaitIdle(t, c, time.Hour)
		if r.UnderReplicated > 0 {
			t.Errorf("an hour later %d chunks lack replicas, though each chunkserver has an empty disk;%s", r.UnderReplicated, states(ctx, t, c, "/f0"))
		}
	})
}

// TestCorruptReplicaOnFullDisk: a chunkserver with a full disk has got another one. A replica on
// the full disk goes bad. It is replaced.
func TestCorruptReplicaOnFullDisk(t *testing.T) {
	suite.Long(t)
	scrub := func(c *chunkserver.Config) { c.ScrubInterval = 10 * time.Minute }
	withAddedDisks(t, scrub, func(ctx context.Context, t *testing.T, cl *Cluster, c *client.Client, full [3]*vfstest.Mem, _ int) {
		k, err := c.Admin().Chunks(ctx, "/f3")
		check(t, err)
		id := k[0].Chunk
		check(t, full[0].Corrupt(fmt.Sprintf("chunks/%02x/%s", uint8(id), id), func(b []byte) { b[len(b)/2] ^= 1 }))
		time.Sleep(40 * time.Minute)
		r := awaitIdle(t, c, 10*time.Minute)
		t.Logf("later: under-replicated %d, missing %d, corrupt %d;%s", r.UnderReplicated, r.Missing, r.Corrupt, states(ctx, t, c, "/f3"))
		if r.UnderReplicated > 0 || r.Corrupt > 0 {
			t.Errorf("a corrupt replica on a full disk is not replaced, though the chunkserver has an empty disk")
		}
	})
}

// TestCopiesWithoutSpace: a chunkserver is away, and the others have no space for its replicas.
// They do not send each other copies that would be discarded.
func TestCopiesWithoutSpace(t *testing.T) {
	suite.Long(t)
	cfg := Config{Chunkservers: 4, Chunkserver: func(_ int, c *chunkserver.Config) {
		c.Disks[0].FS.(*vfstest.Mem).SetCapacity(63 * dfs.MiB)
	}}
	forWeeks(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		for i := range 31 {
			mustWriteFile(ctx, t, c, fmt.Sprint("/f", i), pattern(2*dfs.MiB, uint64(i)))
		}
		time.Sleep(time.Minute)
		cl.kills(ctx, t, 3)
		time.Sleep(10 * time.Minute)
		sent := func() (n int64) {
			for i := range 3 {
				out, _ := cl.Net.Carried(ChunkserverHost(i))
				n += out
			}
			return n
		}
		before := sent()
		time.Sleep(20 * time.Minute)
		r, err := c.Admin().ClusterReport(ctx)
		check(t, err)
		if r.UnderReplicated == 0 {
			t.Fatal("there was room for everything")
		}
		if n := sent() - before; n > 8*dfs.MiB {
			t.Errorf("in 20 minutes chunkservers have sent %d MiB, for %d chunks of 2 MiB that have no room", n/dfs.MiB, r.UnderReplicated)
		}
	})
}
