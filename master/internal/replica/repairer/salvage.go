package repairer

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/chunks"
	"dfs/master/internal/replica/records"
	"dfs/master/internal/replica/repairplan"
	"dfs/master/internal/state/flaw"
)

// This file keeps the rest of a chunk safe when some of its blocks have no intact copy.

// hasUsableLog reports whether a server has a log that is not damaged as a whole. With writable,
// that log must also be able to join a configuration.
func (r *Repairer) hasUsableLog(ctx context.Context, id dfs.ChunkID, server dfs.ServerID, writable bool) (bool, error) {
	state, err := r.Calls.Stat(ctx, server, id)
	if records.IsGone(err) || errors.Is(err, dfserr.ErrCorrupt) || errors.Is(err, dfserr.ErrDiskFailed) {
		return false, nil
	}
	return err == nil && !flaw.Any(state, flaw.Unusable) && !(writable && flaw.Any(state, flaw.ReadOnly|flaw.Discarded)), err
}

// rejoinsForSalvage reports whether the target of a copy from a corrupt replica has a former
// replica. That one joins instead, because the copy could overwrite the last intact copy of a
// block.
func (r *Repairer) rejoinsForSalvage(ctx context.Context, c repairplan.Command) (bool, error) {
	if !c.Salvage {
		return false, nil
	}
	if ok, err := r.hasUsableLog(ctx, c.Chunk, c.Source, false); !ok {
		return false, errors.Join(err, dfserr.Errorf(dfserr.ErrNoReplica, "chunk %s on server %s", c.Chunk, c.Source))
	}
	rejoins, err := r.hasUsableLog(ctx, c.Chunk, c.Target, true)
	if rec, _ := r.Records.Chunk(c.Chunk); err == nil && !rejoins && r.Fleet.MayHideLogs(c.Target, rec.Birth) {
		err = dfserr.Errorf(dfserr.ErrUnavailable, "server %s may have a former replica of chunk %s on an absent disk", c.Target, c.Chunk)
	}
	return rejoins, err
}

// salvageStripe decodes a stripe whose rebuild has met a lost block. The next rebuild follows if
// that fails.
func (r *Repairer) salvageStripe(ctx context.Context, id dfs.ChunkID) {
	rec, err := r.Records.Chunk(id)
	if good, _ := r.Defects.Count(id, &rec, r.Fleet.States()); err != nil || good >= rec.Needed() {
		return // the target may be at fault
	}
	if err := r.coder.Salvage(ctx, rec.Fragments.Chunk, false); err != nil && ctx.Err() == nil {
		r.Log.Warn("cannot decode a chunk that has lost blocks; see 'dfs admin fsck /'", "chunk", rec.Fragments.Chunk.String(), "error", err)
	}
}

// MayReturn reports whether a server lacks its fragment, but may have it on an absent disk.
func (r *Repairer) MayReturn(stripe dfs.ChunkID, server dfs.ServerID) bool {
	return r.Defects.Of(stripe, server)&(DefectMissing|DefectStale) != 0 && !r.Fleet.DisksPresent(server)
}

// readableWithout reports whether a stripe has enough fragments on live servers other than one. A
// fragment with corrupt blocks counts, as a replica does.
func (r *Repairer) readableWithout(ctx context.Context, id dfs.ChunkID, rec *chunks.Record, server dfs.ServerID) bool {
	others := *rec
	others.Replicas = slices.DeleteFunc(slices.Clone(rec.Replicas), func(s dfs.ServerID) bool { return s == server })
	good, _ := r.Defects.Count(id, &others, r.Fleet.States())
	for _, s := range others.Replicas {
		if good < rec.Needed() && r.Fleet.Alive(s) && r.Defects.Of(id, s) == DefectCorrupt {
			usable, _ := r.hasUsableLog(ctx, id, s, false) // without an answer it does not count
			good += btoi(usable)
		}
	}
	return good >= rec.Needed()
}

// noteRejoins records the strays that a command adds to a configuration. One that needs a whole
// copy cannot catch up with corrupt replicas. It would join and leave without a pause, and the
// chunk would never be salvaged.
func (r *Repairer) noteRejoins(c repairplan.Command, rec *chunks.Record) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, s := range c.Replicas {
		if !slices.Contains(rec.Replicas, s) {
			maps.DeleteFunc(r.strays.rejoined, func(k strayKey, _ time.Time) bool { return !r.justRejoinedLocked(k) })
			r.strays.rejoined[strayKey{c.Chunk, s}] = time.Now()
		}
	}
}

func (r *Repairer) justRejoinedLocked(k strayKey) bool {
	return time.Since(r.strays.rejoined[k]) < jobRetryDelay
}
