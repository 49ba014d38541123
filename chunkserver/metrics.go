package chunkserver

import (
	"context"
	"sync/atomic"
	"time"

	"dfs/chunkserver/scrub"
	"dfs/chunkserver/store"
	"dfs/internal/dfs"
	"dfs/internal/meter"
	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"
)

const (
	// smallWrite is up to how many bytes a write is small: its time does not depend on its size.
	smallWrite = 64 * dfs.KiB
	// maxReportedRead bounds what a client tells at once of its reads from logs: it may have gathered
	// that for hours.
	maxReportedRead = 8 * dfs.MaxPlan
)

// counters are those that only Figures gives.
type counters struct {
	scrub       scrub.Counts
	clockOffset atomic.Pointer[time.Duration] // nil: no master has told its time
}

// Figures say how a chunkserver is, for who watches it. Counts are since the start.
type Figures struct {
	Disks   []store.DiskUsage // none until the cluster is known
	Serving bool              // a master hears it, so that it may answer reads
	meter.Totals
	Syncs       map[string]meter.Times // of logs, by disk
	Lapses      int64                  // how often its serving lease has ended
	Scrubbed    int64                  // bytes
	ScrubErrors int64                  // replicas
	ClockOffset *time.Duration         // by which its clock is ahead of the master's; nil: not known
}

// Figures returns what is known now.
func (s *Server) Figures() Figures {
	f := Figures{
		Totals: s.meter.Totals(), Scrubbed: s.counters.scrub.Bytes.Load(), ScrubErrors: s.counters.scrub.Errors.Load(), ClockOffset: s.counters.clockOffset.Load(),
	}
	if st := s.storeIfOpen(); st != nil {
		f.Disks, f.Syncs = st.Usage(), st.SyncTimes()
	}
	period, serving := s.serving.current(s.boot.Now())
	if f.Serving, f.Lapses = serving, int64(period); serving { // each period has ended, but the present one
		f.Lapses--
	}
	return f
}

// answered is told of each call before its answer leaves.
func (s *Server) answered(_ context.Context, a rpc.Answered) { s.meter.Answered(a) }

// countPlan counts what a client reads from logs by itself: what it tells, or else all of the plan.
func (s *Server) countPlan(ctx context.Context, req *dfsv1.ReadPlanRequest, reply *dfsv1.ReadPlanReply) {
	bytes := reply.GetLength()
	if req.ReadBytes != nil {
		bytes = min(req.GetReadBytes(), maxReportedRead)
	}
	if who, ok := meter.Caller(ctx); ok && bytes > 0 {
		s.meter.Count(who, meter.Use{Read: bytes})
	}
}

// countStored counts a mutation that has gone into a log here.
func (s *Server) countStored(m *store.Mutation) {
	if m.Kind == store.KindWrite {
		s.meter.Stored.Add(m.Len)
	}
}

// arrival is when a client's mutation has come, and with how many bytes.
type arrival struct {
	at    time.Time
	bytes int64
}

// countAcks counts the mutations whose answers are about to leave.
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

// addMetrics adds to a heartbeat what the server does of late.
func (s *Server) addMetrics(req *dfsv1.HeartbeatRequest) {
	now := time.Now()
	s.meter.Sample(now)
	req.Load = s.meter.Load(now, meter.Told)
	if who := s.cfg.Identity; who != nil {
		req.CertificateEndsNs = who.Ends().UnixNano()
	}
}

// recordClockOffset notes how far this clock is from that of a master, which has just answered.
func (s *Server) recordClockOffset(reply *dfsv1.HeartbeatReply) {
	if ns := reply.GetTimeNs(); ns != 0 {
		s.counters.clockOffset.Store(new(time.Since(time.Unix(0, ns))))
	}
}
