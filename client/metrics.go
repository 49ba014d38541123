package client

import (
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dirreport"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file holds the metrics of a ClusterReport. Rates are per second, averaged over the last ten
// seconds. No metric names a file.

// Load holds the throughput and latency of one chunkserver, or of all together.
type Load struct {
	// Read is the bytes per second that clients read.
	Read float64
	// Written is in bytes per second. A chunkserver counts what it writes to any of its replicas.
	// The cluster counts what clients write: each byte once, however many replicas it has.
	Written float64
	// Copied is the bytes per second received for repair, drain and rebalance.
	Copied float64
	// SmallWrite is the latency of a write of up to 64 KiB, from its arrival at the primary until
	// the acknowledgement.
	SmallWrite Times
}

// Times summarizes the latency of an operation. It is zero if there were no recent operations.
type Times struct {
	PerSecond   float64 // operations per second
	Median, P99 time.Duration
}

// ClusterLoad holds the metrics of the leader and the chunkservers.
type ClusterLoad struct {
	Load
	Looks, Changes float64      // metadata reads and changes per second at the leader
	Refused        []Refusal    // by the master and the chunkservers, the most frequent first
	Clients        []ClientLoad // the busiest first; 20 at most
}

// Refusal counts the calls that were refused for one reason. Ordinary results, such as a name that
// does not exist, do not count.
type Refusal struct {
	Reason    string  // such as "permission" or "no_space"
	PerSecond float64 // recent rate
	Total     int64   // since each server's start
}

// ClientLoad is the load that one client puts on the cluster.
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
	Takes                time.Duration // latency of a small synced write; 0 if unknown
	Unmounted            bool          // Dir may be the bare mount point of an absent disk
	ScrubOverdue         bool          // the round of scrubbing has lasted much longer than scrub_interval

	// Chunkservers up to release 0.7.0 leave the remaining fields empty.
	Volume Volume
	Fault  DiskFault // why it has Failed, or takes no new data
	Error  string    // the same in words
}

type (
	// Volume describes what lies below a directory of a server: its Device and its Encryption.
	Volume = dfs.Volume
	// Encryption is "luks", "fscrypt", "declared", "plain" or "unknown". Its method Encrypted
	// reports whether it is one of the first three.
	Encryption = dfs.Encryption
	// Directory is a directory of a server that holds no replicas. It has a Path, a Volume and a
	// Use, which is "metadata", "backups", "audit-log" or "keys". The first also has a Capacity
	// and its Free bytes.
	Directory = dfs.Directory
	// DiskFault is "failed", "hung", "missing", "inaccessible" or "unencrypted".
	DiskFault = dfs.DiskFault
)

// Moves describes the running and the outstanding copies between chunkservers.
type Moves struct {
	Copies []Copy // running copies, oldest first, at most 50; ClusterReport.RepairsRunning counts all
	// Repair, Drain and Rebalance are the bytes still to be copied for each purpose, as of the
	// leader's last count.
	Repair, Drain, Rebalance int64
}

// Copy describes a replica that is being copied.
type Copy struct {
	Chunk          ChunkID
	Source, Target ServerID
	Bytes          int64         // approximate
	Running        time.Duration // elapsed time
}

// TimeToCopy returns how long copying that many bytes takes at the current rate. ok is false while
// nothing is being copied.
func (r *ClusterReport) TimeToCopy(bytes int64) (d time.Duration, ok bool) {
	if r.Load == nil || r.Load.Copied <= 0 {
		return 0, false
	}
	return atRate(bytes, r.Load.Copied, time.Second), true
}

// DayUsed is the chunkservers' used space on one day.
type DayUsed struct {
	At   time.Time // when it was measured
	Used int64     // bytes, of all replicas
}

// Growth is the recent trend of the used space, and its projection.
type Growth struct {
	PerDay int64         // bytes, of all replicas; negative if usage shrinks
	Over   time.Duration // the period over which PerDay was measured
	FullIn time.Duration // time until no space is free at that rate; 0 if never, or if none is free now
}

const (
	day        = 24 * time.Hour
	growthOver = 7 * day
	longest    = 100 * 365 * day
)

// Growth compares the newest entry of UsedByDay with the one closest to a week older, because a
// whole week includes exactly one weekend. ok is false until there are two entries at least half a
// day apart.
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
			Takes: time.Duration(d.GetTakesUs()) * time.Microsecond, Unmounted: d.GetUnmounted(), ScrubOverdue: d.GetScrubOverdue(),
			Volume: dirreport.Volume(d.GetVolume()), Fault: DiskFault(d.GetFault()), Error: d.GetError(),
		})
	}
	return out
}

// timeOrZero converts Unix nanoseconds to a time, and 0 to the zero time.
func timeOrZero(ns int64) time.Time {
	if ns <= 0 {
		return time.Time{}
	}
	return time.Unix(0, ns)
}
