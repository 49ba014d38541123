package testcluster

import (
	"fmt"
	"math/rand/v2"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"testing/cryptotest"
	"time"

	"dfs/chunkserver"
	"dfs/chunkserver/store"
	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/suite"
	"dfs/internal/vfs/vfstest"
	"dfs/master"
)

// These tests run background work on hard disks that take virtual time. Their chunks are small, to
// keep them cheap.

// hardDisks describes four chunkservers, with files of one chunk each.
type hardDisks struct {
	perServer, chunks, chunkSize, slowdown int
	fullCopy                               int64 // as master.Config.FullCopyBytes
	empty                                  []int // the servers that have no chunks
}

func (h hardDisks) run(t *testing.T, scenario func(w *codedCluster, disks []*vfstest.HardDisk)) {
	suite.Long(t)
	suite.NoRace(t)
	cryptotest.SetGlobalRandom(t, 1) // the ids of the servers decide the placement
	var disks []*vfstest.HardDisk
	for range 4 * h.perServer {
		disks = append(disks, vfstest.NewHardDisk(vfstest.NewMem()))
	}
	withCodedCluster(t, Config{
		Chunkservers: 4,
		Master:       func(c *master.Config) { c.MinCodedBytes, c.FullCopyBytes = simMinCoded, h.fullCopy },
		Chunkserver: func(i int, c *chunkserver.Config) {
			c.Disks, c.ScrubInterval, c.Reserve = nil, -1, dfs.MiB
			for j, d := range disks[i*h.perServer:][:h.perServer] {
				c.Disks = append(c.Disks, store.Disk{Name: fmt.Sprint("disk-", j), FS: d})
			}
		},
	}, func(w *codedCluster) {
		w.cl.kills(w.ctx, t, h.empty...)
		time.Sleep(codedDeadAfter)
		w.must(w.c.Mkdir(w.ctx, "/d", 0o777))
		data := pattern(h.chunkSize, 1)
		for i := range h.chunks {
			mustWriteFile(w.ctx, t, w.c, fmt.Sprint("/d/", i), data)
		}
		w.cl.starts(w.ctx, t, h.empty...)
		time.Sleep(time.Minute) // the leases end
		for _, d := range disks {
			d.TakeTime(h.slowdown, "(*logFile).readRange", "(*logFile).verifyAll", "(*builder).sync", "(*disk).probe")
		}
		time.Sleep(35 * time.Second) // the probes notice
		scenario(w, disks)
	})
}

// awaitCalls returns how long the servers take for the next n calls of a method.
func (w *codedCluster) awaitCalls(method string, n int) time.Duration {
	w.t.Helper()
	began := time.Now()
	for n += w.count(method); w.count(method) < n; time.Sleep(10 * time.Millisecond) {
		if time.Since(began) > 10*time.Minute {
			w.t.Fatalf("%d calls of %s are missing", n-w.count(method), method)
		}
	}
	return time.Since(began)
}

func TestBackgroundWorkGrowsWithTheDisks(t *testing.T) {
	suite.Later(t)
	const chunks, size = 320, 64 * dfs.KiB
	took := map[string][]time.Duration{}
	for _, disks := range []int{2, 12} {
		hardDisks{perServer: disks, chunks: chunks, chunkSize: size, fullCopy: size, slowdown: 10, empty: []int{3}}.run(t, func(w *codedCluster, all []*vfstest.HardDisk) {
			resize := func(capacity int) {
				for _, d := range all {
					d.FS.(*vfstest.Mem).SetCapacity(int64(capacity))
				}
				time.Sleep(2 * time.Second)
			}
			measure := func(work, begins, ends string, calls int) {
				w.awaitCalls(begins, 1)
				took[work] = append(took[work], w.awaitCalls(ends, calls))
			}
			resize(5 * chunks * size / disks)
			w.must(second(w.c.Admin().Rebalance(w.ctx, client.RebalanceOptions{})))
			measure("rebalancing", "CopyReplica", "ReplicaCopied", chunks/2)
			time.Sleep(time.Minute)
			resize(0)
			w.cl.kills(w.ctx, t, 0)
			measure("repair", "CopyReplica", "ReplicaCopied", chunks/2)
			time.Sleep(time.Minute)
			w.must(w.c.Admin().SetPolicy(w.ctx, "/d", client.Policy{Code: client.Code{Data: 2, Parity: 1}, LessRedundancy: true}))
			measure("coding", "DescribeStripe", "DeleteReplicas", 3*chunks/2) // a few for each chunk
			report, err := w.c.Admin().ClusterReport(w.ctx)
			w.must(err)
			if p := report.Policies; p.CodingBytes <= 0 || p.CodingRate <= 0 {
				t.Errorf("the report has %d bytes left to code, at %v a second", p.CodingBytes, p.CodingRate)
			}
		})
	}
	for work, d := range took {
		gain := float64(d[0]) / float64(d[1])
		if t.Logf("%s: %v with 2 disks, %v with 12: %.1f times as fast", work, d[0], d[1], gain); gain < 4 {
			t.Errorf("%s: want at least 4 times", work)
		}
	}
}

