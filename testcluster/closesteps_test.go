package testcluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/rpc"
	"dfs/internal/vfs/vfstest"
	"dfs/master"
	dfsv1 "dfs/proto/dfs/v1"
)

// In a stepCluster only messages and the syncs of the Raft logs take time, so the duration of a
// call counts its sequential steps.
const (
	stepRoundTrip = 500 * time.Microsecond
	stepSync      = 1200 * time.Microsecond
)

// stepCluster is three masters, three chunkservers and a caching client, which has a directory of
// its own.
type stepCluster struct {
	*cached
	client *client.Client
	dir    dfs.InodeID
	files  int

	masterCalls, leaseCalls atomic.Int64
	dropLeases              atomic.Int64 // how many of the next replies with leases are lost
	noWitnesses             atomic.Bool  // all intents are lost, and do not count as calls
}

func withSteps(t *testing.T, async bool, f func(w *stepCluster)) {
	w := &stepCluster{}
	var syncTakes atomic.Int64
	cfg := Config{
		MasterCount: 3, Chunkservers: 3,
		Master: func(c *master.Config) { c.LogFS = slowRaftLog(vfstest.NewMem(), &syncTakes) },
		Client: func(c *client.Config) { c.CacheNames, c.AsyncClose = true, async },
		Faults: func(_ context.Context, _, method string) rpc.Fault {
			if w.noWitnesses.Load() && method == dfsv1.Master_Witness_FullMethodName {
				return rpc.Fault{DropRequest: true}
			}
			if strings.HasPrefix(method, "/dfs.v1.Master/") {
				w.masterCalls.Add(1)
			} else if strings.HasSuffix(method, "/AcquireLease") {
				w.leaseCalls.Add(1)
				return rpc.Fault{DropReply: w.dropLeases.Add(-1) >= 0}
			}
			return rpc.Fault{}
		},
	}
	inMemory(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		w.cached = &cached{t: t, ctx: ctx, cl: cl}
		var err error
		w.client, err = cl.Client(ctx, "a")
		w.must(err)
		defer w.client.Close()
		w.a = w.client.Inodes()
		time.Sleep(time.Second) // the cache is trusted by then
		w.dir = w.own()
		hosts := []string{ClientHost(0)}
		for i := range 3 {
			hosts = append(hosts, masterHost(i), ChunkserverHost(i))
		}
		for _, from := range hosts {
			for _, to := range hosts {
				cl.Net.SetDelay(from, to, stepRoundTrip/2)
			}
		}
		syncTakes.Store(int64(stepSync))
		for range 6 { // opens the streams, and tells the client that the chunkservers have free space
			w.copyFile(12_000, 0)
		}
		w.must(w.client.Inodes().SyncFS(ctx))
		f(w)
	})
}

// copyFile creates, writes and closes a file as a mount does for cp, which pauses before the write.
// It returns how long the write and the close took.
func (w *stepCluster) copyFile(size int, pause time.Duration) time.Duration {
	w.t.Helper()
	w.files++
	f, _, err := w.a.CreateFile(w.ctx, nobody, w.dir, fmt.Append(nil, w.files), 0o644, true, false)
	w.must(err)
	time.Sleep(pause)
	begun := time.Now()
	_, err = f.LowLevel().WriteBackAt(pattern(size, 3), 0)
	w.must(err)
	w.must(f.LowLevel().RecordAsync(w.ctx, time.Now))
	took := time.Since(begun)
	w.must(f.LowLevel().CloseAsync(w.ctx, time.Now, func() {}))
	return took
}

// TestWitnessedCloseTakesOneRoundTrip: the close of a new small file waits for no disk.
func TestWitnessedCloseTakesOneRoundTrip(t *testing.T) {
	withSteps(t, false, func(w *stepCluster) {
		for i, size := range slices.Repeat([]int{1, dfs.InlineMax, dfs.InlineMax + 1, dfs.SmallMax}, 4) {
			if took := w.copyFile(size, time.Duration(i)*250*time.Microsecond); took != stepRoundTrip {
				w.t.Errorf("a file of %d bytes takes %v", size, took)
			}
		}
	})
}

// withoutWitnesses makes all closes wait for their commits, once the client has noticed.
func (w *stepCluster) withoutWitnesses() {
	w.noWitnesses.Store(true)
	for range 100 { // until the pause between its attempts is long
		w.copyFile(12_000, 0)
	}
}

