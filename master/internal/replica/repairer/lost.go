package repairer

import (
	"context"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// Lost reports whether every member of a replicated chunk confirms that its log is missing or
// short. A server or a disk that is away may still return with the data.
func (ds *Defects) Lost(ctx context.Context, id dfs.ChunkID) bool {
	r, err := ds.Records.Chunk(id)
	mayHaveIt := func(s dfs.ServerID) bool { return !ds.Fleet.Alive(s) || ds.StateOf(id, s, &r) < DefectStale }
	return err == nil && r.Born && !ds.Fleet.AwaitsDisk(&r) && !slices.ContainsFunc(r.Replicas, mayHaveIt) && ds.Calls.LostByAll(ctx, id, &r, dfserr.ErrNoReplica)
}
