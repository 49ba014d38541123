package replicas

import (
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/cluster"
)

// wantReport makes another chunk report of the server due.
func (f *fleet) wantReport(id dfs.ServerID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.state.WantReport(id)
}

// reportBegins returns the heartbeat stream that a chunk report belongs to. It returns
// ErrUnavailable if the server has no stream or has another incarnation.
func (f *fleet) reportBegins(id dfs.ServerID, incarnation uint64) (cluster.StreamID, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	s := f.registrations[id]
	if s == nil || s.incarnation != incarnation {
		return 0, dfserr.Errorf(dfserr.ErrUnavailable, "chunk report of server %s without a heartbeat stream", id)
	}
	return s.stream, nil
}

// reportProgressed keeps a report from being requested again while it makes progress.
func (f *fleet) reportProgressed(id dfs.ServerID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.state.ReportProgressed(id, time.Now())
}

// reportRetry is the delay before a failed report is requested again.
const reportRetry = 5 * time.Second

// reportFailed makes the server's report due again after reportRetry.
func (f *fleet) reportFailed(id dfs.ServerID, stream cluster.StreamID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if s := f.registrations[id]; s != nil && s.stream == stream {
		s.reportAfter = time.Now().Add(reportRetry)
		f.state.ReportFailed(id)
	}
}

// reported records that a server's full report has been processed.
func (f *fleet) reported(id dfs.ServerID, incarnation uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.state.Reported(id, incarnation)
}

// invalidateReport undoes reported and endMarking, when a server's defects are being discarded.
func (f *fleet) invalidateReport(id dfs.ServerID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.state.InvalidateReport(id)
	if _, ok := f.Inherited.marks[id]; ok {
		f.Inherited.marks[id] = unmarked
	}
}

// complete reports whether a server's disks have everything ever written to them: no disk has
// missed writes or is new, and the machine has not lost power.
func (f *fleet) complete(id dfs.ServerID) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	s := f.registrations[id]
	return s != nil && !s.mayLackWrites
}

// knowsStaleDisks reports whether a chunkserver process knows which of its disks have missed
// writes. It learns that from the first reply to its heartbeats.
func (f *fleet) knowsStaleDisks(id dfs.ServerID, incarnation uint64) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	s := f.registrations[id]
	return s != nil && s.incarnation == incarnation && (!s.mayLackWrites || s.hasReply.Load())
}
