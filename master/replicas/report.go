package replicas

import (
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"google.golang.org/grpc"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/planted"
	"dfs/master/chunks"
	"dfs/master/cluster"
	"dfs/master/repair"
	dfsv1 "dfs/proto/dfs/v1"
)

// Bounds on what a chunk report may keep in memory.
const (
	reportPage  = 4096 // ids compared under one read view
	strayBatch  = 1024 // replicas deleted or fenced per call
	reportRetry = 5 * time.Second
)

// ReportChunks compares a server's full list of replicas with the chunk records, page by page, so
// that memory does not grow with either. A replica that its chunk's record does not list is a
// stray. This is safe because the record is read after the list was made, and chunk ids and
// memberships are committed before a replica is created. For the replicas that the records do list,
// the report determines their defects.
func (rs *Replicas) ReportChunks(stream grpc.ClientStreamingServer[dfsv1.ChunkReport, dfsv1.ChunkReportReply]) error {
	ctx := stream.Context()
	first, err := stream.Recv()
	if errors.Is(err, io.EOF) {
		return dfserr.Errorf(dfserr.ErrInvalid, "chunk report names no server")
	}
	if err != nil {
		return err
	}
	id := dfs.ServerID(first.GetServer())
	if err := rs.cfg.CheckCaller(ctx, id); err != nil {
		return err
	}
	streamID, err := rs.fleet.reportBegins(id, first.GetIncarnation())
	if err != nil {
		return err
	}
	// After the barrier, every record reflects what was committed before the list was made.
	if _, err := rs.meta.ReadBarrier(ctx); err != nil {
		return err
	}
	j := &reportJoin{rs: rs, server: id, complete: rs.fleet.complete(id), since: dfs.Index(first.GetRunningSince()), found: map[dfs.ChunkID]defect{}}
	err = j.run(ctx, stream, first)
	if err != nil {
		rs.fleet.reportFailed(id, streamID)
		rs.cfg.Log.Warn("chunk report failed", "server", id.String(), "chunks", j.seen, "error", err)
		return err
	}
	rs.repairs.reported(process{id, first.GetIncarnation()}, j.found)
	rs.cfg.Log.Info("chunk report processed",
		"server", id.String(), "chunks", j.seen, "strays", j.strays, "suspect", len(j.found), "newer", j.newer)
	rs.repairs.wake()
	return stream.SendAndClose(&dfsv1.ChunkReportReply{})
}

// reportJoin is the merge join of one report with the chunk records.
type reportJoin struct {
	rs       *Replicas
	server   dfs.ServerID
	complete bool      // the server's disks have everything ever written to them
	since    dfs.Index // the first index that the process got from a master; 0 if unknown

	last    dfs.ChunkID   // ids up to this one have been compared
	started bool          // last is an id of the report
	seen    int64         // number of ids in the report
	strays  int64         // replicas that no record lists
	newer   int64         // strays that are newer than their records
	pending []replicaItem // strays not handled yet

	stale, readOnly []uint64               // from the current message, ascending
	found           map[dfs.ChunkID]defect // defects of the replicas that the records list on this server
}

func (j *reportJoin) run(ctx context.Context, stream grpc.ClientStreamingServer[dfsv1.ChunkReport, dfsv1.ChunkReportReply], msg *dfsv1.ChunkReport) error {
	for {
		ids := msg.GetChunks()
		j.stale, j.readOnly = msg.GetOld(), msg.GetStuck()
		for len(ids) > 0 {
			n := min(len(ids), reportPage)
			if err := j.page(ctx, ids[:n]); err != nil {
				return err
			}
			ids = ids[n:]
		}
		var err error
		msg, err = stream.Recv()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return err
		}
	}
	if err := j.rest(ctx); err != nil {
		return err
	}
	return j.flush(ctx)
}

