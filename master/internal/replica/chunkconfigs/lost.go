package chunkconfigs

import (
	"context"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// CheckTruncation returns ErrUnsyncedLost if a chunk is lost, and a truncation to length bytes
// would not make it usable. For that the primary needs a log, some log needs those bytes, and no
// snapshot may need the rest. It returns nil while a server or a disk is away.
func (co *Coordinator) CheckTruncation(ctx context.Context, id dfs.ChunkID, length int64) error {
	v, err := co.Meta.View()
	if err != nil {
		return err
	}
	r, _, err := v.Chunk(id)
	held := false
	if err == nil && r.Born {
		held, err = v.Held(&r)
	}
	if v.Close(); err != nil || !r.Born || !r.Replicated() {
		return err
	}
	away := func(s dfs.ServerID) bool { return !co.Fleet.Alive(s) }
	witness := func(s dfs.ServerID) bool { return co.Fleet.RegisteredBefore(s, r.Birth) }
	if slices.ContainsFunc(r.Replicas, away) || co.Fleet.AwaitsDisk(&r) || slices.ContainsFunc(r.Replicas, witness) && len(co.defects.Suspects(id, &r)) == 0 {
		return nil
	}
	r.TruncateVersion = 0
	if !co.Calls.LostByAll(ctx, id, &r, dfserr.ErrNoReplica) {
		return nil
	}
	if _, err := co.Calls.Stat(ctx, r.Replicas[0], id); err == nil && !held {
		r.TruncateVersion, r.TruncateLength = r.Version, length
		if !co.Calls.LostByAll(ctx, id, &r, dfserr.ErrNoReplica) {
			return nil
		}
	}
	return dfserr.Errorf(dfserr.ErrUnsyncedLost, "chunk %s: %s", id, dfserr.LostChunkAdvice)
}
