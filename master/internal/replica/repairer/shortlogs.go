package repairer

import (
	"context"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/rpc"
	"dfs/master/chunks"
	"dfs/master/internal/replica/chunkcalls"
	"dfs/master/internal/replica/records"
	"dfs/master/internal/state/flaw"
)

// A log that has lost its unsynced end looks whole in a chunk report. This file finds such logs by
// asking their servers (docs/design/repair.md).

// examineLogs records the defects of short and torn logs, until it finds a whole replica. It begins
// with the servers in left. If it finds none, short says that it has met a short log, and unsure
// that a server in left has not answered. The caller holds the chunk's lock.
func (ds *Defects) examineLogs(ctx context.Context, id dfs.ChunkID, r *chunks.Record, left []dfs.ServerID) (short, unsure bool) {
	stays := func(s dfs.ServerID) bool { return slices.Contains(left, s) }
	staysAlone := func(s dfs.ServerID) bool {
		return stays(s) && !slices.ContainsFunc(left, func(other dfs.ServerID) bool { return other != s && ds.StateOf(id, other, r) < DefectStale })
	}
	for _, s := range records.Preferring(r.Replicas, stays) {
		if !ds.Fleet.Alive(s) || !r.RequiresData() && (!stays(s) || ds.Fleet.RegisteredBefore(s, r.Birth)) {
			continue
		}
		switch log, err := ds.Calls.Stat(ctx, s, id); {
		case records.IsGone(err) && r.RequiresData(): // a chunk report may have listed an empty log
			ds.Update(id, s, DefectMissing, 0)
		case err != nil || flaw.Any(log, flaw.Unusable):
			unsure = unsure || stays(s) && !rpc.Answers(err)
		case chunkcalls.IsShort(log, r):
			short = true
			ds.Update(id, s, DefectStale|DefectUnsynced, 0) // the second outlasts a chunk report
		case flaw.Any(log, flaw.Torn) && staysAlone(s) && ds.Fleet.Complete(s): // no power failure explains it
			ds.Update(id, s, DefectStale|DefectUnsynced, 0)
		case flaw.Any(log, flaw.Torn) && stays(s), flaw.Any(log, flaw.Uncompared) && staysAlone(s) && ds.mayLackTail(id, r, s):
			ds.Update(id, s, DefectUnsynced, 0)
		case ds.StateOf(id, s, r) == 0:
			return false, unsure && !stays(s)
		}
	}
	return short, unsure
}

// mayLackTail reports whether another member may have unsynced writes of a chunk that a restarted
// server lacks. A log that has lost whole records looks complete.
func (ds *Defects) mayLackTail(id dfs.ChunkID, r *chunks.Record, server dfs.ServerID) bool {
	if !slices.ContainsFunc(r.Replicas, func(s dfs.ServerID) bool { return s != server && ds.StateOf(id, s, r) == 0 }) {
		return false
	}
	if _, unsynced := ds.Fleet.Leases.Used(id); !unsynced && (r.Birth > ds.BeganAt || !ds.Fleet.Inherited.CrashedUnwitnessed(server, r)) {
		return false
	}
	v, err := ds.Meta.View()
	if err != nil {
		return true
	}
	defer v.Close()
	mark, err := v.MarkOf(r.Inode)
	return err != nil || mark.UnsyncedFile != nil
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

// CheckRequired gives a chunk a new version if its logs are short. That needs an activation, which
// stops their reads, and which every later leader repeats until it succeeds.
func (r *Repairer) CheckRequired(ctx context.Context, id dfs.ChunkID) error {
	unlock, err := r.Locks.Lock(ctx, id)
	if err != nil {
		return err
	}
	defer unlock()
	rec, err := r.Records.Chunk(id)
	if err != nil || !rec.RequiresData() {
		return err
	}
	if short, _ := r.Defects.examineLogs(ctx, id, &rec, nil); short {
		_, err = r.configs.Reconfigure(ctx, id, rec, rec.Replicas, "its replicas have lost recorded writes")
	}
	return err
}
