package testcluster

import (
	"testing"
	"time"

	"dfs/chunkserver"
	"dfs/client"
	"dfs/internal/suite"
	"dfs/internal/vfs/vfstest"
)

// A bare mount point counted as a new disk, so the leader gave up blocks that the absent disk had.
func TestBareMountPoint(t *testing.T) {
	suite.Long(t)
	unmounted := func(_ int, c *chunkserver.Config) { c.Disks[0].Unmounted = true }
	for name, returns := range map[string]bool{"the disk returns": true, "the marker is removed": false, "just joined": true} {
		t.Run(name, func(t *testing.T) {
			withCodedCluster(t, Config{Chunkservers: 4, Certificates: true, Chunkserver: unmounted}, func(w *codedCluster) {
				w.policy = client.Policy{Code: client.Code{Data: 2, Parity: 1}, LessRedundancy: true}
				f := w.coded()
				if name != "just joined" {
					time.Sleep(time.Minute) // the leader records the disks' indexes
				}
				l := w.layout(f)
				w.damage(f, l, 0, badBlock)
				server := l.servers[1]
				w.cl.kills(w.ctx, w.t, server)
				disk := w.cl.disks[server]
				w.cl.disks[server] = vfstest.NewCrashable()
				for range 2 {
					w.cl.starts(w.ctx, w.t, server)
					if time.Sleep(time.Minute); w.layout(f).GetStripe() == nil {
						w.t.Fatal("the leader has given up the block")
					}
					report, err := w.cl.dial(w.ctx, w.t).Admin().ClusterReport(w.ctx)
					w.must(err)
					for id, disks := range report.Disks {
						if disks[0].Unmounted != (w.cl.index(w.t, id) == server) {
							w.t.Errorf("chunkserver %s reports %+v", id, disks)
						}
					}
					w.cl.kills(w.ctx, w.t, server)
				}
				if returns {
					w.cl.disks[server] = disk
					w.cl.starts(w.ctx, w.t, server)
					w.verify(f.path, f.want)
					return
				}
				w.must(w.cl.disks[server].Remove("UNMOUNTED"))
				w.cl.starts(w.ctx, w.t, server)
				w.must(w.overwrite(f, 0))
			})
		})
	}
}
