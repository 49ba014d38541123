package failslow

import (
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/suite"
	"dfs/internal/vfs/vfstest"
	"dfs/testcluster"
)

// slowAllDisks slows all chunkservers' disks evenly, so that a test simulates fewer reads.
func (c *cluster) slowAllDisks(slowdown int) {
	for _, d := range slices.Concat(c.disks...) {
		d.TakeTime(slowdown)
	}
}

// scans reads one whole file after another.
func (c *cluster) scans(paths []string) work {
	return func(cl *client.Client, id int) func(int) error {
		return func(n int) error {
			f, err := cl.Open(c.ctx, paths[(3*id+n)%len(paths)])
			if err != nil {
				return err
			}
			defer f.Close()
			_, err = f.WriteTo(io.Discard)
			return err
		}
	}
}

// writeCodedFiles is writeFiles with the code 4+2.
func (c *cluster) writeCodedFiles(n int, data []byte) []string {
	paths := c.writeFiles("/coded", n, data)
	check(c.t, c.admin.Admin().SetPolicy(c.ctx, "/coded", client.Policy{Code: client.Code{Data: 4, Parity: 2}}))
	for range 60 {
		time.Sleep(2 * time.Second)
		status, err := c.admin.Admin().PolicyStatus(c.ctx, "/coded")
		if check(c.t, err); len(status) > 0 && status[0].CodedBytes == int64(n*len(data)) {
			return paths
		}
	}
	c.t.Fatal("the files were not coded")
	return nil
}

func TestReadsFromSlowDisks(t *testing.T) {
	suite.Later(t)
	const base = 5
	for _, tc := range []struct{ culprits, disks, slowdown int }{{1, 1, 10}, {1, 1, 100}, {2, 1, 10}, {1, 3, 100}} {
		t.Run(fmt.Sprintf("%+v", tc), func(t *testing.T) {
			run(t, hardware{disks: tc.disks}, func(c *cluster) {
				data := randomBytes(dfs.MiB)
				reads := c.randomReads(c.writeFiles("/data", 20, data), data, 4*dfs.KiB)
				c.slowAllDisks(base)
				c.start(2, reads).keeps(0.7, func() {
					for _, disks := range c.disks[:tc.culprits] {
						disks[0].TakeTime(base * tc.slowdown)
					}
				})
			})
		})
	}
}

func TestReadsOverASlowLink(t *testing.T) {
	run(t, hardware{linkRate: 20e6 / 8}, func(c *cluster) {
		reads := c.scans(c.writeFiles("/data", 20, randomBytes(2*dfs.MiB)))
		c.start(1, reads).keeps(0.8, func() { c.Net.SetRate(testcluster.ChunkserverHost(0), c.linkRate/10) })
	})
}

func TestCodedReadsWithAHungDisk(t *testing.T) {
	suite.Later(t)
	run(t, hardware{servers: 7}, func(c *cluster) {
		data := randomBytes(2 * dfs.MiB)
		reads := c.randomReads(c.writeCodedFiles(7, data), data, 4*dfs.KiB)
		c.slowAllDisks(5)
		c.start(2, reads).keeps(0.5, func() {
			c.disks[0][0].Hang(vfstest.OpOpen, vfstest.OpRead, vfstest.OpWrite, vfstest.OpSync)
		})
	})
}

func TestCodedReadsLeaveSlowParts(t *testing.T) {
	data := randomBytes(2 * dfs.MiB)
	t.Run("disk", func(t *testing.T) {
		run(t, hardware{servers: 6}, func(c *cluster) {
			reads := c.randomReads(c.writeCodedFiles(6, data), data, 4*dfs.KiB)
			c.slowAllDisks(3)
			c.start(1, reads).keeps(0.7, func() { c.disks[0][0].TakeTime(45) })
		})
	})
	t.Run("link", func(t *testing.T) {
		run(t, hardware{servers: 6, linkRate: 2 * thinLink}, func(c *cluster) {
			c.start(1, c.scans(c.writeCodedFiles(6, data))).keeps(0.55, func() { c.slowLink(0, 20) })
		})
	})
}

// evenReads is randomReads for coded files of one chunk, but each client keeps to the fragments of
// one server. All queues are then about equally long, wherever the fragments lie.
func (c *cluster) evenReads(paths []string, data []byte) work {
	const size = 4 * dfs.KiB
	blocks := map[string][]fileBlock{} // by the server's address
	for file, path := range paths {
		chunks, err := c.admin.Admin().Chunks(c.ctx, path)
		check(c.t, err)
		fragmentBytes := len(data)/chunks[0].DataFragments + dfs.BlockSize // the chunk's state adds a block
		for off := 0; off < len(data); off += size {
			addr := chunks[0].Replicas[off/fragmentBytes].Addr
			blocks[addr] = append(blocks[addr], fileBlock{file, off})
		}
	}
	servers := slices.Sorted(maps.Keys(blocks))
	return c.blockReads(paths, data, size, func(id int, rng *rand.Rand) fileBlock {
		own := blocks[servers[id%len(servers)]]
		return own[rng.IntN(len(own))]
	})
}

// Reconstructions would multiply the load of disks that are all too busy already. The load must be
// even: otherwise most clients queue at the disk with the most data fragments, which then gets a
// verdict and is bypassed on purpose.
func TestCodedReadsFromOverloadedDisks(t *testing.T) {
	run(t, hardware{servers: 7}, func(c *cluster) {
		sentBlocks := func() (n int64) {
			for i := range c.disks {
				n += c.ChunkserverFigures(i).FragmentBytesSent / dfs.BlockSize
			}
			return n
		}
		data := randomBytes(2 * dfs.MiB)
		l := c.start(32, c.evenReads(c.writeCodedFiles(7, data), data))
		c.slowAllDisks(20)
		time.Sleep(15 * time.Second) // new clients hedge until they know the servers
		reads, n := l.steps.Load(), sentBlocks()
		time.Sleep(20 * time.Second)
		reads, n = l.steps.Load()-reads, sentBlocks()-n
		if t.Logf("%d reads cause %d reads of other servers' fragments", reads, n); n > reads/20 {
			t.Error("want at most 5 %")
		}
	})
}
