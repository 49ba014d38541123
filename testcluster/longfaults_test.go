package testcluster

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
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
)

// Tests of long-lasting or recurring faults, which must lose nothing.

// TestOutageWhileAReplicaJoins: the power fails just after a new replica has joined, before it has
// the last writes. Its server and one other return minutes before the rest. All synced data must be
// there once all are back.
func TestOutageWhileAReplicaJoins(t *testing.T) {
	var slow, hold atomic.Bool
	var copies atomic.Int64
	cfg := Config{Chunkservers: 5, Faults: func(_ context.Context, addr, method string) rpc.Fault {
		switch {
		case strings.HasSuffix(method, "/ReplicaCopied") && slow.Load():
			copies.Add(1)
			return rpc.Fault{Delay: 5 * time.Second}
		case strings.HasSuffix(method, "/Activate") && hold.Load():
			return rpc.Fault{DropRequest: true}
		}
		return rpc.Fault{}
	}}
	forWeeks(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		write(ctx, t, c, "/f", before, true)
		time.Sleep(2 * time.Minute)
		on := func() (list []int) {
			k, err := c.Admin().Chunks(ctx, "/f")
			check(t, err)
			for _, r := range k[0].Replicas {
				list = append(list, cl.index(t, r.Server))
			}
			return list
		}
		first := on()
		slow.Store(true)
		cl.kills(ctx, t, first[2]) // a disk dies, say
		for copies.Load() == 0 {
			time.Sleep(100 * time.Millisecond)
		}
		write(ctx, t, c, "/f", now, true) // the copy is complete, but the master does not know yet
		hold.Store(true)
		var joined []int
		for joined = on(); len(joined) < 3 || slices.Contains(joined, first[2]); joined = on() {
			time.Sleep(100 * time.Millisecond)
		}
		var fresh, spare int
		for i := range 5 {
			switch {
			case slices.Contains(first, i):
			case slices.Contains(joined, i):
				fresh = i
			default:
				spare = i
			}
		}
		for i := range 5 { // the power fails; what was synced is on the disks
			cl.kills(ctx, t, i)
		}
		hold.Store(false)
		slow.Store(false)
		time.Sleep(time.Minute)
		cl.starts(ctx, t, fresh, spare)
		time.Sleep(3 * time.Minute)
		for i := range 5 {
			cl.starts(ctx, t, i)
		}
		awaitIdle(t, c, 10*time.Minute)
		got, err := c.ReadFile(ctx, "/f")
		if !bytes.Equal(got, now) {
			t.Errorf("all servers are back with all their disks, and synced bytes are gone: %d bytes, %.8q, %v", len(got), got, err)
		}
	})
}

// TestRackFlaps: the switch of one of two racks repeatedly fails for two minutes. In the end all
// chunks are healthy and span both racks.
func TestRackFlaps(t *testing.T) {
	suite.Long(t)
	cfg := Config{Chunkservers: 6, Chunkserver: func(i int, c *chunkserver.Config) { c.Rack = fmt.Sprint("rack-", i%2) }}
	forWeeks(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		files := map[string][]byte{}
		for i := range 10 {
			path := fmt.Sprint("/f", i)
			files[path] = pattern(20_000, uint64(i))
			mustWriteFile(ctx, t, c, path, files[path])
		}
		others := append([]string{MasterHost}, ClientHost(0))
		for i := 0; i < 6; i += 2 {
			others = append(others, ChunkserverHost(i))
		}
		link := func(act func(a, b string)) {
			for i := 1; i < 6; i += 2 {
				for _, o := range others {
					act(ChunkserverHost(i), o)
				}
			}
		}
		for round := range 4 {
			link(cl.Net.Cut)
			time.Sleep(time.Duration(1+round%4) * 40 * time.Second)
			for i := range 5 {
				path := fmt.Sprint("/f", (round*5+i)%10)
				f, err := c.OpenFile(ctx, path, os.O_RDWR, 0)
				check(t, err)
				data := pattern(5000, uint64(round))
				_, err = f.WriteAt(data, int64(round*1000))
				check(t, err)
				check(t, f.Sync(ctx))
				check(t, f.Close())
				copy(files[path][round*1000:], data)
			}
			link(cl.Net.Heal)
			time.Sleep(time.Duration(round%3) * 30 * time.Second)
		}
		r := awaitIdle(t, c, 20*time.Minute)
		if r.UnderReplicated > 0 || r.Missing > 0 {
			t.Errorf("20 minutes later: under-replicated %d, missing %d", r.UnderReplicated, r.Missing)
		}
		for _, odd := range []int{0, 1} {
			for i := odd; i < 6; i += 2 {
				cl.kills(ctx, t, i)
			}
			for path, want := range files {
				short, cancel := context.WithTimeout(ctx, time.Minute)
				wantContent(short, t, c, path, want)
				cancel()
			}
			for i := odd; i < 6; i += 2 {
				cl.starts(ctx, t, i)
			}
			awaitIdle(t, c, 10*time.Minute)
		}
	})
}

