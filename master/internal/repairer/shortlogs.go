package repairer

import (
	"context"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/rpc"
	"dfs/master/chunks"
	"dfs/master/internal/chunkcalls"
	"dfs/master/internal/fleet"
	"dfs/master/internal/records"
	dfsv1 "dfs/proto/dfs/v1"
)

// A log that has lost its unsynced end looks whole in a chunk report. This file finds such logs by
// asking their servers (docs/design/repair.md).

// newestPerServer is how many chunks a new leader checks for each machine that has lost power. A
// read or the scrubber finds a loss in an older one.
const newestPerServer = 4096

// examineLogs records the defects of short and torn logs, until it finds a whole replica. It begins
// with the servers in left. If it finds none, short says that it has met a short log, and unsure
// that a server in left has not answered. The caller holds the chunk's lock.
func (ds *Defects) examineLogs(ctx context.Context, id dfs.ChunkID, r *chunks.Record, left []dfs.ServerID) (short, unsure bool) {
	stays := func(s dfs.ServerID) bool { return slices.Contains(left, s) }
	for _, s := range records.Preferring(r.Replicas, stays) {
		if !ds.Fleet.Alive(s) || r.RequiredSeq == 0 && (!stays(s) || ds.Fleet.RegisteredBefore(s, r.Birth)) {
			continue
		}
		switch log, err := ds.Calls.Stat(ctx, s, id); {
		case records.IsGone(err) && r.RequiredSeq != 0: // a chunk report may have listed an empty log
			ds.Update(id, s, DefectMissing, 0)
		case err != nil || log.GetUnusable():
			unsure = unsure || stays(s) && !rpc.Answers(err)
		case chunkcalls.IsShort(log, r):
			short = true
			ds.Update(id, s, DefectStale|DefectUnsynced, 0) // the second outlasts a chunk report
		case log.GetTorn() && len(left) == 1 && ds.Fleet.Complete(s): // no power failure explains it
			ds.Update(id, s, DefectStale|DefectUnsynced, 0)
		case log.GetTorn() && stays(s):
			ds.Update(id, s, DefectUnsynced, 0)
		case ds.StateOf(id, s, r) == 0:
			return false, unsure && !stays(s)
		}
	}
	return short, unsure
}

// Recorded handles a writer's committed counts. If all servers of a chunk have restarted while the
// file was open, they may have activated it without the mutation that is now required.
func (r *Repairer) Recorded(counts []*dfsv1.HoleCount) {
	var ids []dfs.ChunkID
	for _, c := range counts {
		if c.GetRequiredSeq() == 0 {
			continue
		}
		id := dfs.ChunkID(c.GetChunk())
		rec, err := r.Records.Chunk(id)
		witness := func(s dfs.ServerID) bool { return r.Fleet.RegisteredBefore(s, rec.Birth) }
		if err == nil && (rec.Version != dfs.Version(rec.Birth) || !slices.ContainsFunc(rec.Replicas, witness)) {
			ids = append(ids, id)
		}
	}
	r.checkRequiredSoon(ids)
}

// checkRestarted checks the unsynced chunks whose servers have all restarted, once the last of them
// has reported. Their activation would wait for the lease of the former primary. seen has the
// processes of earlier calls.
func (r *Repairer) checkRestarted(states fleet.States, seen map[dfs.ServerID]uint64) {
	restarted := map[dfs.ServerID]bool{}
	for id, s := range states {
		if s.Reported && seen[id] != s.Incarnation {
			seen[id], restarted[id] = s.Incarnation, true
		}
	}
	if len(restarted) == 0 {
		return
	}
	r.checkRequiredSoon(slices.DeleteFunc(r.Fleet.Leases.UnsyncedChunks(), func(id dfs.ChunkID) bool {
		rec, err := r.Records.Chunk(id)
		mayHaveIt := func(s dfs.ServerID) bool { return !r.Fleet.Alive(s) || r.Fleet.RegisteredBefore(s, rec.Birth) }
		return err != nil || slices.ContainsFunc(rec.Replicas, mayHaveIt) ||
			!slices.ContainsFunc(rec.Replicas, func(s dfs.ServerID) bool { return restarted[s] })
	}))
}

// FindShortLogs records the defects of a chunk's short logs, which nothing may have noticed yet.
func (ds *Defects) FindShortLogs(ctx context.Context, id dfs.ChunkID) error {
	unlock, err := ds.Locks.Lock(ctx, id)
	if err != nil {
		return err
	}
	defer unlock()
	r, err := ds.Records.Chunk(id)
	if err == nil {
		ds.examineLogs(ctx, id, &r, nil)
	}
	return err
}

// checkRequiredSoon runs checkRequired in the background, beginning with the last chunk.
func (r *Repairer) checkRequiredSoon(ids []dfs.ChunkID) {
	if len(ids) == 0 {
		return
	}
	r.Go(func(ctx context.Context) {
		for _, id := range slices.Backward(ids) {
			if err := r.checkRequired(ctx, id); ctx.Err() != nil {
				return
			} else if err != nil {
				r.Log.Debug("cannot check the logs of a chunk", "chunk", id.String(), "error", err)
			}
		}
	})
}

// checkRequired gives a chunk a new version if its logs are short. That needs an activation, which
// stops their reads, and which every later leader repeats until it succeeds.
func (r *Repairer) checkRequired(ctx context.Context, id dfs.ChunkID) error {
	unlock, err := r.Locks.Lock(ctx, id)
	if err != nil {
		return err
	}
	defer unlock()
	rec, err := r.Records.Chunk(id)
	if err != nil || rec.RequiredSeq == 0 {
		return err
	}
	if short, _ := r.Defects.examineLogs(ctx, id, &rec, nil); short {
		_, err = r.configs.Reconfigure(ctx, id, rec, rec.Replicas, "its replicas have lost unsynced writes of a closed file")
	}
	return err
}
