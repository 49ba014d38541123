package repairer

import (
	"context"
	"slices"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/master/chunks"
	"dfs/master/internal/replica/cluster"
)

// Wanted returns how many replicas a chunk should have while the servers are in the given states:
// the highest factor of its file and its snapshots. Nobody can lower a snapshot's factor, so that
// counts only as far as servers are available (docs/design/snapshots.md#replication). A stripe
// should have all its fragments.
func Wanted(r *chunks.Record, states map[dfs.ServerID]cluster.Server) int {
	if r.Fragments != nil {
		return len(r.Replicas)
	}
	live, pinned := 1, int(r.SnapshotReplication())
	if r.Inode != 0 {
		live = max(1, int(r.Replication))
	}
	// Failures do not lower the cap below the default factor. Repair would drop the dead members,
	// whose replicas would then be stale if the last one failed too.
	least := max(live, min(pinned, dfs.DefaultReplication, len(states)))
	if pinned <= least {
		return least
	}
	available := 0
	for id, s := range states {
		accepts := s.State == cluster.Live && !s.Full(dfs.MinChunkSize)
		if !s.Draining && (accepts || s.State != cluster.Dead && slices.Contains(r.Replicas, id)) {
			if available++; available == pinned {
				break
			}
		}
	}
	return max(least, available)
}

// ChunksLowered handles chunks that may need fewer replicas because of the command at an index,
// which no view shows yet. It does not block.
func (r *Repairer) ChunksLowered(index dfs.Index, ids []dfs.ChunkID) {
	if len(ids) == 0 {
		return
	}
	ids = slices.Clone(ids)
	r.Go(func(ctx context.Context) {
		for !r.Records.HasApplied(index) {
			if async.Sleep(ctx, scanMinPause) != nil {
				return // the next leader scans all chunks
			}
		}
		for _, id := range ids {
			r.Changed(id)
		}
	})
}
