package failslow

import (
	"bytes"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"dfs/chunkserver"
	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/suite"
	"dfs/internal/vfs/vfstest"
)

func hangAll(d *vfstest.HardDisk) {
	d.Hang(vfstest.OpOpen, vfstest.OpRead, vfstest.OpWrite, vfstest.OpSync, vfstest.OpStat, vfstest.OpUsage)
}

// wantFailedDisks expects that all servers are live, and have so many disks out of service.
func (c *cluster) wantFailedDisks(want int) {
	c.t.Helper()
	report, err := c.admin.Admin().ClusterReport(c.ctx)
	check(c.t, err)
	got := 0
	for _, s := range report.Servers {
		got += int(s.FailedDisks)
	}
	if v := c.health(); got != want || v.Live != len(c.disks) {
		c.t.Errorf("%d disks are out of service, want %d: %v", got, want, v.Problems)
	}
}

// wantIntact expects that files have their data, and three replicas.
func (c *cluster) wantIntact(paths []string, data []byte) {
	c.t.Helper()
	cl, _ := c.dial()
	for _, path := range paths {
		got, err := cl.ReadFile(c.ctx, path)
		check(c.t, err)
		chunks, err := cl.Admin().Chunks(c.ctx, path)
		if check(c.t, err); !bytes.Equal(got, data) || len(chunks[0].Replicas) != 3 {
			c.t.Errorf("%s has wrong bytes, or the replicas %v", path, chunks[0].Replicas)
		}
	}
}

// The disk completes old writes when it returns.
func TestHungDiskIsSetAside(t *testing.T) {
	suite.Later(t)
	for name, servers := range map[string]int{"three servers": 3, "four servers": 4} {
		t.Run(name, func(t *testing.T) {
			run(t, hardware{servers: servers, disks: 2}, func(c *cluster) {
				data, bad := randomBytes(100*dfs.KiB), c.disks[0][0]
				idle := c.writeFiles("/idle", 12, data)
				time.Sleep(40 * time.Second)
				logs, before := c.openLogs(8), c.layout(idle...)
				hangAll(bad)
				logs.appendWithin(10 * time.Second)
				check(t, c.admin.Admin().TransferLeadership(c.ctx, master2)) // the server saves that on its first disk
				time.Sleep(80 * time.Second)
				if c.wantFailedDisks(1); servers > 3 {
					if c.layout(idle...) == before {
						t.Error("no idle replica has been replaced")
					}
					c.wantIntact(idle, data)
				}
				logs.appendWithin(2 * time.Second)
				bad.Resume()
				logs.verify()
				time.Sleep(2 * time.Minute)
				c.wantFailedDisks(0)
				c.wantIntact(idle, data)
				logs.verify()
				if _, err := bad.Stat("FAILED"); err == nil {
					t.Error("the disk has the file FAILED")
				}
			})
		})
	}
}

// The server could not delete the replaced replicas, so a new leader refused its chunk report.
func TestNewLeaderUsesServerWithDiskAside(t *testing.T) {
	run(t, hardware{servers: 4, disks: 2}, func(c *cluster) {
		data, bad := randomBytes(100*dfs.KiB), c.disks[0][0]
		defer bad.Resume()
		idle := c.writeFiles("/idle", 12, data)
		time.Sleep(40 * time.Second)
		hangAll(bad)
		time.Sleep(90 * time.Second)
		check(t, c.admin.Admin().TransferLeadership(c.ctx, master2))
		time.Sleep(30 * time.Second)
		report, err := c.admin.Admin().ClusterReport(c.ctx)
		if check(t, err); !report.RepairsScanned || report.UnderReplicated > 0 {
			t.Errorf("%d chunks lack replicas; the leader has scanned them: %v", report.UnderReplicated, report.RepairsScanned)
		}
		c.wantIntact(idle, data)
	})
}