// openOnDisk opens those of the first n files that have a replica on a server's disk, with a client
// that prefers that server.
func (w *codedCluster) openOnDisk(server int, d *vfstest.HardDisk, n int) (c *client.Client, files []*client.File) {
	c, err := client.Dial(w.ctx, client.Config{
		Masters: w.cl.Masters(), Network: w.cl.network(ClientHost(240)), Caller: &client.Caller{},
		NearServer: w.cl.servers[server].ID(), NoLocalReads: true,
	})
	w.must(err)
	for i := range n {
		f, err := c.OpenFile(w.ctx, fmt.Sprint("/d/", i), os.O_RDONLY, 0)
		w.must(err)
		chunks, err := f.Locate(w.ctx, 0, 1)
		w.must(err)
		if _, err := d.Stat(logFile(chunks[0].Chunk)); err == nil {
			files = append(files, f)
		}
	}
	return c, files
}

// Each disk has readers of its own, which keep it busy. Readers of all files would gather at one
// disk and leave others idle, by an amount that depends on the client's random choice of replicas.
func TestClientsKeepHalfDuringRepair(t *testing.T) {
	const chunks, perServer, disks, readersPerDisk = 96, 2, 6, 4
	hardDisks{perServer: perServer, chunks: chunks, chunkSize: dfs.MiB, slowdown: 1}.run(t, func(w *codedCluster, all []*vfstest.HardDisk) {
		w.cl.kills(w.ctx, t, 0)
		time.Sleep(codedDeadAfter / 2)
		var byDisk [][]*client.File
		for i := perServer; i < len(all); i++ {
			c, files := w.openOnDisk(i/perServer, all[i], chunks)
			defer c.Close()
			byDisk = append(byDisk, files)
		}
		var reads atomic.Int64
		var stop atomic.Bool
		var wg sync.WaitGroup
		defer wg.Wait()
		defer stop.Store(true)
		for i := range uint64(disks * readersPerDisk) {
			wg.Go(func() {
				files, rng, block := byDisk[i%disks], rand.New(rand.NewPCG(i, 0)), make([]byte, dfs.BlockSize)
				for ; !stop.Load(); time.Sleep(time.Millisecond) {
					began := time.Now()
					if _, err := files[rng.IntN(len(files))].ReadAt(block, rng.Int64N(dfs.MiB/dfs.BlockSize)*dfs.BlockSize); err != nil {
						t.Error(err)
						return
					}
					if time.Since(began) > time.Millisecond { // the copies fill the page cache, which must not count
						reads.Add(1)
					}
				}
			})
		}
		time.Sleep(2 * time.Second)
		reads.Store(0)
		time.Sleep(2 * time.Second)
		before := float64(reads.Load()) / 2
		w.awaitCalls("CopyReplica", 1)
		reads.Store(0)
		took := w.awaitCalls("ReplicaCopied", chunks/2)
		kept := float64(reads.Load()) / took.Seconds() / before
		if t.Logf("clients keep %.2f of %.0f reads per second for %v", kept, before, took); !(kept >= 0.5) {
			t.Error("want at least half")
		}
		const diskTimePerCopy = 44 * time.Millisecond // two transfers and four seeks
		share := float64(chunks/2*diskTimePerCopy) / float64(disks*took)
		if t.Logf("repair has %.2f of the disks' time", share); share < 0.25 {
			t.Error("want at least a quarter")
		}
	})
}
