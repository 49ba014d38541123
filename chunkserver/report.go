package chunkserver

import (
	"context"
	"slices"
	"time"

	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// lossNoticePause is the least time between two chunk reports that lost or late logs cause.
const lossNoticePause = time.Minute

// lossNotices decides when a heartbeat stream tells the leader that its chunk report is outdated.
type lossNotices struct {
	covered uint64    // the count of lost and late logs for which a report has become due
	nextAt  time.Time // of the next notice, at the earliest
}

// due reports whether a heartbeat should carry a notice. A stream's first causes a report anyway.
func (n *lossNotices) due(lost uint64, first bool) bool {
	if first {
		n.covered = lost
	}
	if lost == n.covered || time.Now().Before(n.nextAt) {
		return false
	}
	n.covered, n.nextAt = lost, time.Now().Add(lossNoticePause)
	return true
}

// sendReports sends a full chunk report whenever the master asks for one, until the heartbeat
// stream ends. All requests that arrive during a report share the next one. The running report does
// not satisfy them, because it may predate a disk failure.
func (h *heartbeat) sendReports(ctx context.Context) {
	s := h.srv
	for {
		select {
		case <-h.reportWanted:
		case <-ctx.Done():
			return
		}
		select {
		case s.reporting <- struct{}{}: // the report of an earlier stream has ended
		case <-ctx.Done():
			return
		}
		if err := s.sendReport(ctx, h.addr); err != nil && ctx.Err() == nil {
			s.log.Warn("chunk report failed", "master", h.addr, "error", err)
		}
		<-s.reporting
	}
}

// sendReport sends one report. It has no timeout, because the server cannot see the master's
// progress: a busy master may work for long after the last message, and a new report would start
// from the beginning. A master that hangs stops answering heartbeats, which ends ctx.
func (s *Server) sendReport(ctx context.Context, addr string) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	conn, err := s.control.Get(addr)
	if err != nil {
		return err
	}
	stream, err := dfsv1.NewClusterClient(conn).ReportChunks(ctx)
	if err != nil {
		return err
	}
	s.awaitAbandonedConversions(ctx)
	round := s.store().GarbageRound()
	stale, readOnly := s.store().SuspectReplicas()
	readOnly = append(readOnly, s.store().OnDisksAside()...)
	slices.Sort(readOnly)
	readOnly = slices.Compact(readOnly)
	chunks, discarded := s.store().Chunks(), s.store().Discarded()
	for part := range slices.Chunk(chunks, reportBatch) {
		r := s.chunkReport(part)
		r.Old, stale = splitAfter(stale, part[len(part)-1])
		r.Stuck, readOnly = splitAfter(readOnly, part[len(part)-1])
		r.Discarded, discarded = splitAfter(discarded, part[len(part)-1])
		if err := stream.Send(r); err != nil {
			break // CloseAndRecv returns the cause
		}
	}
	if len(chunks) == 0 {
		_ = stream.Send(s.chunkReport(nil)) // CloseAndRecv returns any error
	}
	if _, err = stream.CloseAndRecv(); err == nil {
		s.store().ReviveUnconfirmed(round)
	}
	return err
}

// splitAfter splits an ascending list into the ids up to last and the rest.
func splitAfter(ids []dfs.ChunkID, last dfs.ChunkID) (numbers []uint64, rest []dfs.ChunkID) {
	for len(ids) > 0 && ids[0] <= last {
		numbers, ids = append(numbers, uint64(ids[0])), ids[1:]
	}
	return numbers, ids
}

func (s *Server) chunkReport(part []dfs.ChunkID) *dfsv1.ChunkReport {
	r := &dfsv1.ChunkReport{Server: uint64(s.ID()), Incarnation: s.incarnation, RunningSince: s.runningSince.Load()}
	for _, id := range part {
		r.Chunks = append(r.Chunks, uint64(id))
	}
	return r
}
