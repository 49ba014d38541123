package failslow

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"dfs/chunkserver"
	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/suite"
	"dfs/testcluster"
)

// thinLink lets a file of thinFile bytes stand for one of 4 MiB at 100 Mb/s.
const (
	thinLink = 100e6 / 8 / 16
	thinFile = 4 * dfs.MiB / 16
)

const gigabit = 1e9 / 8

func (c *cluster) slowLink(server int, slowdown int64) {
	c.Net.SetRate(testcluster.ChunkserverHost(server), c.linkRate/slowdown)
}

// accuses expects that exactly these parts have a verdict, and that health gives the evidence. A
// link has the name of its host.
func (c *cluster) accuses(want ...string) {
	c.t.Helper()
	report, err := c.admin.Admin().ClusterReport(c.ctx)
	check(c.t, err)
	var got []string
	for _, d := range report.SlowDisks {
		got = append(got, d.Dir)
	}
	for _, s := range report.Servers {
		if s.SlowLink != "" {
			got = append(got, hostOf(s.Addr))
		}
	}
	slices.Sort(got)
	if text := fmt.Sprint(c.health().Problems); !slices.Equal(got, want) || strings.Count(text, "times as long") < len(want) {
		c.t.Fatalf("the leader accuses %v, want %v: %s", got, want, text)
	}
}

// keepsAccusing is accuses for a span of time. No verdict is shorter than its steps.
func (c *cluster) keepsAccusing(span time.Duration, want ...string) {
	c.t.Helper()
	for range span / (10 * time.Second) {
		time.Sleep(10 * time.Second)
		c.accuses(want...)
	}
}

// layout describes the replicas and versions of files.
func (c *cluster) layout(paths ...string) (text string) {
	for _, path := range paths {
		chunks, err := c.admin.Admin().Chunks(c.ctx, path)
		check(c.t, err)
		text += fmt.Sprintln(path, chunks[0].Version)
	}
	return text
}

// syncedAppends appends to the logs in turn, with a pause that keeps the test cheap.
func (l *openLogs) syncedAppends(*client.Client, int) func(int) error {
	return func(int) error {
		l.append(4 * dfs.KiB)
		time.Sleep(400 * time.Millisecond)
		return nil
	}
}

func TestNewFilesLeaveSlowLink(t *testing.T) {
	suite.Later(t)
	for _, tc := range []struct{ servers, culprits, slowdown int }{{5, 1, 10}, {5, 1, 100}, {7, 2, 10}} {
		t.Run(fmt.Sprintf("%+v", tc), func(t *testing.T) {
			run(t, hardware{servers: tc.servers, linkRate: thinLink}, func(c *cluster) {
				idle := c.writeFiles("/idle", 5, randomBytes(thinFile))
				before := c.layout(idle...)
				var culprits []string
				l := c.start(2, c.newFiles(thinFile))
				l.keeps(0.6, func() {
					for i := range tc.culprits {
						c.slowLink(i, int64(tc.slowdown))
						culprits = append(culprits, testcluster.ChunkserverHost(i))
					}
				})
				l.stop()
				c.keepsAccusing(40*time.Second, culprits...)
				if after := c.layout(idle...); after != before {
					t.Errorf("idle files went from\n%sto\n%s", before, after)
				}
			})
		})
	}
}

func TestPartsThatAreSlowFromTheStart(t *testing.T) {
	suite.Later(t)
	for culprit, fault := range map[string]func(*cluster){
		testcluster.ChunkserverHost(0): func(c *cluster) { c.slowLink(0, 100) },
		"disk-0-0":                     func(c *cluster) { c.disks[0][0].TakeTime(12) },
	} {
		t.Run(culprit, func(t *testing.T) {
			run(t, hardware{servers: 4, linkRate: gigabit}, func(c *cluster) {
				c.start(1, c.syncedFiles(dfs.MiB/2, 150*time.Millisecond)).keeps(0.7, func() { c.restart(0, func() { fault(c) }) })
				c.accuses(culprit)
			})
		})
	}
}

