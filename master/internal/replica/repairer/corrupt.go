package repairer

import (
	"context"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/chunks"
	"dfs/master/internal/replica/fleet"
	"dfs/master/internal/replica/records"
	"dfs/master/internal/replica/repairplan"
	"dfs/master/internal/state/flaw"
)

// This file handles chunks with corrupt replicas. A corrupt replica still serves its intact blocks,
// and may hold the only intact copy of some. It is therefore replaced only by a copy of a whole
// replica. If there is none, it is repaired in place, and salvage.go keeps up the number of copies.

// verifyBeforeTrim returns nil if the chunk can do without the replicas that a command drops. A
// corrupt replica may have intact blocks that are bad in the remaining replicas, which may not have
// been read for a long time. So before a corrupt replica is dropped, one of the remaining ones is
// verified. If all are corrupt, it must have every block that is intact in any.
func (r *Repairer) verifyBeforeTrim(ctx context.Context, c repairplan.Command) error {
	rec, err := r.Records.Chunk(c.Chunk)
	if err != nil {
		return err
	}
	takesCorrupt := func() bool {
		return slices.ContainsFunc(rec.Replicas, func(s dfs.ServerID) bool { return !slices.Contains(c.Replicas, s) && r.Defects.isCorrupt(c.Chunk, s) })
	}
	if !takesCorrupt() {
		return nil
	}
	err = dfserr.Errorf(dfserr.ErrNoReplica, "chunk %s", c.Chunk)
	for _, s := range c.Replicas {
		if !records.UpToDate(s, &rec) || !r.Fleet.Alive(s) || r.Defects.Of(c.Chunk, s)&DefectReadOnly != 0 {
			continue
		}
		state, verifyErr := r.Calls.Verify(ctx, s, c.Chunk, c.Salvage)
		switch {
		case verifyErr != nil:
			err = verifyErr
		case state.GetHasAllIntact():
			return nil
		case flaw.Valid(state) && (r.Defects.isCorrupt(c.Chunk, s) || !takesCorrupt()):
			return dfserr.Errorf(dfserr.ErrBusy, "chunk %s is being repaired", c.Chunk)
		case flaw.Valid(state):
			return nil
		case flaw.Any(state, flaw.Corrupt):
			r.Defects.Update(c.Chunk, s, DefectCorrupt, 0)
		}
	}
	return err
}

// inPlaceParallelism is the number of chunks that are repaired in place at a time.
const inPlaceParallelism = 2

// repairCorruptChunks repairs the corrupt replicas of every chunk that has no good replica, each
// from the intact blocks of the others.
func (r *Repairer) repairCorruptChunks(ctx context.Context) (failed int64) {
	in, _ := r.problemScope()
	_, failed = r.Records.Maintain(ctx, in, inPlaceParallelism, func(id dfs.ChunkID, rec *chunks.Record, states fleet.States) bool {
		r.mu.Lock()
		defer r.mu.Unlock()
		some := false
		for _, s := range rec.Replicas {
			switch r.Defects.healthLocked(id, s, states) {
			case repairplan.Good, repairplan.Draining:
				return false
			case repairplan.Corrupt:
				some = true
			}
		}
		return some && rec.Replicated() // a rebuild repairs a fragment
	}, r.repairInPlace)
	return failed
}

// repairInPlace repairs the corrupt replicas of one chunk.
func (r *Repairer) repairInPlace(ctx context.Context, id dfs.ChunkID) error {
	rec, err := r.Records.Chunk(id)
	if err != nil {
		return err
	}
	var whole []dfs.ServerID
	for _, s := range rec.Replicas {
		if r.Defects.Of(id, s)&DefectCorrupt == 0 || !r.Fleet.Alive(s) {
			continue
		}
		state, verifyErr := r.Calls.Verify(ctx, s, id, true)
		switch {
		case verifyErr != nil:
			err = verifyErr
		case flaw.Any(state, flaw.NotValid):
			err = dfserr.Errorf(dfserr.ErrCorrupt, "chunk %s on server %s", id, s)
		default:
			whole = append(whole, s)
		}
	}
	r.mu.Lock()
	for _, s := range whole { // clear all together, or the planner would replace the later ones
		r.Defects.updateLocked(id, s, 0, DefectCorrupt)
	}
	r.mu.Unlock()
	r.Changed(id)
	return err
}

// VerifyReplica makes a server verify its whole replica after a report that it is corrupt. The
// report has no other effect, because the reporter may have faulty memory or be malicious.
// Corruption that the server confirms is handled as if its scrubber had found it.
func (r *Repairer) VerifyReplica(chunk dfs.ChunkID, server dfs.ServerID, reason string) {
	rec, err := r.Records.Chunk(chunk)
	if rec.Coded != nil { // clients know a fragment only by its chunk
		chunk = rec.Coded.ID
	}
	if err != nil || !slices.Contains(rec.Members(), server) || r.Defects.isCorrupt(chunk, server) || !r.verifyThrottle.Allow(chunk, server) {
		return
	}
	r.Go(func(ctx context.Context) {
		state, err := r.Calls.Verify(ctx, server, chunk, false)
		if err != nil {
			r.Log.Warn("cannot verify replica that was reported as corrupt",
				"chunk", chunk.String(), "server", server.String(), "reason", reason, "error", err)
			return
		}
		r.Log.Warn("verified replica that was reported as corrupt",
			"chunk", chunk.String(), "server", server.String(), "reason", reason, "outcome", state.GetState())
		if flaw.Any(state, flaw.Corrupt) {
			r.RecordCorrupt(chunk, server)
		}
	})
}
