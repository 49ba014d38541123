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
	strayBatch  = 1024 // replicas deleted or fenced by one call
	reportRetry = 5 * time.Second
)

// ReportChunks compares a server's full list of replicas with the chunk records, page by page, so
// memory does not grow with either. A replica that its chunk's record does not list is garbage: the
// record was read after the list was made, and ids and memberships are committed before a replica
// is made. Of what a record lists the report says whether the server vouches for it (doubt).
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
	if err := rs.cfg.Speaks(ctx, id); err != nil {
		return err
	}
	streamID, err := rs.fleet.reportBegins(id, first.GetIncarnation())
	if err != nil {
		return err
	}
	// From here on every record read reflects what was committed before the list was made.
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
	rs.cfg.Log.Info("chunk report taken", "server", id.String(), "chunks", j.seen, "strays", j.strays, "doubtful", len(j.found), "newer", j.newer)
	rs.repairs.wake()
	return stream.SendAndClose(&dfsv1.ChunkReportReply{})
}

// reportJoin is the merge of one report with the records.
type reportJoin struct {
	rs       *Replicas
	server   dfs.ServerID
	complete bool      // whatever was written there is there
	since    dfs.Index // the process has been running since then; 0: not known

	last    dfs.ChunkID   // ids up to this one have been compared
	started bool          // last is an id of the report
	seen    int64         // ids in the report
	strays  int64         // replicas that no record lists
	newer   int64         // of those, ones newer than their records
	pending []replicaItem // strays not yet seen to

	stale, readOnly []uint64               // of the message at hand, ascending
	found           map[dfs.ChunkID]defect // about replicas that records list here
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

// rest looks at the records after the report's last id.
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

// defectsOf says what is to be thought of a replica that a record lists. Where nobody else has one,
// nobody can have more.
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
		// It has never had the replica. An acknowledgement needs every replica, so it lacks
		// nothing.
		return 0
	}
	return defectStale // there may never have been one: the others tell
}

func (j *reportJoin) unknown(id dfs.ChunkID, index dfs.Index) {
	j.strays++
	j.pending = append(j.pending, replicaItem{id, dfs.Version(index)})
}

// flush has the server delete or fence the pending strays.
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

// dropStrays sees to it that a server no longer serves the given replicas: it deletes those that
// nobody needs, or keeps them for a while when the chunk is deleted, and fences those of chunks
// that lack replicas, which are then the cheapest to complete. Each record is read again under its
// chunk's lock.
func (rs *Replicas) dropStrays(ctx context.Context, server dfs.ServerID, items []replicaItem, newer *int64) error {
	var deleted, gone, keep []replicaItem
	var unlocks []func()
	defer func() {
		for _, u := range unlocks {
			u()
		}
	}()
	for _, it := range items {
		// Ascending order of chunk ids is the only order in which more than one of these locks is
		// taken.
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
				if part.how != deleteLazily { // else it is served for a while
					rs.fleet.fenced(it.chunk, server)
				}
				if part.how != fenceOnly {
					rs.repairs.replaced(it.chunk, server)
				}
				continue
			}
			switch err := rs.explainKept(ctx, server, it, newer); {
			case errors.Is(err, dfserr.ErrDiskFailed), errors.Is(err, dfserr.ErrCorrupt), errors.Is(err, dfserr.ErrFormat):
				keep = append(keep, it) // it cannot be served, either, and is to be deleted later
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

// explainKept looks at a replica that the server would not delete. One that is newer than its
// record means that this master has lost committed state, or that the server belongs elsewhere: it
// is left alone and reported loudly.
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
	return dfserr.Errorf(dfserr.ErrBusy, "chunkserver %s keeps replica %s", server, it.chunk)
}

// complete reports whether a server's disks have all that was ever written to them: none has missed
// anything, or is new, and the machine has not lost power.
func (f *fleet) complete(id dfs.ServerID) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	s := f.registrations[id]
	return s != nil && !s.mayLackWrites
}

// reportFailed lets a report be asked for again, after a pause.
func (f *fleet) reportFailed(id dfs.ServerID, stream cluster.StreamID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if s := f.registrations[id]; s != nil && s.stream == stream {
		s.reportAfter = time.Now().Add(reportRetry)
		f.state.ReportFailed(id)
	}
}
