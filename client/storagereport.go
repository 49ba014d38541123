package client

import (
	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file has the parts of a ClusterReport about classes, erasure coding and storage policies.

// ClassReport describes a class that has chunkservers, or to which chunks belong.
type ClassReport struct {
	Name                 string
	Servers, LiveServers int
	Capacity, Used, Free int64 // bytes of the live servers
	// OutsideChunks belong to the class, but have a replica or a fragment elsewhere. OutsideBytes
	// is the size of those replicas and fragments.
	OutsideChunks, OutsideBytes int64
	StuckChunks                 int64 // those of them that cannot move, because the class lacks servers, racks or space
}

// CodingReport describes the erasure-coded data.
type CodingReport struct {
	Chunks        int64
	Bytes         int64 // the sum of their lengths
	FragmentBytes int64 // the space that their fragments take
	Degraded      int64 // chunks that lack a good fragment; they also count as under-replicated
	Unreadable    int64 // those of them that have fewer good fragments than their code needs
	// Encodes, Decodes and Rebuilds count the conversions that the present leader has completed.
	Encodes, Decodes, Rebuilds int64
}

// PolicyReport sums up the latest counts of all storage policies.
type PolicyReport struct {
	Policies  int64
	DoneBytes int64
	// The other bytes, by their ReasonKind.
	NotIdleBytes, QueuedBytes, SkippedBytes, BlockedBytes int64
	// BlockedPolicies is the number of policies that have a reason of the kind ReasonBlocked.
	// Blocked has some of them, if the client is an administrator or a monitor.
	BlockedPolicies int64
	Blocked         []PolicyStatus
	// CodingBytes is the part of QueuedBytes that waits to be encoded or decoded. CodingRate is the
	// speed of that work in the last minute, in bytes per second. Release 0.5.0 reports neither.
	CodingBytes int64
	CodingRate  float64
}

func classReportsOf(list []*dfsv1.ClassReport) (out []ClassReport) {
	for _, c := range list {
		out = append(out, ClassReport{
			Name: dfs.ClassName(c.GetClass()), Servers: int(c.GetServers()), LiveServers: int(c.GetLiveServers()),
			Capacity: c.GetCapacityBytes(), Used: c.GetUsedBytes(), Free: c.GetFreeBytes(),
			OutsideChunks: c.GetOutsideChunks(), OutsideBytes: c.GetOutsideBytes(), StuckChunks: c.GetStuckChunks(),
		})
	}
	return out
}

func codingReportOf(c *dfsv1.CodingReport) CodingReport {
	return CodingReport{
		Chunks: c.GetChunks(), Bytes: c.GetBytes(), FragmentBytes: c.GetFragmentBytes(), Degraded: c.GetDegraded(), Unreadable: c.GetUnreadable(),
		Encodes: c.GetEncodes(), Decodes: c.GetDecodes(), Rebuilds: c.GetRebuilds(),
	}
}

func policyReportOf(p *dfsv1.PolicyReport) PolicyReport {
	return PolicyReport{
		Policies: p.GetPolicies(), DoneBytes: p.GetDoneBytes(), NotIdleBytes: p.GetNotIdleBytes(), QueuedBytes: p.GetQueuedBytes(),
		SkippedBytes: p.GetSkippedBytes(), BlockedBytes: p.GetBlockedBytes(), BlockedPolicies: p.GetBlockedPolicies(),
		Blocked: policyStatusesOf(p.GetBlocked()), CodingBytes: p.GetCodingBytes(), CodingRate: p.GetCodingRate(),
	}
}
