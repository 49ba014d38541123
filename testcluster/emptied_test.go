package testcluster

import (
	"testing"
	"time"

	"dfs/chunkserver"
	"dfs/client"
	"dfs/internal/suite"
	"dfs/internal/vfs"
)

// emptyLogs leaves only some zeros of a log on the servers, which restart.
func (w *codedCluster) emptyLogs(l chunkLayout, zeros int, servers ...int) {
	w.cl.kills(w.ctx, w.t, servers...)
	for _, server := range servers {
		w.must(vfs.WriteFile(w.disk(server), logFile(l.log), make([]byte, zeros), 0o644))
	}
	w.cl.starts(w.ctx, w.t, servers...)
}

// A chunkserver removed an emptied fragment after its chunk report, and did not tell the leader.
func TestEmptiedFragment(t *testing.T) {
	suite.Long(t)
	for name, interval := range map[string]time.Duration{"scrubbed": 1000 * time.Second, "read": -1} {
		t.Run(name, func(t *testing.T) {
			cfg := Config{Chunkservers: 6, Chunkserver: func(_ int, c *chunkserver.Config) { c.ScrubInterval = interval }}
			withCodedCluster(t, cfg, func(w *codedCluster) {
				f := w.coded()
				w.settle()
				l := w.layout(f)
				w.emptyLogs(l, 0, l.servers[0])
				w.emptyLogs(l, 300_000, l.servers[1])
				if time.Sleep(15 * time.Second); name == "read" {
					w.verify(f.path, f.want)
				}
				w.settle()
				w.verifyWithout(f, 2, 3)
				if name == "read" {
					return
				}
				w.emptyLogs(l, 0, l.pick(0, 1, 5)...)
				time.Sleep(20 * time.Second)
				totals, err := w.c.Admin().Fsck(w.ctx, "/", client.FsckOptions{}, func(client.Finding) error { return nil })
				if w.must(err); totals.MissingChunks != 1 {
					w.t.Errorf("fsck finds %d missing chunks, want 1", totals.MissingChunks)
				}
			})
		})
	}
}