// page compares one ascending run of ids with the records up to the last of them.
func (j *reportJoin) page(ctx context.Context, ids []uint64) error {
	previous := j.last
	for i, id := range ids {
		if c := dfs.ChunkID(id); c <= previous && (j.started || i > 0) || c == 0 {
			return dfserr.Errorf(dfserr.ErrInvalid, "chunk report of server %s: chunk %s after %s", j.server, c, previous)
		}
		previous = dfs.ChunkID(id)
	}
	v, err := j.rs.meta.View()
	if err != nil {
		return err
	}
	next := 0
	end := dfs.ChunkID(ids[len(ids)-1])
	err = v.Chunks(j.last, func(id dfs.ChunkID, r *chunks.Record) bool {
		if id > end {
			return false
		}
		for next < len(ids) && dfs.ChunkID(ids[next]) < id {
			j.unknown(dfs.ChunkID(ids[next]), v.Index())
			next++
		}
		held := next < len(ids) && dfs.ChunkID(ids[next]) == id
		if held {
			next++
		}
		j.compare(id, r, held)
		return true
	})
	for ; next < len(ids); next++ {
		j.unknown(dfs.ChunkID(ids[next]), v.Index())
	}
	v.Close()
	if err != nil {
		return err
	}
	j.last, j.started = end, true
	j.seen += int64(len(ids))
	if len(j.pending) >= strayBatch {
		return j.flush(ctx)
	}
	return ctx.Err()
}

// rest checks the records after the report's last id.
func (j *reportJoin) rest(ctx context.Context) error {
	for {
		v, err := j.rs.meta.View()
		if err != nil {
			return err
		}
		n := 0
		err = v.Chunks(j.last, func(id dfs.ChunkID, r *chunks.Record) bool {
			j.compare(id, r, false)
			j.last = id
			n++
			return n < reportPage
		})
		v.Close()
		if err != nil || n < reportPage {
			return err
		}
		if err := ctx.Err(); err != nil {
			return err
		}
	}
}

func (j *reportJoin) compare(id dfs.ChunkID, r *chunks.Record, held bool) {
	if !slices.Contains(r.Replicas, j.server) {
		if held {
			j.strays++
			j.pending = append(j.pending, replicaItem{id, r.Version})
		}
		return
	}
	if d := j.defectsOf(id, r, held); d != 0 {
		j.found[id] = d
	}
}

// defectsOf returns the defects of a replica that a record lists; held means that the report has
// it. A chunk's only replica is never stale, because no other can be newer.
func (j *reportJoin) defectsOf(id dfs.ChunkID, r *chunks.Record, held bool) defect {
	in := func(list []uint64) bool {
		_, found := slices.BinarySearch(list, uint64(id))
		return found
	}
	onlyReplica := len(r.Replicas) == 1
	if held {
		var d defect
		if in(j.readOnly) && !planted.Bug("a condemned disk counts") {
			d |= defectReadOnly
		}
		if in(j.stale) && !onlyReplica {
			d |= defectStale
		}
		return d
	}
	switch fresh, unsynced := j.rs.fleet.used(id); {
	case fresh:
		return 0
	case r.Born || unsynced && !j.complete:
		return defectMissing
	case onlyReplica:
		return 0
	case j.complete && j.since != 0 && r.Birth > j.since:
		// The server never had the replica. An acknowledgement needs every replica, so it lacks no
		// acknowledged write.
		return 0
	}
	return defectStale // the replica may never have existed; comparing the others will show
}

func (j *reportJoin) unknown(id dfs.ChunkID, index dfs.Index) {
	j.strays++
	j.pending = append(j.pending, replicaItem{id, dfs.Version(index)})
}

// flush makes the server delete or fence the pending strays.
func (j *reportJoin) flush(ctx context.Context) error {
	for len(j.pending) > 0 {
		n := min(len(j.pending), strayBatch)
		batch := j.pending[:n]
		if err := j.rs.dropStrays(ctx, j.server, batch, &j.newer); err != nil {
			return err
		}
		j.pending = j.pending[n:]
	}
	j.pending = nil
	return nil
}

