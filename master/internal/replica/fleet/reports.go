package fleet

import (
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/chunks"
	"dfs/master/internal/replica/cluster"
)

// WantReport makes another chunk report of the server due.
func (f *Fleet) WantReport(id dfs.ServerID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.state.WantReport(id)
}

// ReportBegins returns the heartbeat stream that a chunk report belongs to. It returns
// ErrUnavailable if the server has no stream or has another incarnation.
func (f *Fleet) ReportBegins(id dfs.ServerID, incarnation uint64) (cluster.StreamID, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	reg := f.registrations[id]
	if reg == nil || reg.incarnation != incarnation {
		return 0, dfserr.Errorf(dfserr.ErrUnavailable, "chunk report of server %s without a heartbeat stream", id)
	}
	return reg.stream, nil
}

// ReportProgressed keeps a report from being requested again while it makes progress.
func (f *Fleet) ReportProgressed(id dfs.ServerID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.state.ReportProgressed(id, time.Now())
}

// reportRetry is the delay before a failed report is requested again.
const reportRetry = 5 * time.Second

// ReportFailed makes the server's report due again after reportRetry.
func (f *Fleet) ReportFailed(id dfs.ServerID, stream cluster.StreamID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if reg := f.registrations[id]; reg != nil && reg.stream == stream {
		reg.reportAfter = time.Now().Add(reportRetry)
		f.state.ReportFailed(id)
	}
}

// Reported records that a server's full report has been processed.
func (f *Fleet) Reported(id dfs.ServerID, incarnation uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.state.Reported(id, incarnation)
}

// InvalidateReport undoes Reported and EndMarking, when a server's defects are being discarded.
func (f *Fleet) InvalidateReport(id dfs.ServerID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.state.InvalidateReport(id)
	if _, ok := f.Inherited.marks[id]; ok {
		f.Inherited.marks[id] = unmarked
	}
}

// Complete reports whether a server's disks have everything ever written to them: no disk has
// missed writes or is new, and the machine has not lost power.
func (f *Fleet) Complete(id dfs.ServerID) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	reg := f.registrations[id]
	return reg != nil && !reg.MayLackWrites
}

// CompleteFrom is Complete for the chunks that were created at an index or later.
func (f *Fleet) CompleteFrom(id dfs.ServerID, birth dfs.Index) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	reg := f.registrations[id]
	server, _ := f.state.Lookup(id, time.Now())
	return reg != nil && (!reg.MayLackWrites || birth > reg.Since && server.FailedDisks == 0)
}

// DisksPresent reports whether a server has ruled out that one of its disks is merely not mounted.
func (f *Fleet) DisksPresent(id dfs.ServerID) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	reg := f.registrations[id]
	return reg != nil && reg.DisksPresent.Load()
}

// MayHideLogs reports whether a registered server may have logs on an absent disk, of chunks that
// were created at an index. It cannot testify then that it lacks such a log. Until KnowsStaleDisks
// holds, the result can be true although all disks are present.
func (f *Fleet) MayHideLogs(id dfs.ServerID, birth dfs.Index) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	reg := f.registrations[id]
	return reg != nil && reg.MayLackWrites && !reg.DisksPresent.Load() && birth <= reg.AbsentSince
}

// AwaitsDisk reports whether MayHideLogs holds for a member of a chunk.
func (f *Fleet) AwaitsDisk(r *chunks.Record) bool {
	return slices.ContainsFunc(r.Replicas, func(s dfs.ServerID) bool { return f.MayHideLogs(s, r.LogsSince()) })
}

// KnowsStaleDisks reports whether a chunkserver process knows which of its disks have missed
// writes. It learns that from the first reply to its heartbeats, and must not be asked earlier:
//
//  1. A server starts from an old image of its disk, and registers.
//  2. The leader asks about a replica before that reply is processed, and is told of no defect.
//  3. The leader drops a newer replica in favour of that one.
func (f *Fleet) KnowsStaleDisks(id dfs.ServerID, incarnation uint64) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	reg := f.registrations[id]
	return reg != nil && reg.incarnation == incarnation && (!reg.MayLackWrites || reg.HasReply.Load())
}
