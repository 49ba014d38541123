package replicas

import (
	"context"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/chunks"
	"dfs/master/repair"
)

// Chunks with replicas that are known to be corrupt. Such a replica serves what is good in it, and
// may be the only one that has that; so it is replaced by a copy of one that is whole, and when
// there is none, it is mended.

// verifyBeforeTrim returns nil when the chunk can do without the replicas that a command takes out. Corrupt
// ones may have bytes that are bad in those that stay, which nobody may have read for long: so one
// of these is verified first.
func (r *repairs) verifyBeforeTrim(ctx context.Context, c repair.Command) error {
	rec, err := r.rs.chunkRecord(c.Chunk)
	if err != nil {
		return err
	}
	takesCorrupt := func() bool {
		return slices.ContainsFunc(rec.Replicas, func(s dfs.ServerID) bool { return !slices.Contains(c.Replicas, s) && r.isCorrupt(c.Chunk, s) })
	}
	if !takesCorrupt() {
		return nil
	}
	err = dfserr.Errorf(dfserr.ErrNoReplica, "chunk %s", c.Chunk)
	for _, s := range c.Replicas {
		if !upToDate(s, &rec) || !r.rs.fleet.alive(s) || r.defectsOf(c.Chunk, s)&defectReadOnly != 0 {
			continue
		}
		state, verifyErr := r.rs.statVerified(ctx, s, c.Chunk, false)
		switch {
		case verifyErr != nil:
			err = verifyErr
		case state.GetState() == "valid" && (r.isCorrupt(c.Chunk, s) || !takesCorrupt()):
			return dfserr.Errorf(dfserr.ErrBusy, "chunk %s is being mended", c.Chunk)
		case state.GetState() == "valid":
			return nil
		case state.GetState() == "corrupt":
			r.updateDefects(c.Chunk, s, defectCorrupt, 0)
		}
	}
	return err
}

// inPlaceParallelism is how many chunks are mended at a time.
const inPlaceParallelism = 2

// repairCorruptChunks has the corrupt replicas of chunks without a good one made whole, each with what the
// others have good.
func (r *repairs) repairCorruptChunks(ctx context.Context) (failed int64) {
	_, failed = r.rs.maintain(ctx, inPlaceParallelism, func(id dfs.ChunkID, rec *chunks.Record, states serverStates) bool {
		r.mu.Lock()
		defer r.mu.Unlock()
		some := false
		for _, s := range rec.Replicas {
			switch r.healthLocked(id, s, states) {
			case repair.Good, repair.Draining:
				return false
			case repair.Corrupt:
				some = true
			}
		}
		return some
	}, r.repairInPlace)
	return failed
}

// repairInPlace has the corrupt replicas of one chunk made whole.
func (r *repairs) repairInPlace(ctx context.Context, id dfs.ChunkID) error {
	rec, err := r.rs.chunkRecord(id)
	if err != nil {
		return err
	}
	var whole []dfs.ServerID
	for _, s := range rec.Replicas {
		if r.defectsOf(id, s)&defectCorrupt == 0 || !r.rs.fleet.alive(s) {
			continue
		}
		state, verifyErr := r.rs.statVerified(ctx, s, id, true)
		switch {
		case verifyErr != nil:
			err = verifyErr
		case state.GetState() != "valid":
			err = dfserr.Errorf(dfserr.ErrCorrupt, "chunk %s on server %s", id, s)
		default:
			whole = append(whole, s)
		}
	}
	r.mu.Lock()
	for _, s := range whole { // all at once, or the planner would have the last ones replaced
		r.updateDefectsLocked(id, s, 0, defectCorrupt)
	}
	r.mu.Unlock()
	r.changed(id)
	return err
}