// dropStrays stops a server from serving the given strays. Those of deleted chunks are deleted
// lazily, and those that are not needed at once. A stray is only fenced if its chunk lacks
// replicas, because it is the cheapest to complete, or if it is to be reused. Each record is read
// again under its chunk's lock.
func (rs *Replicas) dropStrays(ctx context.Context, server dfs.ServerID, items []replicaItem, newer *int64) error {
	var deleted, gone, keep []replicaItem
	var unlocks []func()
	defer func() {
		for _, u := range unlocks {
			u()
		}
	}()
	for _, it := range items {
		// items is sorted by chunk id, which is the lock order for chunk locks.
		unlock, err := rs.locks.Lock(ctx, it.chunk)
		if err != nil {
			return err
		}
		unlocks = append(unlocks, unlock)
		r, err := rs.chunkRecord(it.chunk)
		switch {
		case errors.Is(err, dfserr.ErrNotExist):
			deleted = append(deleted, it)
		case err != nil:
			return err
		case slices.Contains(r.Replicas, server) || rs.repairs.copying(it.chunk, server):
		case rs.wholeReplicas(it.chunk, &r) < int(r.Replication), rs.repairs.reusesStray(it.chunk, server, &r):
			keep = append(keep, replicaItem{it.chunk, r.Version})
		default:
			gone = append(gone, replicaItem{it.chunk, r.Version})
		}
	}
	for _, part := range []struct {
		items []replicaItem
		how   removal
	}{{deleted, deleteLazily}, {gone, deleteNow}, {keep, fenceOnly}} {
		if len(part.items) == 0 {
			continue
		}
		done, err := rs.deleteReplicas(ctx, server, part.items, part.how)
		if err != nil {
			return err
		}
		for _, it := range part.items {
			if done[it.chunk] {
				if part.how != deleteLazily { // a lazily deleted replica is still served for a while
					rs.fleet.fenced(it.chunk, server)
				}
				if part.how != fenceOnly {
					rs.repairs.replaced(it.chunk, server)
				}
				continue
			}
			switch err := rs.explainKept(ctx, server, it, newer); {
			case errors.Is(err, dfserr.ErrDiskFailed), errors.Is(err, dfserr.ErrCorrupt), errors.Is(err, dfserr.ErrFormat):
				keep = append(keep, it) // it cannot be served either, and is deleted later
			case err != nil:
				return err
			}
		}
	}
	for _, it := range keep {
		rs.repairs.recordStray(it.chunk, repair.Stray{Server: server, Version: it.version})
	}
	return nil
}

// explainKept examines a replica that the server did not delete. If the replica is newer than its
// record, this master has lost committed state or the server belongs to another cluster. The
// replica is then kept, and an error is logged.
func (rs *Replicas) explainKept(ctx context.Context, server dfs.ServerID, it replicaItem, newer *int64) error {
	state, err := rs.statReplica(ctx, server, it.chunk)
	if errors.Is(err, dfserr.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if dfs.Version(state.GetVersion()) > it.version {
		*newer++
		rs.cfg.Log.Error("replica is newer than the master's record: the master may have lost committed state; the replica is kept",
			"chunk", it.chunk.String(), "server", server.String(), "replica_version", state.GetVersion(), "record_version", uint64(it.version))
		return nil
	}
	return dfserr.Errorf(dfserr.ErrBusy, "chunkserver %s did not delete replica %s", server, it.chunk)
}

// complete reports whether a server's disks have everything ever written to them: no disk has
// missed writes or is new, and the machine has not lost power.
func (f *fleet) complete(id dfs.ServerID) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	s := f.registrations[id]
	return s != nil && !s.mayLackWrites
}

// reportFailed makes the server's report due again after reportRetry.
func (f *fleet) reportFailed(id dfs.ServerID, stream cluster.StreamID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if s := f.registrations[id]; s != nil && s.stream == stream {
		s.reportAfter = time.Now().Add(reportRetry)
		f.state.ReportFailed(id)
	}
}
