package testcluster

import (
	"context"
	"fmt"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/suite"
	"dfs/internal/vfs"
	"dfs/internal/vfs/vfstest"
	"dfs/master"
)

// TestRebalance adds an empty chunkserver to four that are half full. The master is killed once
// meanwhile, and the command repeated. No chunk ever has fewer than three replicas, and in the end
// all are about equally full.
func TestRebalance(t *testing.T) {
	suite.Long(t)
	small := func(int) vfs.FS {
		disk := vfstest.NewMem()
		disk.SetCapacity(60 * dfs.MiB)
		return disk
	}
	slow := func(c *master.Config) { c.RepairRate = 2 * dfs.MiB }
	inMemory(t, Config{Chunkservers: 5, disk: small, Master: slow}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		const late = 4
		cl.kills(ctx, t, late)
		c := cl.dial(ctx, t)
		files := map[string][]byte{}
		for i := range 32 {
			path := fmt.Sprintf("/f%d", i)
			files[path] = pattern(dfs.MiB-i, uint64(i))
			mustWriteFile(ctx, t, c, path, files[path])
		}
		cl.starts(ctx, t, late)
		whole := func() {
			t.Helper()
			for path := range files {
				chunks, err := c.Admin().Chunks(ctx, path)
				if err != nil {
					return // the master is away
				}
				good := 0
				for _, r := range chunks[0].Replicas {
					if r.State == client.ReplicaValid || r.State == client.ReplicaStale { // which learns its new configuration shortly
						good++
					}
				}
				if good < 3 {
					t.Errorf("%s has %+v", path, chunks[0].Replicas)
				}
			}
		}
		begin := func() (replicas int64) {
			t.Helper()
			plan, err := c.Admin().Rebalance(ctx, client.RebalanceOptions{})
			if err != nil || plan.Replicas == 0 || plan.FullestNow-plan.EmptiestNow < 5 {
				t.Fatalf("rebalance: %+v, %v", plan, err)
			}
			return plan.Replicas
		}
		copiesSeen := 0
		stands := func(is func(*client.RebalanceReport) bool) func() bool {
			return func() bool {
				r, err := c.Admin().ClusterReport(ctx)
				if err == nil && r.RepairsRunning > 0 {
					whole()
				}
				if err != nil || r.Rebalance == nil {
					return false
				}
				for _, m := range r.Moves.Copies {
					if copiesSeen++; m.Chunk == 0 || m.Source == 0 || m.Target == 0 || m.Target == m.Source || m.Bytes > dfs.MiB || m.Bytes < dfs.MiB-32 {
						t.Errorf("under way: %+v", m)
					}
				}
				// The two numbers are not sampled at the same moment.
				if off := r.Moves.Rebalance - r.Rebalance.Left*dfs.MiB; max(off, -off) > 3*dfs.MiB {
					t.Errorf("%d bytes are left, in %d replicas", r.Moves.Rebalance, r.Rebalance.Left)
				}
				return is(r.Rebalance)
			}
		}
		told := func() bool { // what is on the disks
			r, err := c.Admin().ClusterReport(ctx)
			return err == nil && !r.SafeMode && r.RepairsScanned && r.Rebalance == nil && r.Totals.Capacity == 5*60*dfs.MiB && r.Totals.Used > 3*31*dfs.MiB
		}
		eventually(t, time.Minute, "told", told)
		first := begin()
		if first < 10 {
			t.Fatalf("%d replicas are to move", first)
		}
		eventually(t, 10*time.Minute, "begun", stands(func(r *client.RebalanceReport) bool { return r.Moved >= 3 }))
		if err := cl.KillMaster(ctx); err != nil {
			t.Fatal(err)
		}
		if err := cl.StartMaster(ctx); err != nil {
			t.Fatal(err)
		}
		eventually(t, time.Minute, "told again", told)
		if second := begin(); second == 0 || second >= first {
			t.Fatalf("%d replicas are to move, before the restart %d", second, first)
		}
		eventually(t, 30*time.Minute, "done", stands(func(r *client.RebalanceReport) bool { return !r.Running }))
		if copiesSeen == 0 {
			t.Error("no report has listed a copy")
		}
		// A run stops as soon as the servers are within the tolerance, so one replica that the
		// killed master has left behind, and that is deleted later, can make one more move
		// worthwhile.
		if plan, err := c.Admin().Rebalance(ctx, client.RebalanceOptions{DryRun: true}); err != nil || plan.Replicas > 1 || plan.FullestNow-plan.EmptiestNow > 6 {
			t.Errorf("afterwards: %+v, %v", plan, err)
		}
		for path, want := range files {
			wantContent(ctx, t, c, path, want)
		}
	})
}
