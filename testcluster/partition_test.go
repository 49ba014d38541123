package testcluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"dfs/chunkserver"
	"dfs/client"
	"dfs/internal/rpc"
	"dfs/internal/suite"
)

// TestTwoServersDoNotReachEachOther partitions two chunkservers from each other for long, while all
// other hosts reach both. Repair does not loop, writes continue, new files are not delayed, and the
// report names the pair.
func TestTwoServersDoNotReachEachOther(t *testing.T) {
	suite.Long(t)
	for _, n := range []int{3, 5} {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			var copies atomic.Int64
			cfg := Config{Chunkservers: n, Faults: func(_ context.Context, _, method string) rpc.Fault {
				if strings.HasSuffix(method, "/CopyReplica") {
					copies.Add(1)
				}
				return rpc.Fault{}
			}}
			forWeeks(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
				c := cl.dial(ctx, t)
				for i := range 10 {
					mustWriteFile(ctx, t, c, fmt.Sprint("/f", i), pattern(100_000, 1))
				}
				time.Sleep(time.Minute)
				cl.Net.Cut(ChunkserverHost(0), ChunkserverHost(1))
				for round := range 2 {
					began := time.Now()
					for i := range 10 {
						f, err := c.OpenFile(ctx, fmt.Sprint("/f", i), os.O_RDWR, 0)
						check(t, err)
						_, err = f.WriteAt(pattern(1000, uint64(round)), 5)
						check(t, errors.Join(err, f.Sync(ctx), f.Close()))
						if round > 0 {
							mustWriteFile(ctx, t, c, fmt.Sprint("/new", i), pattern(100_000, 1))
						}
					}
					if took := time.Since(began); round > 0 && took > time.Second {
						t.Errorf("writes have taken %v", took)
					}
					writeUntilPartitionIsKnown(ctx, t, c)
					time.Sleep(time.Minute) // for what is lacking now
					before := copies.Load()
					time.Sleep(10 * time.Minute)
					if more := copies.Load() - before; more > 0 {
						t.Errorf("%d copies are made in 10 minutes in which nobody writes", more)
					}
				}
				r, err := c.Admin().ClusterReport(ctx)
				check(t, err)
				if len(r.Apart) != 1 || cl.index(t, r.Apart[0][0])+cl.index(t, r.Apart[0][1]) != 1 {
					t.Errorf("the report says that these do not reach each other: %v", r.Apart)
				}
				cl.Net.Heal(ChunkserverHost(0), ChunkserverHost(1))
				time.Sleep(30 * time.Second)
				if r := awaitIdle(t, c, time.Minute); r.UnderReplicated > 0 || len(r.Apart) > 0 {
					t.Errorf("a minute after they reach each other again %d chunks lack replicas, and the report names %v", r.UnderReplicated, r.Apart)
				}
			})
		})
	}
}

// writeUntilPartitionIsKnown creates files until the report names a partitioned pair. The leader
// learns of a pair only when the two are neighbors in a chain, and placement decides that at
// random.
func writeUntilPartitionIsKnown(ctx context.Context, t *testing.T, c *client.Client) {
	t.Helper()
	for i := range 200 {
		r, err := c.Admin().ClusterReport(ctx)
		check(t, err)
		if len(r.Apart) > 0 {
			return
		}
		mustWriteFile(ctx, t, c, fmt.Sprint("/more", i), pattern(5000, 1))
		time.Sleep(time.Second) // the report waits for a second probe
	}
	t.Fatal("after 200 new files the report names no partitioned pair")
}

// misrouted is a network in which chunkserver 1 answers at the address of chunkserver 0 while on is
// set.
type misrouted struct {
	rpc.Network
	on *atomic.Bool
}

func (n misrouted) Dial(ctx context.Context, addr string) (net.Conn, error) {
	if n.on.Load() {
		addr = strings.Replace(addr, ChunkserverHost(0), ChunkserverHost(1), 1)
	}
	return n.Network.Dial(ctx, addr)
}

// TestAnotherServerAtThePrimarysAddress: only the leader reaches a chunkserver that advertises a
// loopback address. The other replicas need their primary after a restart, so they must report it.
func TestAnotherServerAtThePrimarysAddress(t *testing.T) {
	suite.Long(t)
	var on atomic.Bool
	inMemory(t, Config{
		Chunkservers: 3, Certificates: true,
		Chunkserver: func(_ int, c *chunkserver.Config) { c.Network = misrouted{c.Network, &on} },
		Client:      func(c *client.Config) { c.Network = misrouted{c.Network, &on} },
	}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		const files = 24 // so that each server is a primary
		c, want := cl.dial(ctx, t), pattern(5000, 1)
		for i := range files {
			mustWriteFile(ctx, t, c, fmt.Sprint("/f", i), want)
		}
		check(t, cl.KillMaster(ctx))
		for i := range 3 {
			check(t, cl.KillChunkserver(ctx, i))
		}
		on.Store(true)
		check(t, cl.StartMaster(ctx))
		for i := range 3 {
			check(t, cl.StartChunkserver(ctx, i))
		}
		for i := range files {
			if got, err := c.ReadFile(ctx, fmt.Sprint("/f", i)); err != nil || !bytes.Equal(got, want) {
				t.Fatalf("file %d: read %d bytes: %v", i, len(got), err)
			}
		}
		for i := range files {
			mustWriteFile(ctx, t, c, fmt.Sprint("/new", i), want)
		}
	})
}
