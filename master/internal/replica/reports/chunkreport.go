package reports

import (
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"google.golang.org/grpc"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/fsm"
	"dfs/master/internal/replica/chunkcalls"
	"dfs/master/internal/replica/fleet"
	"dfs/master/internal/replica/garbage"
	"dfs/master/internal/replica/records"
	"dfs/master/internal/replica/repairer"
	dfsv1 "dfs/proto/dfs/v1"
)

// Bounds on the memory and the time of a chunk report.
const (
	reportPage = 4096 // ids compared under one read view
	// reportStall is how long a report may pause between two messages. Its total time has no limit.
	reportStall = 2 * time.Minute
	// unindexedPauseFactor is how much longer reports pause than work while the index is being
	// built.
	unindexedPauseFactor = 4
)

// ReportChunks compares a server's full list of replicas with the chunks that the metadata lists on
// it, page by page, so that memory does not grow with either. It reads a chunk's record only if the
// two differ or the server doubts its replica. A replica that its chunk's record does not list is a
// stray. This is safe because the record is read after the list was made, and chunk ids and
// memberships are committed before a replica is created. For the replicas that the records do list,
// the report determines their defects.
func (rc *Receiver) ReportChunks(stream reportStream) error {
	ctx := stream.Context()
	first, err := rc.receiveReport(stream)
	if errors.Is(err, io.EOF) {
		return dfserr.Errorf(dfserr.ErrInvalid, "chunk report names no server")
	}
	if err != nil {
		return err
	}
	id := dfs.ServerID(first.GetServer())
	if err := rc.CheckCaller(ctx, id); err != nil {
		return err
	}
	streamID, err := rc.Fleet.ReportBegins(id, first.GetIncarnation())
	if err != nil {
		return err
	}
	// After the barrier, every record reflects what was committed before the list was made.
	listed, err := rc.Meta.ReadBarrier(ctx)
	if err != nil {
		return err
	}
	from := repairer.Reporter{Server: id, Complete: rc.Fleet.Complete(id), Since: dfs.Index(first.GetRunningSince()), Listed: listed}
	rc.garbage.Unrecorded.Forget(id)
	j := &reportJoin{rc: rc, Reporter: from, pass: garbage.Pass{Server: id, Stuck: map[dfs.ChunkID]bool{}}, found: map[dfs.ChunkID]repairer.Defect{}}
	err = j.run(ctx, stream, first)
	if err != nil {
		rc.Fleet.ReportFailed(id, streamID)
		rc.Log.Warn("chunk report failed", "server", id.String(), "chunks", j.seen, "error", err)
		return err
	}
	rc.defects.Reported(fleet.Process{Server: id, Incarnation: first.GetIncarnation()}, j.found)
	rc.Log.Info("chunk report processed",
		"server", id.String(), "chunks", j.seen, "strays", j.strays, "suspect", len(j.found), "newer", j.pass.Newer)
	rc.repairs.Wake()
	return stream.SendAndClose(&dfsv1.ChunkReportReply{})
}

// reportJoin is the merge join of one report with the chunks that list its server.
type reportJoin struct {
	repairer.Reporter
	rc *Receiver

	listed    []dfs.ChunkID // chunks that list the server and have not been compared yet, ascending
	listedEnd dfs.ChunkID   // listed is complete up to this id

	last    dfs.ChunkID       // the report's highest id so far
	seen    int64             // number of ids in the report
	strays  int64             // replicas that no record lists
	pending []chunkcalls.Item // strays not handled yet
	garbage []chunkcalls.Item // those of them that the server has marked as garbage, listed here instead
	pass    garbage.Pass

	stale, readOnly, discarded []uint64                        // from the current message, ascending
	found                      map[dfs.ChunkID]repairer.Defect // defects of the replicas that the records list on this server
}

type reportStream = grpc.ClientStreamingServer[dfsv1.ChunkReport, dfsv1.ChunkReportReply]

func (j *reportJoin) run(ctx context.Context, stream reportStream, msg *dfsv1.ChunkReport) error {
	for {
		j.stale, j.readOnly, j.discarded = msg.GetOld(), msg.GetStuck(), msg.GetDiscarded()
		if err := j.checkOrder(msg.GetChunks()); err != nil {
			return err
		}
		for ids := msg.GetChunks(); len(ids) > 0; {
			err := j.step(ctx, func(v *fsm.View) (err error) {
				ids, err = j.merge(v, ids)
				return err
			})
			if err != nil {
				return err
			}
		}
		var err error
		msg, err = j.rc.receiveReport(stream)
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return err
		}
	}
	for len(j.listed) > 0 || j.listedEnd < records.LastChunk {
		if err := j.step(ctx, func(v *fsm.View) error { return j.notHeldBelow(v, records.LastChunk) }); err != nil {
			return err
		}
	}
	return j.flush(ctx)
}

