package repairer

import (
	"context"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/chunks"
	"dfs/master/internal/replica/chunkcalls"
	"dfs/master/internal/replica/records"
	"dfs/master/internal/state/flaw"
)

// A new copy normally gets the last writes from its primary during an activation. A replica on a
// failed disk cannot take part in one, so when a chunk has only such replicas left, the leader
// compares the logs itself.

// adoptCopies replaces the activation for a chunk for which onFailedDisks holds. It commits a
// joining copy as up to date if its log ends at the same mutation as that of a replica on a failed
// disk. It drops any other copy, which must predate the last writes. It needs no soft state about
// the copy, so a new leader can finish what the previous one began.
func (r *Repairer) adoptCopies(ctx context.Context, id dfs.ChunkID) error {
	unlock, err := r.Locks.Lock(ctx, id)
	if err != nil {
		return err
	}
	defer unlock()
	rec, err := r.Records.Chunk(id)
	if err != nil || len(rec.Joining) == 0 || !r.Defects.onFailedDisks(id, &rec) {
		return err
	}
	keep, err := r.completeReplicas(ctx, id, &rec)
	if err != nil {
		return err
	}
	if len(keep) < len(rec.Replicas) {
		if rec, err = r.configs.Reconfigure(ctx, id, rec, keep, "its last replica is on a failed disk"); err != nil {
			return err
		}
	}
	err = r.Records.CommitActivated(ctx, id, &rec)
	r.Changed(id)
	return err
}

// completeReplicas returns the members that have all acknowledged writes, for a chunk for which
// onFailedDisks holds: those on the failed disks, and the copies whose logs end at the same
// mutation.
func (r *Repairer) completeReplicas(ctx context.Context, id dfs.ChunkID, rec *chunks.Record) ([]dfs.ServerID, error) {
	type logEnd struct{ version, seq uint64 }
	var complete []dfs.ServerID
	var ends []logEnd
	for _, s := range records.UpToDateFirst(rec.Replicas, rec) {
		if r.Fleet.Dead(s) {
			continue
		}
		state, err := r.Calls.Stat(ctx, s, id)
		end := logEnd{state.GetLastVersion(), state.GetSeq()}
		switch {
		case records.UpToDate(s, rec) && state.GetDiskWritable(): // it is only set aside, or has returned
			return nil, dfserr.Errorf(dfserr.ErrBusy, "chunk %s: its replica on server %s may still take writes", id, s)
		case records.UpToDate(s, rec):
			complete = append(complete, s)
			if err == nil && !flaw.Any(state, flaw.Unusable) {
				ends = append(ends, end)
			}
		case len(ends) == 0:
			return nil, dfserr.Errorf(dfserr.ErrDiskFailed, "chunk %s: no replica can be compared with the copy", id)
		case err != nil && !records.IsGone(err):
			return nil, err
		case err == nil && !flaw.Any(state, flaw.Unusable) && slices.Contains(ends, end):
			complete = append(complete, s)
		}
	}
	return complete, nil
}

// waitsForHungDisk reports whether neither an activation nor adoptCopies could complete a copy of
// the source. The new version would then block readers, so the copy stays a stray for a revert.
func (r *Repairer) waitsForHungDisk(ctx context.Context, id dfs.ChunkID, rec *chunks.Record, source dfs.ServerID) bool {
	if !r.Defects.onFailedDisks(id, rec) {
		return false
	}
	state, err := r.Calls.Stat(ctx, source, id)
	return chunkcalls.DiskMayHang(state, err) && !state.GetDiskFailed()
}
