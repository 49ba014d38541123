package chunkconfigs

import (
	"context"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/chunks"
	"dfs/master/internal/replica/records"
	"dfs/master/internal/state/flaw"
)

// An activation makes all logs equal to the longest that it finds, and creates an empty one for a
// chunk that is not born. If a member lacks a disk, that may replace the only logs with synced data
// (docs/design/repair.md#absent-disks).

// checkAbsentDisks refuses a lease while the logs that count may all be on absent disks. It marks
// the chunk born if only a secondary has a log, and then returns true.
func (co *Coordinator) checkAbsentDisks(ctx context.Context, id dfs.ChunkID, r *chunks.Record) (changed bool, err error) {
	if !co.Fleet.AwaitsDisk(r) {
		return false, nil
	}
	refusal := dfserr.ErrNoReplica
	for _, s := range r.Replicas {
		server, _ := co.Fleet.Lookup(s)
		if !co.Fleet.Alive(s) || !records.UpToDate(s, r) {
			continue
		}
		if !co.Fleet.KnowsStaleDisks(s, server.Incarnation) {
			refusal = dfserr.ErrBusy
			continue
		}
		known, err := co.Records.Server(s)
		if err != nil {
			return false, err
		}
		hasAllDisks := !co.Fleet.MayHideLogs(s, r.LogsSince())
		wasOnlyLate := hasAllDisks && records.WasOnlyLate(known)
		switch log, err := co.Calls.Stat(ctx, s, id); {
		case err == nil && (!flaw.Any(log, flaw.Stale) || wasOnlyLate || len(r.Replicas) == 1):
			if r.Born || s == r.Replicas[0] || len(r.Seed) > 0 { // with a seed, the primary asks the others anyway
				return false, nil
			}
			return true, co.Records.MarkBorn(ctx, id, r)
		case records.IsGone(err) && !r.Born && hasAllDisks && dfs.Index(known.GetDisksChangedAt()) < r.LogsSince():
			return false, nil // a sync needs every replica, so none has returned
		case err != nil && !records.IsGone(err):
			refusal = dfserr.ErrBusy
		}
	}
	return false, dfserr.Errorf(refusal, "chunk %s: %s", id, absentDiskAdvice)
}

// lateSuccessor returns a member that should replace a primary without a log. Its own log is stale
// only because its disk was late, so an activation can restore the others from it.
func (co *Coordinator) lateSuccessor(ctx context.Context, c complaint, r *chunks.Record) (_ dfs.ServerID, ok bool) {
	if c.server != r.Replicas[0] || c.reporter != c.server {
		return 0, false
	}
	for _, s := range r.Replicas[1:] {
		server, _ := co.Fleet.Lookup(s)
		known, err := co.Records.Server(s)
		if err != nil || !records.WasOnlyLate(known) || !records.UpToDate(s, r) || !co.Fleet.Alive(s) ||
			!co.Fleet.KnowsStaleDisks(s, server.Incarnation) || co.Fleet.MayHideLogs(s, r.LogsSince()) {
			continue
		}
		if log, err := co.Calls.Stat(ctx, s, c.chunk); err == nil && !flaw.Any(log, flaw.Unusable) {
			_, err := co.Calls.Stat(ctx, c.server, c.chunk)
			return s, records.IsGone(err)
		}
	}
	return 0, false
}

const absentDiskAdvice = "its data may be on disks that are not mounted or have failed; see 'dfs admin health'"
