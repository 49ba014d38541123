package failslow

import (
	"os"
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/onclient/health"
	"dfs/internal/suite"
	"dfs/testcluster"
)

// smallFilesOnSlowLinks runs a scenario with two clients that write files of one small chunk.
// The servers have faster links, or the loss of one in five would alone cost up to a fifth.
func smallFilesOnSlowLinks(t *testing.T, servers int, scenario func(*cluster, *load)) {
	run(t, hardware{servers: servers, linkRate: 1e6 / 8}, func(c *cluster) {
		for i := range servers {
			c.Net.SetRate(testcluster.ChunkserverHost(i), 100*c.linkRate)
		}
		scenario(c, c.start(2, c.newFiles(100*dfs.KiB)))
	})
}

func TestClientsCannotReachAChunkserver(t *testing.T) {
	suite.Later(t)
	smallFilesOnSlowLinks(t, 5, func(c *cluster, l *load) {
		l.keeps(0.7, func() {
			for _, host := range l.hosts {
				c.Net.Cut(host, testcluster.ChunkserverHost(0))
			}
		})
	})
}

// Each chunk waited for 12 s, and then lost a healthy replica.
func TestOverwritesBehindAFirewall(t *testing.T) {
	run(t, hardware{servers: 3}, func(c *cluster) {
		data := randomBytes(100 * dfs.KiB)
		paths := c.writeFiles("/data", 30, data)
		cl, host := c.dial()
		c.Net.Cut(host, testcluster.ChunkserverHost(0))
		slow := 0
		for _, path := range paths {
			began := time.Now()
			f, err := cl.OpenFile(c.ctx, path, os.O_WRONLY, 0)
			check(c.t, err)
			_, err = f.WriteAt(data, 0)
			check(c.t, err)
			check(c.t, f.Close())
			if time.Since(began) > 2*time.Second {
				slow++
			}
			chunks, err := cl.Admin().Chunks(c.ctx, path)
			if check(c.t, err); len(chunks[0].Replicas) != 3 {
				c.t.Errorf("%s has %d replicas", path, len(chunks[0].Replicas))
			}
		}
		if slow != 1 {
			c.t.Errorf("%d files have waited, want only the first with that primary", slow)
		}
	})
}

func TestChunkserverReachesNoOther(t *testing.T) {
	suite.Later(t)
	for name, servers := range map[string]int{"three servers": 3, "five servers": 5} {
		t.Run(name, func(t *testing.T) {
			smallFilesOnSlowLinks(t, servers, func(c *cluster, l *load) {
				eachLink := func(do func(a, b string)) {
					for i := 1; i < servers; i++ {
						do(testcluster.ChunkserverHost(0), testcluster.ChunkserverHost(i))
					}
				}
				l.keeps(0.8, func() { eachLink(c.Net.Cut) })
				l.stop()
				c.wantPartitionedPairs(servers - 1)
				eachLink(c.Net.Heal)
				time.Sleep(30 * time.Second)
				c.wantPartitionedPairs(0)
			})
		})
	}
}

func (c *cluster) wantPartitionedPairs(n int) {
	c.t.Helper()
	report, err := c.admin.Admin().ClusterReport(c.ctx)
	check(c.t, err)
	if problems := health.Apart(report); len(problems) != n {
		c.t.Errorf("health names %d pairs, want %d: %v", len(problems), n, problems)
	}
}
