package replicas

import (
	"time"

	"dfs/internal/dfs"
	"dfs/master/cluster"
	"dfs/master/repair"
	"dfs/master/settings"
)

// What the settings of the cluster mean here. All of them can change while the master works.

// Settings returns the settings in force. They are not to be changed.
func (rs *Replicas) Settings() *settings.Values { return rs.settings.Load() }

// Adopt has other settings hold from now on.
func (rs *Replicas) Adopt(v settings.Values) {
	rs.settings.Store(&v)
	rs.fleet.adopt(clusterConfig(rs.cfg.Config, &v), v.MinReplicas)
	rs.repairs.adopt(limits(&v))
}

func (f *fleet) adopt(cfg cluster.Config, minReplicas int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.state.Configure(cfg)
	f.minReplicas = minReplicas
	f.announceLocked() // fences may be over earlier
}

func (r *repairs) adopt(l repair.Limits) {
	r.mu.Lock()
	r.planner.SetLimits(l)
	r.mu.Unlock()
	poke(r.act)
}

// clusterConfig is what package cluster is to go by.
func clusterConfig(c cluster.Config, v *settings.Values) cluster.Config {
	nonZero := func(d time.Duration) time.Duration { return max(1, d) } // zero means a default there
	c.DeadAfter, c.SafeModeTimeout = nonZero(v.DeadAfter), nonZero(v.SafeModeTimeout)
	c.Fence = map[string]cluster.Fence{"process": cluster.FenceProcess, "lease": cluster.FenceLease}[v.Fence] // else FenceAuto
	return c
}

// limits is what package repair is to go by.
func limits(v *settings.Values) repair.Limits {
	return repair.Limits{
		Copies: v.RepairCopies, CopiesPerServer: v.RepairCopiesPerServer, BytesPerSecond: int64(v.RepairRate), CopyUnit: 16 * dfs.MiB, CopyTimeout: 5 * time.Minute,
	}
}
