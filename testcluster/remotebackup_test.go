package testcluster

import (
	"context"
	"testing"
	"time"

	"dfs/internal/rpc"
	"dfs/master"
	"dfs/master/backup"
)

// Only the leader that had sent a backup knew that it was stored elsewhere, so the next one warned.
func TestNextLeaderKnowsOfARemoteBackup(t *testing.T) {
	public := func(c *master.Config) { c.Listen = ":7400" } // a master on a loopback address never warns
	forWeeks(t, Config{MasterCount: 3, Chunkservers: 1, Master: public}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		for i := range 3 {
			cl.runningMaster(i).KeepBackups(t.TempDir())
		}
		c := cl.dial(ctx, t)
		warned := func() bool {
			time.Sleep(5 * time.Second)
			r, err := c.Admin().ClusterReport(ctx)
			check(t, err)
			return r.Backup.Beside
		}
		if !warned() {
			t.Fatal("there is no warning before the backup")
		}
		from := backup.From(cl.network(ClientHost(9)), cl.Masters(), rpc.PoolOptions{})
		defer from.Close()
		if check(t, from.Stored(ctx, 1)); warned() {
			t.Error("the leader warns after the backup")
		}
		if check(t, cl.KillLeader(ctx)); warned() {
			t.Error("the next leader warns")
		}
	})
}
