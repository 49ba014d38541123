package client

import (
	"time"

	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// The figures of a ClusterReport. Rates are per second, over the last ten seconds. None of them
// names a file.

// Load is what a chunkserver does, or all of them together.
type Load struct {
	// Read is in bytes per second that clients read.
	Read float64
	// Written is in bytes per second. A chunkserver counts what it writes to any of its replicas.
	// The cluster counts what clients write: each byte once, however many replicas it has.
	Written float64
	// Copied is in bytes per second that arrive for repair, drain and rebalance.
	Copied float64
	// SmallWrite is how long a write of up to 64 KiB takes, from its arrival at the primary until
	// that acknowledges it.
	SmallWrite Times
}

// Times says how long something takes. All is zero when it has not happened of late.
type Times struct {
	PerSecond   float64 // how often it happens
	Median, P99 time.Duration
}

// ClusterLoad is what the leading master and the chunkservers do.
type ClusterLoad struct {
	Load
	Looks, Changes float64      // clients' calls to the master per second that read, and that change something
	Refused        []Refusal    // by the master and the chunkservers, the most frequent first
	Clients        []ClientLoad // the busiest first; 20 at most
}

// Refusal counts the calls that were refused for one reason. Ordinary answers, such as that a name
// does not exist, are no refusals.
type Refusal struct {
	Reason    string  // such as "permission" or "no_space"
	PerSecond float64 // of late
	Total     int64   // since each server has started
}

// ClientLoad is what one client asks of the cluster.
type ClientLoad struct {
	Name          string  // of the member, such as "client/laptop"; without certificates, an address
	Calls         float64 // to the master, per second
	Read, Written float64 // bytes per second
}

// DiskReport is one disk of a chunkserver.
type DiskReport struct {
	Dir                  string
	Capacity, Used, Free int64 // bytes
	Failed               bool
	Takes                time.Duration // for a small write that is made durable; 0: not known
}

// Moves is what is being copied between chunkservers, and what is still to be.
type Moves struct {
	Copies []Copy // under way, the oldest first; 50 at most, ClusterReport.RepairsRunning counts all
	// Bytes that are still to be copied, as of the master's last count: for chunks that lack
	// replicas, off chunkservers that are drained, and to even out the chunkservers.
	Repair, Drain, Rebalance int64
}

// Copy is a replica that is being made.
type Copy struct {
	Chunk          dfs.ChunkID
	Source, Target dfs.ServerID
	Bytes          int64         // about
	Running        time.Duration // so far
}

// TimeToCopy returns how long it takes to copy that many bytes at the rate of now. ok is false
// while nothing is being copied.
func (r *ClusterReport) TimeToCopy(bytes int64) (d time.Duration, ok bool) {
	if r.Load == nil || r.Load.Copied <= 0 {
		return 0, false
	}
	return atRate(bytes, r.Load.Copied, time.Second), true
}

// DayUsed is how full the chunkservers were on one day.
type DayUsed struct {
	At   time.Time // when it was measured
	Used int64     // bytes, of all replicas
}

// Growth is how the used bytes have changed of late, and what that leads to.
type Growth struct {
	PerDay int64         // bytes, of all replicas; negative: they shrink
	Over   time.Duration // the time that PerDay is taken from
	FullIn time.Duration // until nothing is free, at that rate; 0: never, or nothing is free now
}

const (
	day        = 24 * time.Hour
	growthOver = 7 * day
	longest    = 100 * 365 * day
)

// Growth compares the newest entry of UsedByDay with the one that is a week older, or as near to
// that as there is one: a whole week has its weekend in it once. ok is false until there are two
// entries that are half a day apart.
func (r *ClusterReport) Growth() (g Growth, ok bool) {
	if len(r.UsedByDay) < 2 {
		return Growth{}, false
	}
	last := r.UsedByDay[len(r.UsedByDay)-1]
	for _, d := range r.UsedByDay {
		over := last.At.Sub(d.At)
		if over >= day/2 && (!ok || (over-growthOver).Abs() < (g.Over-growthOver).Abs()) {
			g, ok = Growth{PerDay: int64(float64(last.Used-d.Used) * float64(day) / float64(over)), Over: over}, true
		}
	}
	if g.PerDay > 0 {
		g.FullIn = atRate(r.Totals.Free, float64(g.PerDay), day)
	}
	return g, ok
}

// atRate returns the time for that many bytes at a positive rate per unit; a hundred years at most.
func atRate(bytes int64, rate float64, unit time.Duration) time.Duration {
	return time.Duration(min(float64(max(bytes, 0))/rate*float64(unit), float64(longest)))
}

func loadOf(l *dfsv1.Load, written float64) Load {
	return Load{
		Read: l.GetRead(), Written: written, Copied: l.GetCopied(),
		SmallWrite: Times{PerSecond: l.GetSmallWrites(), Median: time.Duration(l.GetSmallWriteMedianNs()), P99: time.Duration(l.GetSmallWriteP99Ns())},
	}
}

func serverLoadOf(l *dfsv1.Load) *Load {
	if l == nil {
		return nil
	}
	return new(loadOf(l, l.GetStored()))
}

func clusterLoadOf(l *dfsv1.Load) *ClusterLoad {
	if l == nil {
		return nil
	}
	out := &ClusterLoad{Load: loadOf(l, l.GetWritten()), Looks: l.GetLooks(), Changes: l.GetChanges()}
	for _, r := range l.GetRefused() {
		out.Refused = append(out.Refused, Refusal{Reason: r.GetReason(), PerSecond: r.GetRate(), Total: r.GetTotal()})
	}
	for _, c := range l.GetClients() {
		out.Clients = append(out.Clients, ClientLoad{Name: c.GetName(), Calls: c.GetCalls(), Read: c.GetRead(), Written: c.GetWritten()})
	}
	return out
}

func movesOf(m *dfsv1.Moves) Moves {
	out := Moves{Repair: m.GetRepairBytes(), Drain: m.GetDrainBytes(), Rebalance: m.GetRebalanceBytes()}
	for _, c := range m.GetCopies() {
		out.Copies = append(out.Copies, Copy{
			Chunk: dfs.ChunkID(c.GetChunk()), Source: dfs.ServerID(c.GetSource()), Target: dfs.ServerID(c.GetTarget()),
			Bytes: c.GetBytes(), Running: time.Duration(c.GetRunningMs()) * time.Millisecond,
		})
	}
	return out
}

func disksOf(disks []*dfsv1.ServerReport_Disk) (out []DiskReport) {
	for _, d := range disks {
		out = append(out, DiskReport{
			Dir: d.GetDir(), Capacity: d.GetCapacityBytes(), Used: d.GetUsedBytes(), Free: d.GetFreeBytes(), Failed: d.GetFailed(),
			Takes: time.Duration(d.GetTakesUs()) * time.Microsecond,
		})
	}
	return out
}

// timeOrZero reads nanoseconds since 1970, of which 0 stands for no time.
func timeOrZero(ns int64) time.Time {
	if ns <= 0 {
		return time.Time{}
	}
	return time.Unix(0, ns)
}