// The server runs a fifth of the time. The model stops all its connections, but not its timers.
func TestWritersLeavePausingServer(t *testing.T) {
	suite.Later(t)
	for _, period := range []time.Duration{100 * time.Millisecond, time.Second} {
		t.Run(period.String(), func(t *testing.T) {
			run(t, hardware{servers: 4, linkRate: gigabit}, func(c *cluster) {
				host := testcluster.ChunkserverHost(0)
				pause := func(int) error {
					c.Net.Pause(host)
					time.Sleep(period * 4 / 5)
					c.Net.Resume(host)
					time.Sleep(period / 5)
					return nil
				}
				c.start(1, c.syncedFiles(100*dfs.KiB, 100*time.Millisecond)).keeps(0.7, func() {
					c.start(1, func(*client.Client, int) func(int) error { return pause })
				})
				c.accuses(host)
			})
		})
	}
}

// The first frame of each file would take over two minutes to reach the slow server.
func TestNewChunksLeaveBeforeTheirFirstFrame(t *testing.T) {
	run(t, hardware{linkRate: thinLink}, func(c *cluster) {
		time.Sleep(30 * time.Second)
		c.slowLink(0, 100)
		began := time.Now()
		var writers sync.WaitGroup
		for i := range 6 {
			writers.Go(func() { c.writeFiles(fmt.Sprint("/d", i), 1, randomBytes(dfs.MiB)) })
		}
		writers.Wait()
		if took := time.Since(began); took > 90*time.Second {
			t.Errorf("the writes took %v", took)
		}
	})
}

func TestOpenLogsLeaveSlowParts(t *testing.T) {
	suite.Later(t)
	disk := func(c *cluster, slowdown int) { c.disks[0][0].TakeTime(slowdown) }
	for name, tc := range map[string]struct {
		hardware
		slow    func(c *cluster, slowdown int)
		culprit string
	}{
		"disk":             {hardware{}, disk, "disk-0-0"},
		"one of two disks": {hardware{servers: 4, disks: 2}, disk, "disk-0-0"},
		"link":             {hardware{linkRate: 2 * thinLink}, func(c *cluster, n int) { c.slowLink(0, int64(n)) }, testcluster.ChunkserverHost(0)},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, tc.hardware, func(c *cluster) {
				logs := c.openLogs(5)
				l := c.start(1, logs.syncedAppends)
				l.keeps(0.8, func() { tc.slow(c, 100) })
				l.stop()
				c.accuses(tc.culprit)
				logs.verify()
				tc.slow(c, 1)
				time.Sleep(2 * time.Minute)
				c.accuses()
			})
		})
	}
}

// The fault also comes and goes, and the leader changes.
func TestThreeServersKeepASlowOne(t *testing.T) {
	run(t, hardware{servers: 3, linkRate: thinLink}, func(c *cluster) {
		logs := c.openLogs(2)
		before := logs.verify()
		l := c.start(1, logs.syncedAppends)
		time.Sleep(30 * time.Second)
		c.slowLink(0, 20)
		time.Sleep(45 * time.Second)
		for _, slowdown := range []int64{1, 20, 1, 20} {
			c.slowLink(0, slowdown)
			c.keepsAccusing(20*time.Second, testcluster.ChunkserverHost(0))
		}
		l.stop()
		chunks, err := c.admin.Admin().Chunks(c.ctx, c.writeFiles("/new", 1, randomBytes(thinFile))[0])
		check(t, err)
		if after := logs.verify(); after != before || len(chunks[0].Replicas) != 3 {
			t.Errorf("the versions went from %s to %s, and a new file has %v", before, after, chunks)
		}
		masters, err := c.admin.Admin().Masters(c.ctx)
		check(t, err)
		follower := masters[slices.IndexFunc(masters, func(m client.MasterInfo) bool { return !m.Leads })]
		check(t, c.admin.Admin().TransferLeadership(c.ctx, follower.ID))
		time.Sleep(20 * time.Second)
		c.accuses(testcluster.ChunkserverHost(0))
	})
}