// receiveReport returns a report's next message, or fails if none arrives within reportStall.
func (rc *Receiver) receiveReport(stream reportStream) (*dfsv1.ChunkReport, error) {
	var msg *dfsv1.ChunkReport
	done := make(chan error, 1)
	rc.Go(func(context.Context) { // Recv returns at the latest when the handler does
		var err error
		msg, err = stream.Recv()
		done <- err
	})
	stall := time.NewTimer(reportStall)
	defer stall.Stop()
	select {
	case err := <-done:
		return msg, err
	case <-stall.C:
		return nil, dfserr.Errorf(dfserr.ErrUnavailable, "the chunk report has had no message for %v", reportStall)
	case <-rc.Context.Done():
		return nil, rc.Context.Err()
	}
}

// checkOrder returns ErrInvalid unless the ids continue the report in ascending order.
func (j *reportJoin) checkOrder(ids []uint64) error {
	for _, id := range ids {
		if dfs.ChunkID(id) <= j.last {
			return dfserr.Errorf(dfserr.ErrInvalid, "chunk report of server %s: chunk %s after %s", j.Server, dfs.ChunkID(id), j.last)
		}
		j.last = dfs.ChunkID(id)
	}
	j.seen += int64(len(ids))
	return nil
}

// step runs one bounded comparison under a view, after it has read the next listed chunks if
// necessary. All reports together use at most half of the processors for this.
func (j *reportJoin) step(ctx context.Context, compare func(v *fsm.View) error) error {
	select {
	case j.rc.reportSlots <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	began := time.Now()
	v, err := j.rc.Meta.View()
	if err == nil {
		if len(j.listed) == 0 && j.listedEnd < records.LastChunk {
			j.listed, j.listedEnd, err = records.ChunksOn(v, []dfs.ServerID{j.Server}, j.listedEnd)
		}
		if err == nil {
			err = compare(v)
		}
		v.Close()
	}
	if err == nil && j.rc.Records.Indexing.Load() {
		// Without the index each report reads all records. Many reports end sooner if they leave
		// the processors to the work on the index.
		err = async.Sleep(ctx, async.Rest(unindexedPauseFactor, time.Since(began), async.MaxSlice))
	}
	<-j.rc.reportSlots
	if err != nil {
		return err
	}
	j.rc.Fleet.ReportProgressed(j.Server)
	if len(j.pending)+len(j.garbage) >= garbage.StrayBatch {
		return j.flush(ctx)
	}
	return ctx.Err()
}

// merge compares the first of the reported ids with the listed chunks that have been read, and
// returns the remaining ids.
func (j *reportJoin) merge(v *fsm.View, ids []uint64) (rest []uint64, err error) {
	for n := 0; n < reportPage && len(ids) > 0 && err == nil; n++ {
		id := dfs.ChunkID(ids[0])
		if err := j.notHeldBelow(v, id); err != nil || id > j.listedEnd {
			return ids, err
		}
		ids = ids[1:]
		facts := repairer.ReplicaFacts{Held: true}
		_, facts.Stale = slices.BinarySearch(j.stale, uint64(id))
		_, facts.ReadOnly = slices.BinarySearch(j.readOnly, uint64(id))
		listed := len(j.listed) > 0 && j.listed[0] == id
		if listed {
			j.listed = j.listed[1:]
		}
		if !listed || facts.Stale || facts.ReadOnly {
			err = j.compare(v, id, facts)
		}
	}
	return ids, err
}

// notHeldBelow handles the listed chunks below an id, which the report has passed over.
func (j *reportJoin) notHeldBelow(v *fsm.View, id dfs.ChunkID) error {
	for ; len(j.listed) > 0 && j.listed[0] < id; j.listed = j.listed[1:] {
		if err := j.compare(v, j.listed[0], repairer.ReplicaFacts{}); err != nil {
			return err
		}
	}
	return nil
}

// compare reads a chunk's record, which may be newer than j.listed, and records a stray or a
// defect.
func (j *reportJoin) compare(v *fsm.View, id dfs.ChunkID, facts repairer.ReplicaFacts) error {
	r, exists, err := v.Chunk(id)
	switch {
	case err != nil:
		return err
	case slices.Contains(r.Replicas, j.Server):
		if d := j.rc.defects.Judge(j.Reporter, id, &r, facts); d != 0 {
			j.found[id] = d
		}
	case facts.Held:
		if !exists {
			r.Version = dfs.Version(v.Index())
		}
		j.strays++
		j.pass.Stuck[id] = facts.ReadOnly
		if _, discarded := slices.BinarySearch(j.discarded, uint64(id)); discarded {
			j.garbage = append(j.garbage, chunkcalls.Item{Chunk: id, Version: r.Version})
		} else {
			j.pending = append(j.pending, chunkcalls.Item{Chunk: id, Version: r.Version})
		}
	}
	return nil
}

// flush makes the server delete or fence the pending strays.
func (j *reportJoin) flush(ctx context.Context) error {
	for _, list := range []struct {
		items  []chunkcalls.Item
		absent garbage.Absence
	}{{j.pending, garbage.Unexplained}, {j.garbage, garbage.KnownDeleted}} {
		for batch := range slices.Chunk(list.items, garbage.StrayBatch) {
			if err := j.rc.garbage.DropStrays(ctx, &j.pass, batch, list.absent); err != nil {
				return err
			}
		}
	}
	j.pending, j.garbage = nil, nil
	clear(j.pass.Stuck)
	return nil
}