func TestOnlyReplicaOutlastsHungDisk(t *testing.T) {
	suite.Later(t)
	run(t, hardware{servers: 2, disks: 2}, func(c *cluster) {
		logs := c.openLogs(12)
		for _, f := range logs.files {
			check(t, c.admin.SetReplication(c.ctx, f.Name(), 1))
		}
		time.Sleep(40 * time.Second)
		for _, disks := range c.disks {
			disks[0].Hang(vfstest.OpSync)
			time.AfterFunc(90*time.Second, disks[0].Resume)
		}
		time.Sleep(80 * time.Second)
		c.wantFailedDisks(2)
		if !slices.ContainsFunc(logs.files, func(f *client.File) bool {
			_, err := c.admin.Admin().RevertFile(c.ctx, f.Name(), client.RevertOptions{})
			return errors.Is(err, client.ErrRefused)
		}) {
			t.Error("no revert has been refused")
		}
		for range 4 {
			logs.append(4 * dfs.KiB)
			time.Sleep(20 * time.Second)
		}
		c.wantFailedDisks(0)
		logs.verify()
	})
}

// A copy joined the chunk, and readers waited for an activation that the disk could not record.
func TestOnlyReplicaOnFrozenDiskStaysReadable(t *testing.T) {
	run(t, hardware{servers: 2, disks: 2}, func(c *cluster) {
		data := randomBytes(100 * dfs.KiB)
		paths := c.writeFiles("/idle", 12, data)
		for _, path := range paths {
			check(t, c.admin.SetReplication(c.ctx, path, 1))
		}
		time.Sleep(40 * time.Second) // the logs have no footers yet
		for _, disks := range c.disks {
			disks[0].Hang(vfstest.OpWrite, vfstest.OpSync)
			defer disks[0].Resume()
		}
		time.Sleep(90 * time.Second)
		c.wantFailedDisks(2)
		cl, _ := c.dial()
		for _, path := range paths {
			if got, err := cl.ReadFile(c.ctx, path); err != nil || !bytes.Equal(got, data) {
				t.Fatalf("%s has %d bytes: %v", path, len(got), err)
			}
		}
	})
}

func TestServerStartsWithoutHungDisk(t *testing.T) {
	suite.Later(t)
	var returned atomic.Bool
	notice := onChunkservers(func(s *chunkserver.Config) { s.DisksReturned = func([]string) { returned.Store(true) } })
	run(t, hardware{servers: 3, disks: 2, adjust: notice}, func(c *cluster) {
		logs, bad := c.openLogs(8), c.disks[0][0]
		defer time.AfterFunc(5*time.Minute, bad.Resume).Stop()
		c.restart(0, func() { hangAll(bad) })
		c.wantFailedDisks(1)
		logs.appendWithin(10 * time.Second)
		time.Sleep(30 * time.Second)
		early := returned.Load()
		bad.Resume()
		if time.Sleep(15 * time.Second); early || !returned.Load() {
			t.Errorf("the server has announced the disk before its return (%v), or not at all", early)
		}
		c.restart(0, func() {}) // as the daemon does
		logs.verify()
		c.wantFailedDisks(0)
	})
}

func TestPausesSetNoDiskAside(t *testing.T) {
	suite.Later(t)
	for name, pauses := range map[string][]time.Duration{"spin-up": {25 * time.Second}, "all disks": {70 * time.Second, 90 * time.Second}} {
		t.Run(name, func(t *testing.T) {
			run(t, hardware{servers: 4, disks: 2}, func(c *cluster) {
				idle := c.writeFiles("/idle", 8, randomBytes(100*dfs.KiB))
				time.Sleep(40 * time.Second)
				before := c.layout(idle...)
				for i, pause := range pauses {
					hangAll(c.disks[0][i])
					time.AfterFunc(pause, c.disks[0][i].Resume)
				}
				for range 10 {
					time.Sleep(10 * time.Second)
					c.wantFailedDisks(0)
				}
				if after := c.layout(idle...); after != before {
					t.Errorf("the files went from\n%sto\n%s", before, after)
				}
			})
		})
	}
}
