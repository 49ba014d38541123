package configs

import (
	"context"
	"errors"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/internal/records"
	dfsv1 "dfs/proto/dfs/v1"
)

// Sync puts a chunk's acknowledged writes on stable storage on every replica. It returns
// ErrUnsyncedLost if the logs lack recorded writes, or end before the mutation acked.
func (co *Coordinator) Sync(ctx context.Context, id dfs.ChunkID, acked dfs.Seq) error {
	synced := false
	err := co.askPrimary(ctx, id, co.Records.Owned, "sync it at", func(ctx context.Context, c dfsv1.ChunkClient, id dfs.ChunkID, version dfs.Version) error {
		_, err := c.Sync(ctx, &dfsv1.SyncRequest{Chunk: uint64(id), Version: uint64(version), AckedSeq: uint64(acked)})
		if synced = err == nil; errors.Is(err, dfserr.ErrUnsyncedLost) {
			return nil // a retry would not help
		}
		return err
	})
	switch {
	case errors.Is(err, errCoded), records.IsGone(err):
		return nil
	case err == nil && !synced:
		return dfserr.Errorf(dfserr.ErrUnsyncedLost, "sync chunk %s", id)
	}
	return err
}
