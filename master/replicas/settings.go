package replicas

import (
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/master/cluster"
	"dfs/master/repair"
	"dfs/master/settings"
)

// This file applies the cluster's settings. All of them can change while the master runs.

// Settings returns the current settings, which the caller must not modify.
func (rs *Replicas) Settings() *settings.Values { return rs.settings.Load() }

// Adopt applies new settings.
func (rs *Replicas) Adopt(v settings.Values) {
	rs.settings.Store(&v)
	rs.fleet.adopt(clusterConfig(rs.cfg.Config, &v), v.MinReplicas)
	rs.repairs.updateLimits()
	async.Wake(rs.repairs.act)
}

func (f *fleet) adopt(cfg cluster.Config, minReplicas int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.state.Configure(cfg)
	f.minReplicas = minReplicas
	f.announceLocked() // fences may now end earlier
}

// updateLimits gives the planner the limits for the current settings and number of servers.
func (r *repairs) updateLimits() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.planner.SetLimits(limits(r.rs.Settings(), r.placer.Len()))
}

// clusterConfig derives the configuration of package cluster from the settings.
func clusterConfig(c cluster.Config, v *settings.Values) cluster.Config {
	nonZero := func(d time.Duration) time.Duration { return max(1, d) } // cluster.Config treats zero as the default
	c.DeadAfter, c.SafeModeTimeout = nonZero(v.DeadAfter), nonZero(v.SafeModeTimeout)
	c.Fence = map[string]cluster.Fence{"process": cluster.FenceProcess, "lease": cluster.FenceLease}[v.Fence] // any other value gives FenceAuto
	return c
}

// limits derives the repair planner's limits from the settings.
func limits(v *settings.Values, servers int) repair.Limits {
	return repair.Limits{
		Copies: v.RepairCopiesFor(servers), CopiesPerServer: v.RepairCopiesPerServer, BytesPerSecond: int64(v.RepairRate),
		CopyUnit: 16 * dfs.MiB, CopyTimeout: 5 * time.Minute,
	}
}
