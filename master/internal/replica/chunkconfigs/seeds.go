package chunkconfigs

import (
	"context"

	"dfs/internal/dfs"
	"dfs/master/internal/replica/records"
)

// UnwrittenSeed returns the seed of a chunk that no member has been able to store, as on full
// disks, or else nil. That is all of its data, in snapshots too, even if the file's tail is open:
// an acknowledged write would have left logs, and an activation would create them from the same
// bytes.
func (co *Coordinator) UnwrittenSeed(ctx context.Context, id dfs.ChunkID) []byte {
	r, err := co.Records.Chunk(id)
	if err != nil || r.Born || len(r.Seed) == 0 || r.TruncateVersion != 0 || r.RequiredSeq != 0 || co.Fleet.AwaitsDisk(&r) {
		return nil
	}
	for _, s := range r.Replicas {
		if !co.Fleet.Alive(s) {
			return nil
		}
		if _, err := co.Calls.Stat(ctx, s, id); !records.IsGone(err) {
			return nil
		}
	}
	if now, err := co.Records.Chunk(id); err != nil || now.Born || now.Version != r.Version {
		return nil
	}
	return r.Seed
}
