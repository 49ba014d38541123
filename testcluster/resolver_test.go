package testcluster

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"sync"
	"testing"
	"time"

	"dfs/chunkserver"
	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/rpc"
	"dfs/internal/vfs/vfstest"
	"dfs/master/backup"
)

// Tests that every component finds the leader and follows a failover. All waiting is in virtual
// time.

// leadFrom makes master i the leader.
func leadFrom(ctx context.Context, t *testing.T, cl *Cluster, c *client.Client, i int) {
	t.Helper()
	check(t, c.Admin().TransferLeadership(ctx, cl.Masters()[i]))
	_, err := c.Stat(ctx, "/") // StatFS would wait for the chunkservers
	check(t, err)
}

func TestBackupFollowsARedirect(t *testing.T) {
	threeMasters(t, Config{Chunkservers: 1}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		leadFrom(ctx, t, cl, cl.dial(ctx, t), 1)
		source := backup.From(cl.network(ClientHost(9)), cl.Masters()[:1], rpc.PoolOptions{})
		defer source.Close()
		check(t, source.Take(ctx, io.Discard))
	})
}

// A chunkserver with a new disk has only the first master's address left.
func TestNewDiskFollowsARedirect(t *testing.T) {
	disk := vfstest.NewMem()
	cfg := Config{Chunkservers: 1, Chunkserver: func(_ int, c *chunkserver.Config) { c.Masters, c.Disks[0].FS = c.Masters[:1], disk }}
	threeMasters(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		leadFrom(ctx, t, cl, cl.dial(ctx, t), 1)
		check(t, cl.KillChunkserver(ctx, 0))
		disk = vfstest.NewMem()
		ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
		defer cancel()
		check(t, cl.StartChunkserver(ctx, 0))
	})
}

// olderFile returns an open file whose chunk no longer has its first version, as after any repair.
func olderFile(ctx context.Context, t *testing.T, cl *Cluster, c *client.Client) *client.File {
	t.Helper()
	mustWriteFile(ctx, t, c, "/f", pattern(dfs.MiB, 1))
	f, err := c.OpenFile(ctx, "/f", os.O_RDWR, 0)
	check(t, err)
	check(t, f.Truncate(ctx, dfs.MiB/2))
	return f
}

// overwrite returns how long a small write and its sync take.
func overwrite(ctx context.Context, t *testing.T, f *client.File) time.Duration {
	t.Helper()
	began := time.Now()
	_, err := f.WriteAt(bytes.Repeat([]byte{1}, 100), 0)
	check(t, err)
	check(t, f.Sync(ctx))
	return time.Since(began)
}

// A new leader used to wait out its predecessor's serving leases, although every chunkserver had
// given them up. For one that it has not heard from, it still must.
func TestWritesAfterAHandOver(t *testing.T) {
	threeMasters(t, Config{Chunkservers: 4}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		f := olderFile(ctx, t, cl, c)
		defer f.Close()
		for round := range 4 {
			overwrite(ctx, t, f)
			time.Sleep(5 * time.Second)
			leadFrom(ctx, t, cl, c, (cl.leader()+1)%3)
			time.Sleep(50 * time.Millisecond)
			if took := overwrite(ctx, t, f); took > 300*time.Millisecond {
				t.Errorf("round %d: a write took %v", round, took)
			}
		}

		unused := 6 - member(ctx, t, cl, "/f", 0) - member(ctx, t, cl, "/f", 1) - member(ctx, t, cl, "/f", 2)
		check(t, cl.PauseChunkserver(ctx, unused))
		defer func() { check(t, cl.ResumeChunkserver(ctx, unused)) }()
		leadFrom(ctx, t, cl, c, (cl.leader()+1)%3)
		time.Sleep(200 * time.Millisecond)
		if took := overwrite(ctx, t, f); took < dfs.ServingLease {
			t.Errorf("a write took %v, while a chunkserver may still serve a replica that the former leader has dropped", took)
		}
	})
}

// The leader's machine vanishes with its chunkserver, just after chunks were placed there. The
// other servers have no replica of those yet, which used to look like a loss: the chunks waited for
// the vanished server for ever.
func TestNewChunksWhenTheLeadersMachineVanishes(t *testing.T) {
	threeMasters(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		f := olderFile(ctx, t, cl, c)
		defer f.Close()
		time.Sleep(10 * time.Second)
		primary, leader := member(ctx, t, cl, "/f", 0), masterHost(cl.leader())
		check(t, cl.PauseChunkserver(ctx, primary))
		defer func() { check(t, cl.ResumeChunkserver(ctx, primary)) }()
		began := time.Now()
		var wg sync.WaitGroup
		for i := range 12 {
			wg.Go(func() {
				if err := c.WriteFile(ctx, fmt.Sprint("/new", i), pattern(5000, 1), 0o644); err != nil {
					t.Error(err)
				}
			})
		}
		time.Sleep(100 * time.Millisecond)
		cl.Net.Pause(leader)
		defer cl.Net.Resume(leader)
		overwrite(ctx, t, f)
		wg.Wait()
		if took := time.Since(began); took > 5*time.Second {
			t.Errorf("the writes took %v", took)
		}
	})
}

// A new leader used to say that no gateway runs, because none had called it yet.
func TestGatewaysAfterAHandOver(t *testing.T) {
	threeMasters(t, Config{Chunkservers: 1}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		leadFrom(ctx, t, cl, c, (cl.leader()+1)%3)
		var wg sync.WaitGroup
		defer wg.Wait()
		wg.Go(func() {
			time.Sleep(4 * time.Second)
			if _, err := c.Gateway().Keep(ctx, "http://gateway:7440", nil); err != nil {
				t.Error(err)
			}
		})
		if found, err := c.AccessKeys().Gateways(ctx); err != nil || len(found) != 1 {
			t.Errorf("gateways %v, error %v", found, err)
		}
	})
}
