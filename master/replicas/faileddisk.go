package replicas

import (
	"context"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/chunks"
)

// A new copy normally gets the last writes from its primary during an activation. A replica on a
// failed disk cannot take part in one, so when a chunk has only such replicas left, the leader
// compares the logs itself.

// adoptCopies replaces the activation for a chunk for which onFailedDisks holds. It commits a
// joining copy as up to date if its log ends at the same mutation as that of a replica on a failed
// disk. It drops any other copy, which must predate the last writes. It needs no soft state about
// the copy, so a new leader can finish what the previous one began.
func (rs *Replicas) adoptCopies(ctx context.Context, id dfs.ChunkID) error {
	unlock, err := rs.locks.Lock(ctx, id)
	if err != nil {
		return err
	}
	defer unlock()
	r, err := rs.chunkRecord(id)
	if err != nil || len(r.Joining) == 0 || !rs.onFailedDisks(id, &r) {
		return err
	}
	keep, err := rs.completeReplicas(ctx, id, &r)
	if err != nil {
		return err
	}
	if len(keep) < len(r.Replicas) {
		if !rs.mayReduceTo(id, &r, keep) {
			return dfserr.Errorf(dfserr.ErrNoReplica, "chunk %s: an unreachable server may have newer data than the failed disk", id)
		}
		if r, err = rs.reconfigure(ctx, id, r, keep, "its last replica is on a failed disk"); err != nil {
			return err
		}
	}
	err = rs.commitActivated(ctx, id, &r)
	rs.repairs.changed(id)
	return err
}

// completeReplicas returns the members that have all acknowledged writes, for a chunk for which
// onFailedDisks holds: those on the failed disks, and the copies whose logs end at the same
// mutation.
func (rs *Replicas) completeReplicas(ctx context.Context, id dfs.ChunkID, r *chunks.Record) ([]dfs.ServerID, error) {
	type logEnd struct{ version, seq uint64 }
	var complete []dfs.ServerID
	var ends []logEnd
	for _, s := range upToDateFirst(r.Replicas, r) {
		if rs.dead(s) {
			continue
		}
		state, err := rs.statReplica(ctx, s, id)
		end := logEnd{state.GetLastVersion(), state.GetSeq()}
		switch {
		case upToDate(s, r):
			complete = append(complete, s)
			if err == nil && !state.GetUnusable() {
				ends = append(ends, end)
			}
		case len(ends) == 0:
			return nil, dfserr.Errorf(dfserr.ErrDiskFailed, "chunk %s: no replica can be compared with the copy", id)
		case err != nil && !isGone(err):
			return nil, err
		case err == nil && !state.GetUnusable() && slices.Contains(ends, end):
			complete = append(complete, s)
		}
	}
	return complete, nil
}