// Syncs wait behind the frames of other files for over a minute.
func TestThreeServersKeepReplicasBehindAQueue(t *testing.T) {
	suite.Later(t)
	patient := func(cfg *testcluster.Config) { cfg.Client = func(c *client.Config) { c.OpTimeout = time.Hour } }
	run(t, hardware{servers: 3, linkRate: thinLink, adjust: patient}, func(c *cluster) {
		logs := c.openLogs(12)
		before := logs.verify()
		l := c.start(1, logs.syncedAppends)
		time.Sleep(25 * time.Second)
		c.slowLink(0, 10)
		time.Sleep(45 * time.Second)
		l.stop()
		if text := fmt.Sprint(c.health().Problems); !strings.Contains(text, "Stop it until it is repaired") {
			t.Errorf("health does not advise stopping the server: %s", text)
		}
		t.Logf("the longest wait is %v", logs.append(dfs.MiB))
		if after := logs.verify(); after != before {
			t.Errorf("the versions went from %s to %s", before, after)
		}
	})
}

// hotFile starts clients that read a file with one replica.
func (c *cluster) hotFile(clients, blockSize int) {
	data := randomBytes(2 * dfs.MiB)
	paths := c.writeFiles("/hot", 1, data)
	check(c.t, c.admin.SetReplication(c.ctx, paths[0], 1))
	c.start(clients, c.randomReads(paths, data, blockSize))
}

func TestHealthyServersGetNoVerdict(t *testing.T) {
	suite.Later(t)
	writers := func(c *cluster) { c.start(2, c.newFiles(thinFile)) }
	for name, tc := range map[string]struct{ setUp, strain func(*cluster) }{
		"evenly overloaded": {strain: func(c *cluster) { c.slowAllDisks(10); c.start(12, c.newFiles(thinFile)) }},
		"all links slow down": {strain: func(c *cluster) {
			for i := range c.disks {
				c.slowLink(i, 10)
			}
		}},
		"1 Gb/s among 10 Gb/s": {func(c *cluster) {
			for i := range c.disks {
				c.Net.SetRate(testcluster.ChunkserverHost(i), gigabit*int64(1+9*min(i, 1)))
			}
		}, writers},
		"hard disks among SSDs": {func(c *cluster) {
			for i, d := range c.disks {
				d[0].TakeTime(i % 2 * 3)
			}
		}, writers},
		"a hot disk":    {func(c *cluster) { c.slowAllDisks(3) }, func(c *cluster) { c.hotFile(24, 4*dfs.KiB) }},
		"a hot link":    {strain: func(c *cluster) { c.hotFile(12, 256*dfs.KiB) }},
		"a slow client": {strain: func(c *cluster) { c.Net.SetRate(c.start(1, c.newFiles(thinFile)).hosts[0], c.linkRate/30) }},
		"repair": {strain: func(c *cluster) {
			for _, path := range c.writeFiles("/more", 10, randomBytes(2*dfs.MiB)) {
				check(c.t, c.admin.SetReplication(c.ctx, path, 5))
			}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			scrubbing := onChunkservers(func(s *chunkserver.Config) { s.ScrubInterval = 20 * time.Second })
			run(t, hardware{linkRate: thinLink, adjust: scrubbing}, func(c *cluster) {
				if tc.setUp != nil {
					tc.setUp(c)
				}
				logs, leader := c.openLogs(2), c.leader()
				before := logs.verify()
				l := c.start(1, logs.syncedAppends)
				time.Sleep(25 * time.Second)
				tc.strain(c)
				c.keepsAccusing(time.Minute)
				l.stop()
				if after := logs.verify(); after != before || c.leader() != leader {
					t.Errorf("the versions went from %s to %s, and the leadership from %s to %s", before, after, leader, c.leader())
				}
			})
		})
	}
}

func TestSlowerClassGetsNoVerdict(t *testing.T) {
	suite.Later(t)
	classes := onChunkservers(func(s *chunkserver.Config) {
		if s.Disks[0].Name < "disk-2" {
			s.Class = "archive"
		}
	})
	run(t, hardware{linkRate: thinLink, adjust: classes}, func(c *cluster) {
		time.Sleep(25 * time.Second)
		c.disks[0][0].TakeTime(30)
		c.disks[1][0].TakeTime(30)
		c.keepsAccusing(time.Minute)
	})
}
