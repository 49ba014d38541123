package testcluster

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"dfs/chunkserver"
	"dfs/internal/dfs"
	"dfs/internal/onclient/health"
	"dfs/internal/suite"
	"dfs/internal/vfs"
)

// A disk that was off for a month is overdue until its round has ended.
func TestOverdueScrubIsReported(t *testing.T) {
	suite.Long(t)
	cfg := Config{Chunkservers: 3, Chunkserver: func(_ int, c *chunkserver.Config) { c.ScrubRate = 10_000 }}
	forWeeks(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		write(ctx, t, c, "/f", pattern(200_000, 1), true)
		cl.kills(ctx, t, 0)
		text := fmt.Appendf(nil, "dfs-chunkserver-scrubbed 1\nstart %d\nafter 0\n", time.Now().AddDate(0, -1, 0).Unix())
		check(t, vfs.WriteFile(cl.Disk(0), "scrubbed", fmt.Appendf(text, "crc %08x\n", dfs.CRC(text)), 0o644))
		cl.starts(ctx, t, 0)
		for _, want := range []bool{true, false} {
			time.Sleep(70 * time.Second)
			r, err := c.Admin().ClusterReport(ctx)
			check(t, err)
			if v := health.Judge(r, nil, time.Now()); strings.Contains(v.String(), "scrub overdue on 1 disk") != want {
				t.Errorf("%v; want an overdue scrub: %v", v, want)
			}
		}
	})
}
