package testcluster

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/onclient/health"
	"dfs/master"
)

// Health was OK although a master kept no audit log.
func TestHealthNamesMissingAuditLogs(t *testing.T) {
	dir := t.TempDir()
	cfg := Config{Chunkservers: 1, MasterCount: 3, Master: func(c *master.Config) {
		if !strings.HasPrefix(c.Listen, masterHost(2)) {
			c.AuditLog = filepath.Join(dir, c.Listen)
		}
	}}
	inMemory(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		missing := func(want int64) func() bool {
			return func() bool {
				masters, err := c.Admin().Masters(ctx)
				return err == nil && health.Judge(&client.ClusterReport{}, masters, time.Now()).Extent("audit-log") == want
			}
		}
		eventually(t, 20*time.Second, "the master without a log", missing(1))
		check(t, os.RemoveAll(dir))
		mustWriteFile(ctx, t, c, "/f", nil)
		eventually(t, 20*time.Second, "the leader's failure", missing(2))
	})
}
