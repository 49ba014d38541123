package master

import (
	"context"
	"errors"
	"strings"
	"time"

	"dfs/internal/dfserr"
	"dfs/internal/meter"
	"dfs/internal/rpc"
	"dfs/master/cluster"
	dfsv1 "dfs/proto/dfs/v1"
)

// Metering of calls, and the load section of the cluster report.

// How many clients and copies a report lists.
const (
	reportedClients = 20
	reportedCopies  = 50
)

// answered is called for each call before its reply is sent.
func (m *Master) answered(ctx context.Context, a rpc.Answered) {
	m.meter.Answered(a)
	if isClients(a) {
		if who, ok := meter.Caller(ctx); ok {
			m.meter.Count(who, useOf(a))
		}
	}
	if m.audit != nil {
		m.audit.Call(ctx, a, m.authority)
	}
}

// isClients reports whether a call is a client call that has reached the leader.
func isClients(a rpc.Answered) bool {
	if r, ok := a.Request.(*dfsv1.ReportFailureRequest); ok && r.GetReporter() != 0 {
		return false // from a chunkserver; without certificates only this field shows that
	}
	return a.Request != nil && strings.HasPrefix(a.Method, "/dfs.v1.Master/") && !errors.Is(a.Err, dfserr.ErrNotLeader)
}

// useOf returns the usage to meter for a call. Its byte counts are those of inline data.
func useOf(a rpc.Answered) meter.Use {
	u := meter.Use{Looks: 1}
	if changes(a.Request) {
		u = meter.Use{Changes: 1}
	}
	if a.Err != nil {
		return u
	}
	switch r := a.Request.(type) {
	case *dfsv1.CreateRequest:
		u.Written = int64(len(r.GetData()))
		return u // the reply echoes the data
	case *dfsv1.WriteInlineRequest:
		u.Written = int64(len(r.GetData()))
	case *dfsv1.BatchRequest:
		for _, c := range r.GetChanges() {
			u.Written += int64(len(c.GetCreate().GetData()))
		}
	case *dfsv1.ChangeNamesRequest:
		if r.GetIntents() { // they are counted when the client commits them
			return u
		}
		for _, c := range r.GetChanges() {
			u.Written += int64(len(c.GetCreate().GetData()) + len(c.GetWrite().GetData()))
		}
	}
	if r, ok := a.Reply.(interface{ GetInlineData() []byte }); ok {
		u.Read = int64(len(r.GetInlineData()))
	}
	return u
}

// changes reports whether a request changes files, locks or sessions. The few calls with which
// administrators change the cluster count as reads.
func changes(request any) bool {
	switch r := request.(type) {
	case *dfsv1.BatchRequest:
		return len(r.GetChanges()) > 0
	case *dfsv1.OpenSessionRequest, *dfsv1.CloseSessionRequest, *dfsv1.AccessedRequest:
		return true
	case interface{ GetHeader() *dfsv1.MutationHeader }:
		return true
	}
	return false
}

// sampleLoop samples the meter, which computes rates from the samples.
func (m *Master) sampleLoop() {
	tick := time.NewTicker(meter.Every)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			m.meter.Sample(time.Now())
		case <-m.ctx.Done():
			return
		}
	}
}

// reportLoad adds the load of the master and the chunkservers, and the replica moves, to a report.
// servers must be in the order of reply.Servers.
func (l *leader) reportLoad(reply *dfsv1.ClusterReportReply, servers []cluster.Server, now time.Time) {
	loads, moving := l.replicas.Loads(), l.replicas.Moving(reportedCopies)
	all := []*dfsv1.Load{l.meter.Load(now, 0)}
	reply.Moves = &dfsv1.Moves{RepairBytes: moving.Repair, RebalanceBytes: moving.Rebalance}
	for i, s := range servers {
		r := reply.Servers[i]
		r.BytesLeft = moving.Drain[s.ID]
		reply.Moves.DrainBytes += r.BytesLeft
		if !s.CertificateEnds.IsZero() {
			r.CertificateEndsNs = s.CertificateEnds.UnixNano()
		}
		for _, d := range s.Disks {
			r.Disks = append(r.Disks, &dfsv1.ServerReport_Disk{
				Dir: d.Dir, CapacityBytes: d.Capacity, UsedBytes: d.Used, FreeBytes: d.Free, Failed: d.Failed, TakesUs: d.SyncLatency.Microseconds(),
			})
		}
		if t := loads[s.ID]; t != nil && s.State == cluster.Live {
			all = append(all, t)
			r.Load = &dfsv1.Load{
				Read: t.GetRead(), Written: t.GetWritten(), Stored: t.GetStored(), Copied: t.GetCopied(),
				SmallWrites: t.GetSmallWrites(), SmallWriteMedianNs: t.GetSmallWriteMedianNs(), SmallWriteP99Ns: t.GetSmallWriteP99Ns(),
			}
		}
	}
	reply.Load = meter.Sum(all, reportedClients)
	reply.Load.SmallWriteBuckets = nil
	for _, c := range moving.Copies {
		reply.Moves.Copies = append(reply.Moves.Copies, &dfsv1.Moves_Copy{
			Chunk: uint64(c.Chunk), Source: uint64(c.Source), Target: uint64(c.Target), Bytes: c.Size, RunningMs: max(0, now.Sub(c.BeganAt).Milliseconds()),
		})
	}
}
