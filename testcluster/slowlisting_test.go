package testcluster

import (
	"context"
	"errors"
	"io/fs"
	"slices"
	"strings"
	"testing"
	"time"

	"dfs/chunkserver"
	"dfs/client"
	"dfs/internal/suite"
	"dfs/internal/vfs"
)

// slowListing is a disk that takes a while to list the directories with a prefix.
type slowListing struct {
	vfs.FS
	prefix string
	takes  time.Duration
}

func (d slowListing) ReadDir(name string) ([]fs.DirEntry, error) {
	if strings.HasPrefix(name, d.prefix) {
		time.Sleep(d.takes)
	}
	return d.FS.ReadDir(name)
}

// A server whose start outlasted dead_after had its replicas replaced.
func TestListingPostponesRepair(t *testing.T) {
	suite.Long(t)
	for name, tc := range map[string]struct {
		down     time.Duration
		disk     slowListing
		state    string
		repaired bool
	}{
		"progress":     {0, slowListing{nil, "chunks/", time.Second / 2}, "away", false},
		"hung":         {0, slowListing{nil, "chunks/80", 2 * time.Minute}, "dead", true},
		"already dead": {70 * time.Second, slowListing{nil, "chunks/", time.Second / 2}, "away", true},
	} {
		t.Run(name, func(t *testing.T) {
			var disk slowListing
			cfg := Config{Chunkservers: 4, Certificates: true, Chunkserver: func(_ int, c *chunkserver.Config) {
				disk.FS = c.Disks[0].FS
				c.Disks[0].FS = disk
			}}
			forWeeks(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
				c := cl.dial(ctx, t)
				write(ctx, t, c, "/f", pattern(200_000, 1), true)
				time.Sleep(time.Minute) // the lease ends
				old, err := c.Admin().Chunks(ctx, "/f")
				check(t, err)
				id := old[0].Replicas[0].Server
				victim, started := cl.index(t, id), make(chan error, 1)
				cl.kills(ctx, t, victim)
				time.Sleep(tc.down)
				disk = tc.disk
				go func() { started <- cl.StartChunkserver(ctx, victim) }()
				time.Sleep(100 * time.Second)
				r, err := c.Admin().ClusterReport(ctx)
				check(t, errors.Join(err, <-started))
				state := r.Servers[slices.IndexFunc(r.Servers, func(s client.ServerReport) bool { return s.Server == id })].State
				k, err := c.Admin().Chunks(ctx, "/f")
				check(t, err)
				if repaired := k[0].Version != old[0].Version; state != tc.state || repaired != tc.repaired {
					t.Errorf("the server was %s; its chunk was repaired: %v", state, repaired)
				}
			})
		})
	}
}