// TestOneClientBehindAFirewall: one of many clients cannot reach one chunkserver. That must not
// make other clients' files lose replicas repeatedly.
func TestOneClientBehindAFirewall(t *testing.T) {
	suite.Long(t)
	var copies atomic.Int64
	cfg := Config{Chunkservers: 4, Faults: func(_ context.Context, _, method string) rpc.Fault {
		if strings.HasSuffix(method, "/CopyReplica") {
			copies.Add(1)
		}
		return rpc.Fault{}
	}}
	forWeeks(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c, host, err := cl.clientAndHost(ctx, "behind a firewall")
		check(t, err)
		defer c.Close()
		other := cl.dial(ctx, t)
		for i := range 20 {
			mustWriteFile(ctx, t, other, fmt.Sprint("/f", i), pattern(30_000, 1))
		}
		time.Sleep(time.Minute)
		cl.Net.Cut(host, ChunkserverHost(0))
		for round := range 4 {
			for i := range 20 {
				for _, c := range []*client.Client{c, other} {
					f, err := c.OpenFile(ctx, fmt.Sprint("/f", i), os.O_RDWR, 0)
					check(t, err)
					_, err = f.WriteAt(pattern(1000, uint64(round)), 5)
					if err := errors.Join(err, f.Sync(ctx), f.Close()); err != nil {
						t.Errorf("write to /f%d: %v", i, err)
					}
				}
			}
			time.Sleep(2 * time.Minute)
		}
		if n := copies.Load(); n > 20 {
			t.Errorf("%d copies of 20 chunks for one client that does not reach a chunkserver", n)
		}
	})
}

// TestFullClusterAfterRebalance: all disks are full, a chunkserver is added, and the cluster is
// rebalanced. Existing files are then writable.
func TestFullClusterAfterRebalance(t *testing.T) {
	suite.Long(t)
	var small [5]*vfstest.Mem
	for i := range small {
		small[i] = vfstest.NewMem()
		small[i].SetCapacity(64 * dfs.MiB)
	}
	cfg := Config{Chunkservers: 5, Chunkserver: func(i int, c *chunkserver.Config) { c.Disks[0].FS = small[i] }}
	forWeeks(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		cl.kills(ctx, t, 3, 4)
		time.Sleep(2 * time.Minute)
		n := 0
		for ; n < 100; n++ {
			ctx, cancel := context.WithTimeout(ctx, time.Minute)
			err := c.WriteFile(ctx, fmt.Sprint("/f", n), pattern(4*dfs.MiB, uint64(n)), 0o644)
			cancel()
			if err != nil {
				check(t, c.Remove(context.Background(), fmt.Sprint("/f", n)))
				break
			}
		}
		time.Sleep(2 * time.Minute)
		cl.starts(ctx, t, 3, 4)
		time.Sleep(2 * time.Minute)
		_, err := c.Admin().Rebalance(ctx, client.RebalanceOptions{})
		check(t, err)
		time.Sleep(5 * time.Minute)
		awaitIdle(t, c, time.Minute)
		bad := 0
		for i := range n {
			f, err := c.OpenFile(ctx, fmt.Sprint("/f", i), os.O_WRONLY|os.O_APPEND, 0)
			check(t, err)
			_, err = f.Write(pattern(dfs.MiB, uint64(i)))
			if err = errors.Join(err, f.Sync(ctx), f.Close()); err != nil {
				if bad++; bad <= 2 {
					t.Logf("append to /f%d: %v", i, err)
				}
			}
		}
		if bad > 0 {
			t.Errorf("nothing can be appended to %d of %d files after a rebalance", bad, n)
		}
	})
}

// TestSmallFilesComeAndGo repeatedly creates small files and removes most of them. Their space is
// freed, including that of replicas in packs.
func TestSmallFilesComeAndGo(t *testing.T) {
	suite.Long(t)
	const rounds, files, size = 6, 50, 40_000
	cfg := Config{
		Chunkservers: 3,
		Master:       func(c *master.Config) { c.GarbageGrace = time.Minute },
		Chunkserver:  func(_ int, c *chunkserver.Config) { c.PackAfter, c.PackLeast = 30*time.Second, 4 },
	}
	forWeeks(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		var first int64
		for round := range rounds {
			for i := range files {
				mustWriteFile(ctx, t, c, fmt.Sprintf("/r%d-%d", round, i), pattern(size, uint64(i)))
				if round > 0 && i > 0 {
					check(t, c.Remove(ctx, fmt.Sprintf("/r%d-%d", round-1, i)))
				}
			}
			time.Sleep(4 * time.Minute)
			capacity, free, err := cl.Disk(0).Usage()
			check(t, err)
			if first = cmp.Or(first, capacity-free); capacity-free > first+files*size/2 {
				t.Fatalf("round %d: %d bytes of a disk are used, at first %d", round, capacity-free, first)
			}
		}
	})
}

// TestFailedStepBacksOff: dropping a replica is retried only once a second, however often the
// master re-examines its chunk. The failure itself can trigger such an examination.
func TestFailedStepBacksOff(t *testing.T) {
	var failing atomic.Bool
	var tries atomic.Int64
	cfg := Config{Faults: func(_ context.Context, _, method string) rpc.Fault {
		if !failing.Load() || !strings.HasSuffix(method, "/Activate") {
			return rpc.Fault{}
		}
		return rpc.Fault{DropRequest: tries.Add(1) < 100} // otherwise a master that does not back off would spin for ever
	}}
	forWeeks(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		mustWriteFile(ctx, t, c, "/f", pattern(20_000, 1))
		awaitIdle(t, c, time.Minute)
		failing.Store(true)
		for i := range 100 {
			check(t, c.SetReplication(ctx, "/f", 1+i%2))
			time.Sleep(5 * time.Millisecond)
		}
		if n := tries.Load(); n != 1 {
			t.Errorf("%d tries in half a second", n)
		}
		failing.Store(false)
		awaitIdle(t, c, time.Minute)
		if k, err := c.Admin().Chunks(ctx, "/f"); err != nil || len(k[0].Replicas) != 2 {
			t.Errorf("afterwards: %+v, %v", k, err)
		}
	})
}
