package replicas

import (
	"context"
	"errors"
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/chunks"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file gets a chunk's length from its primary.

const (
	// lengthTimeout bounds how long Length tries before it tells the client to retry.
	lengthTimeout  = 15 * time.Second
	lengthRetryMin = 10 * time.Millisecond
	lengthRetryMax = 500 * time.Millisecond
)

// Length asks a chunk's primary for the committed length in bytes, and treats a primary that does
// not answer as the subject of a complaint. With hold, the primary accepts no further append until
// it has asked the leader where the file ends. A chunk whose replicas are all missing has length 0.
// Length returns ErrNotExist if the chunk was deleted.
func (rs *Replicas) Length(ctx context.Context, id dfs.ChunkID, hold bool) (int64, error) {
	ctx, cancel := context.WithTimeout(ctx, lengthTimeout)
	defer cancel()
	wait := lengthRetryMin
	for {
		r, err := rs.chunkRecord(id)
		if err != nil {
			return 0, err
		}
		length, err := rs.exactLength(ctx, r.Replicas[0], id, r.Version, hold)
		if err == nil {
			return length, nil
		}
		if rs.LostByAll(ctx, id, &r, err) {
			return 0, nil
		}
		if ctx.Err() == nil {
			rs.recoverFrom(ctx, id, r, err)
		}
		timer := time.NewTimer(wait)
		select {
		case <-timer.C:
		case <-ctx.Done():
			timer.Stop()
			return 0, dfserr.Errorf(dfserr.ErrBusy, "chunk %s: cannot get its length from server %s at the moment (%v)",
				id, r.Replicas[0], err)
		}
		wait = min(2*wait, lengthRetryMax)
	}
}

// exactLength asks a server for the committed length of a chunk. It fails when the server is not
// the primary of that version or a newer one.
func (rs *Replicas) exactLength(ctx context.Context, server dfs.ServerID, chunk dfs.ChunkID, version dfs.Version, hold bool) (int64, error) {
	c, err := rs.chunkClient(server)
	if err != nil {
		return 0, err
	}
	// Allow time for the primary to acquire its lease, which may have to wait for a serving lease
	// to expire.
	ctx, cancel := context.WithTimeout(ctx, statTimeout+rs.cfg.ServingLease+rs.cfg.ServingLease/4)
	defer cancel()
	reply, err := c.Stat(ctx, &dfsv1.ChunkStatRequest{Chunk: uint64(chunk), Version: uint64(version), Exact: true, HoldAppends: hold})
	if err != nil {
		return 0, err
	}
	length := reply.GetReplica().GetLength()
	if length < 0 || length > dfs.MaxChunkSize {
		return 0, dfserr.Errorf(dfserr.ErrCorrupt, "chunk %s: server %s says it is %d bytes long", chunk, server, length)
	}
	return length, nil
}

// LostByAll reports whether an error from a chunk's primary means that all replicas are missing, as
// after a power failure before the first sync. The chunk's length is then unknown, and the recorded
// file length stands.
func (rs *Replicas) LostByAll(ctx context.Context, id dfs.ChunkID, r *chunks.Record, err error) bool {
	return errors.Is(err, dfserr.ErrNoReplica) && !slices.ContainsFunc(r.Replicas, func(s dfs.ServerID) bool {
		_, err := rs.statReplica(ctx, s, id)
		return !errors.Is(err, dfserr.ErrNotExist)
	})
}
