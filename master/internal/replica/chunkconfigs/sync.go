package chunkconfigs

import (
	"context"
	"errors"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/internal/replica/records"
	dfsv1 "dfs/proto/dfs/v1"
)

// Sync puts a chunk's acknowledged writes on stable storage. It does not wait for the slowest of
// three or more replicas if the chunk's record requires all of those writes. It returns
// ErrUnsyncedLost if the logs lack recorded writes, or the last one of a writer that is about to
// record count, which may be nil.
func (co *Coordinator) Sync(ctx context.Context, id dfs.ChunkID, count *dfsv1.HoleCount) error {
	synced := false
	err := co.askPrimary(ctx, id, co.Records.Owned, "sync it at", func(ctx context.Context, c dfsv1.ChunkClient, id dfs.ChunkID, version dfs.Version) error {
		r, _ := co.Records.Chunk(id) // after an error it requires nothing, and the call waits for all replicas
		req := &dfsv1.SyncRequest{Chunk: uint64(id), Version: uint64(version), AckedSeq: count.GetSeq(), RequiredSeq: uint64(r.RequiredSeq)}
		if count.GetVersion() == uint64(version) { // the count of an earlier version requires nothing
			req.RequiredSeq = max(req.GetRequiredSeq(), count.GetSeq())
		}
		_, err := c.Sync(ctx, req)
		if err != nil && count.GetSeq() == 0 && co.UnwrittenSeed(ctx, id) != nil {
			err = nil // the Raft log has all its bytes
		}
		if synced = err == nil; errors.Is(err, dfserr.ErrUnsyncedLost) {
			return nil // a retry would not help
		}
		return err
	})
	switch {
	case errors.Is(err, errCoded), records.IsGone(err):
		return nil
	case errors.Is(err, ErrLost), err == nil && !synced:
		return dfserr.Errorf(dfserr.ErrUnsyncedLost, "sync chunk %s", id)
	}
	return err
}