// TestStepsOfAClose copies one file after the other while the masters take no intents, and counts
// what each waits for.
func TestStepsOfAClose(t *testing.T) {
	const files = 15
	withSteps(t, false, func(w *stepCluster) {
		w.withoutWitnesses()
		for _, c := range []struct {
			size               int
			roundTrips, leases int
		}{
			// The call to the leader, and its message to the followers. All masters sync meanwhile.
			{size: 2000, roundTrips: 2},
			// Then the write, the call for the lease, its quorum check, and the secondaries.
			{size: 12_000, roundTrips: 6, leases: 1},
			{size: 100_000, roundTrips: 7, leases: 1}, // the secondaries form a chain
		} {
			w.masterCalls.Store(0)
			w.leaseCalls.Store(0)
			var took []time.Duration
			for i := range files {
				// The pauses vary, so that the timer of a batch meets every phase of a file.
				took = append(took, w.copyFile(c.size, time.Duration(i)*250*time.Microsecond))
			}
			calls, leases := w.masterCalls.Load(), w.leaseCalls.Load()
			slices.Sort(took) // Raft's periodic messages delay some of the files
			if want := time.Duration(c.roundTrips)*stepRoundTrip + stepSync; took[files/3] != want {
				w.t.Errorf("files of %d bytes take %v, want %v", c.size, took, want)
			}
			if calls > files+2 || leases != int64(files*c.leases) { // the client also reports closed handles
				w.t.Errorf("%d files of %d bytes take %d calls by the client and %d for leases", files, c.size, calls, leases)
			}
		}
	})
}

// TestParallelClosesShareCommits starts writers of small files at different times. They used to
// form two groups, whose commits took turns.
func TestParallelClosesShareCommits(t *testing.T) {
	const writers, files = 6, 20
	withSteps(t, false, func(w *stepCluster) {
		w.withoutWitnesses()
		w.masterCalls.Store(0)
		var wg sync.WaitGroup
		for i := range writers {
			wg.Go(func() {
				for k := range files {
					time.Sleep(time.Duration(i+1) * 100 * time.Microsecond)
					f, _, err := w.a.CreateFile(w.ctx, nobody, w.dir, fmt.Append(nil, i, "-", k), 0o644, true, false)
					if err == nil {
						_, err = f.LowLevel().WriteBackAt(pattern(2000, 3), 0)
						err = errors.Join(err, f.LowLevel().CloseAsync(w.ctx, time.Now, func() {}))
					}
					if err != nil {
						w.t.Error(err)
					}
				}
			})
		}
		wg.Wait()
		if calls, pending := w.masterCalls.Load(), w.client.Inodes().Pending(); calls > files*3/2 || !pending.None() {
			w.t.Errorf("%d writers of %d files each take %d calls, and leave %v pending", writers, files, calls, pending)
		}
	})
}

// TestLeasesInGroups closes many files asynchronously, so that one commit creates all their chunks.
func TestLeasesInGroups(t *testing.T) {
	const files, size = 60, 5000
	withSteps(t, true, func(w *stepCluster) {
		for _, dropped := range []int64{0, 6} {
			w.leaseCalls.Store(0)
			w.dropLeases.Store(dropped)
			for range files {
				w.copyFile(size, 0)
			}
			w.must(w.a.SyncDir(w.ctx, w.dir))
			calls := w.leaseCalls.Load()
			if dropped == 0 && calls > files/3 {
				w.t.Errorf("%d files take %d calls for leases", files, calls)
			}
			for i := range files {
				got, err := w.client.ReadFile(w.ctx, fmt.Sprint("/own/", w.files-i))
				if err != nil || !bytes.Equal(got, pattern(size, 3)) {
					w.t.Fatalf("with %d replies lost, file %d has %d bytes: %v", dropped, w.files-i, len(got), err)
				}
			}
		}
	})
}

// TestLeaseNeedsAQuorum asks a leader for a lease just after it was cut off from the other masters.
func TestLeaseNeedsAQuorum(t *testing.T) {
	withSteps(t, false, func(w *stepCluster) {
		leader := w.cl.leader()
		pool := rpc.NewPool(w.cl.network(ClientHost(9)), rpc.PoolOptions{})
		defer pool.Close()
		conn, err := pool.Get(w.cl.Masters()[leader])
		w.must(err)
		info, err := w.client.Stat(w.ctx, "/own/1")
		w.must(err)
		located, err := dfsv1.NewMasterClient(conn).GetChunks(w.ctx, &dfsv1.GetChunksRequest{Inode: uint64(info.Attr.Inode), Count: 1})
		w.must(err)
		chunk := located.GetChunks()[0]
		ask := func() error {
			_, err := dfsv1.NewClusterClient(conn).AcquireLease(w.ctx, &dfsv1.AcquireLeaseRequest{Server: chunk.GetReplicas()[0].GetServer(), Chunk: chunk.GetChunk()})
			return err
		}
		w.must(ask())
		for _, i := range []int{(leader + 1) % 3, (leader + 2) % 3} {
			w.cl.Net.Cut(masterHost(leader), masterHost(i))
			defer w.cl.Net.Heal(masterHost(leader), masterHost(i))
		}
		if ask() == nil {
			w.t.Error("a leader without a quorum has granted a lease")
		}
	})
}
