package chunkserver

import (
	"context"
	"sync/atomic"
	"time"

	"dfs/chunkserver/internal/fragments"
	"dfs/chunkserver/internal/scrub"
	"dfs/chunkserver/store"
	"dfs/internal/dfs"
	"dfs/internal/meter"
	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"
)

const (
	// smallWrite is the largest write whose latency does not depend on its size.
	smallWrite = 64 * dfs.KiB
	// maxReportedRead bounds the bytes of local reads that one request can add to the metrics. The
	// client may have accumulated its count over hours.
	maxReportedRead = 8 * dfs.MaxPlan
)

// counters holds the metrics that only Figures exposes.
type counters struct {
	scrub       scrub.Counts
	clockOffset atomic.Pointer[time.Duration] // nil: no master has sent its time

	fragments         fragments.Counts
	fragmentBytesSent atomic.Int64
}

// Figures are a chunkserver's metrics. Counters start at zero when the process starts.
type Figures struct {
	Disks   []store.DiskUsage // empty until the cluster is known
	Serving bool              // the server holds a serving lease, so it may answer reads
	meter.Totals
	Syncs       map[string]meter.Times // latency of log syncs, by disk
	Lapses      int64                  // how often the serving lease has ended
	Scrubbed    int64                  // bytes
	ScrubErrors int64                  // replicas
	ClockOffset *time.Duration         // how far the local clock is ahead of the master's; nil: unknown

	Prefetched   int64 // bytes that were read ahead of scans, in idle disk time
	WriteBacklog int64 // appended bytes that wait for their writeback

	DegradedReads     int64 // ranges of coded chunks that were reconstructed for clients
	Reconstructed     int64 // bytes of fragments, for clients and for repairs and decodes
	FragmentBytesSent int64 // to other chunkservers, for any purpose
}

// Figures returns the server's current metrics.
func (s *Server) Figures() Figures {
	f := Figures{
		Totals: s.meter.Totals(), Scrubbed: s.counters.scrub.Bytes.Load(), ScrubErrors: s.counters.scrub.Errors.Load(),
		ClockOffset: s.counters.clockOffset.Load(), DegradedReads: s.counters.fragments.DegradedReads.Load(),
		Reconstructed: s.counters.fragments.Reconstructed.Load(), FragmentBytesSent: s.counters.fragmentBytesSent.Load(),
	}
	if st := s.storeIfOpen(); st != nil {
		f.Disks, f.Syncs = st.Usage(), st.SyncTimes()
		f.Prefetched, f.WriteBacklog = st.Prefetched(), st.WriteBacklog()
	}
	period, serving := s.serving.current(s.boot.Now())
	if f.Serving, f.Lapses = serving, int64(period); serving { // every period but the current one has ended
		f.Lapses--
	}
	return f
}

// answered counts a call before its reply is sent.
func (s *Server) answered(_ context.Context, a rpc.Answered) { s.meter.Answered(a) }

// countPlan counts local reads: the bytes that the client reports, or else the whole plan.
func (s *Server) countPlan(ctx context.Context, req *dfsv1.ReadPlanRequest, reply *dfsv1.ReadPlanReply) {
	bytes := reply.GetLength()
	if req.ReadBytes != nil {
		bytes = min(req.GetReadBytes(), maxReportedRead)
	}
	if who, ok := meter.Caller(ctx); ok && bytes > 0 {
		s.meter.Count(who, meter.Use{Read: bytes})
	}
}

// countStored counts a mutation that was appended to a local log.
func (s *Server) countStored(m *store.Mutation) {
	if m.Kind == store.KindWrite {
		s.meter.Stored.Add(m.Len)
	}
}

// arrival records when a client's mutation arrived, and its size.
type arrival struct {
	at    time.Time
	bytes int64
}

// countAcks counts the mutations whose acknowledgements are about to be sent.
func (s *Server) countAcks(who meter.Who, acks []clientAck) {
	now, written := time.Now(), int64(0)
	for i := range acks {
		a := &acks[i]
		if a.err != nil {
			s.meter.Failed(a.err)
		} else if a.arrived.bytes > 0 && a.arrived.bytes <= smallWrite {
			s.meter.SmallWrites.Observe(now.Sub(a.arrived.at))
		}
		written += a.arrived.bytes
	}
	if written > 0 {
		s.meter.Count(who, meter.Use{Written: written})
	}
}

// addMetrics adds the server's time, its recent load and its certificate's expiry to a heartbeat.
func (s *Server) addMetrics(req *dfsv1.HeartbeatRequest) {
	now := time.Now()
	if req.TimeNs = now.UnixNano(); s.cfg.Clock != nil {
		req.TimeNs = s.cfg.Clock().UnixNano()
	}
	s.meter.Sample(now)
	req.Load = s.meter.Load(now, meter.MaxReportedClients)
	if who := s.cfg.Identity; who != nil {
		req.CertificateEndsNs = who.Ends().UnixNano()
	}
}

// recordClockOffset records the offset between the local clock and the master's, from a fresh
// reply.
func (s *Server) recordClockOffset(reply *dfsv1.HeartbeatReply) {
	if ns := reply.GetTimeNs(); ns != 0 {
		s.counters.clockOffset.Store(new(time.Since(time.Unix(0, ns))))
	}
}
