package repairer

import (
	"cmp"
	"time"

	"dfs/internal/dfs"
	"dfs/master/internal/replica/cluster"
	"dfs/master/internal/replica/repairplan"
	"dfs/master/settings"
)

// This file sizes background work by the cluster's disks (docs/design/background-work.md).

const (
	// disksPerCopy leaves some servers with a free slot, so that the planner soon finds a task that
	// can start.
	disksPerCopy = 3
	// maxDefaultCopies bounds the leader's own work.
	maxDefaultCopies = 1000
	// minConversions is how many conversions a cluster with few disks may run at a time.
	minConversions = 4
)

// updateLimits gives the planner the limits for the current settings, servers and disks.
func (r *Repairer) updateLimits() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.budgets = 0
	for _, s := range r.Fleet.States() {
		r.budgets += s.Budgets * btoi(s.State == cluster.Live)
	}
	r.planner.SetLimits(r.limitsLocked())
}

func (r *Repairer) limitsLocked() repairplan.Limits {
	l := limits(r.Settings(), r.placer.Len(), r.budgets)
	l.CopyUnit = cmp.Or(r.FullCopyBytes, l.CopyUnit)
	return l
}

// limits derives the repair planner's limits from the settings.
func limits(v *settings.Values, servers, budgets int) repairplan.Limits {
	inCluster, perServer := settings.GrowWithDisks(v)
	l := repairplan.Limits{
		Copies: v.RepairCopiesFor(servers), CopiesPerServer: v.RepairCopiesPerServer, BytesPerSecond: int64(v.RepairRate),
		PerDisk: perServer, CopyUnit: 16 * dfs.MiB, CopyTimeout: 5 * time.Minute,
	}
	if inCluster {
		l.Copies = max(l.Copies, min(budgets/disksPerCopy, maxDefaultCopies))
	}
	return l
}

// maxMoving returns how many moves the planner may have at a time. They must last for a tick.
func (r *Repairer) maxMoving() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return min(max(minMoving, 2*r.budgets), maxCheckedPerTick)
}

// withoutBudgets is repairplan.Planner.WithoutBudgets.
func (r *Repairer) withoutBudgets(servers ...dfs.ServerID) []dfs.ServerID {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.planner.WithoutBudgets(servers...)
}

// MaxConversions returns how many chunks storage policies may convert at a time.
func (r *Repairer) MaxConversions() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return min(r.limitsLocked().Copies, max(minConversions, r.budgets/disksPerCopy))
}

// MayConvert reports whether BeginConversion would succeed.
func (r *Repairer) MayConvert(c repairplan.Conversion) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.planner.MayConvert(c, time.Now())
}

// BeginConversion takes the slots for a conversion until end is called, or returns nil.
func (r *Repairer) BeginConversion(c repairplan.Conversion) (end func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.planner.MayConvert(c, time.Now()) {
		return nil
	}
	r.planner.BeginConversion(c, time.Now())
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.planner.EndConversion(c)
	}
}
