package chunkconfigs

import (
	"context"
	"errors"
	"fmt"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/chunks"
	"dfs/master/internal/replica/chunkcalls"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file has the calls to a chunk's primary, such as the one for its length.

const (
	// lengthTimeout bounds how long Length tries before it tells the client to retry.
	lengthTimeout  = 15 * time.Second
	lengthRetryMin = 10 * time.Millisecond
	lengthRetryMax = 500 * time.Millisecond
)

// The errors about a chunk whose logs are all missing or short. Only the logs knew its length, so
// the recorded one proves nothing.
var (
	// ErrLost says that every member confirms the loss.
	ErrLost = dfserr.Errorf(dfserr.ErrNoReplica, "%s", dfserr.LostChunkAdvice)
	// errDiskAbsent says that a log may return with its disk.
	errDiskAbsent = dfserr.Errorf(dfserr.ErrLengthUnknown, "%s", absentDiskAdvice)
)

// Length asks a chunk's primary for the committed length in bytes, and treats a primary that does
// not answer as the subject of a complaint. With hold, the primary accepts no further append until
// it has asked the leader where the file ends. Length returns ErrLost, or
// ErrNotExist if the chunk was deleted.
func (co *Coordinator) Length(ctx context.Context, id dfs.ChunkID, hold bool) (int64, error) {
	return co.exactLength(ctx, id, hold, 0)
}

// LengthAsOf is Length for the state of a chunk in a snapshot. That state was synced, so it returns
// ErrStateLost if all replicas are missing.
func (co *Coordinator) LengthAsOf(ctx context.Context, id dfs.ChunkID, snapshot dfs.Index) (int64, error) {
	length, err := co.exactLength(ctx, id, false, snapshot)
	if errors.Is(err, ErrLost) {
		err = dfserr.Errorf(dfserr.ErrStateLost, "no chunkserver has a replica of chunk %s", id)
	}
	return length, err
}

// exactLength implements Length and LengthAsOf.
func (co *Coordinator) exactLength(ctx context.Context, id dfs.ChunkID, hold bool, asOf dfs.Index) (length int64, err error) {
	read := co.Records.Owned
	if asOf != 0 {
		read = co.Records.Chunk
	}
	var coded *chunks.Coding
	record := func(id dfs.ChunkID) (chunks.Record, error) {
		r, err := read(id)
		coded = r.Coded
		return r, err
	}
	err = co.askPrimary(ctx, id, record, "get its length from", func(ctx context.Context, c dfsv1.ChunkClient, id dfs.ChunkID, version dfs.Version) error {
		reply, err := c.Stat(ctx, &dfsv1.ChunkStatRequest{
			Chunk: uint64(id), Version: uint64(version), Exact: true, HoldAppends: hold, AsOf: uint64(asOf),
		})
		if err != nil && !hold {
			if seed := co.UnwrittenSeed(ctx, id); seed != nil {
				length = int64(len(seed))
				return nil
			}
		}
		n := reply.GetReplica().GetLength()
		if n < 0 || n > dfs.MaxChunkSize {
			return dfserr.Errorf(dfserr.ErrCorrupt, "chunk %s: its primary says it is %d bytes long", id, n)
		}
		length = n
		return err
	})
	switch {
	case !errors.Is(err, errCoded):
		return length, err
	case asOf != 0 && !coded.HasState(asOf):
		return 0, dfserr.Errorf(dfserr.ErrStateLost, "chunk %s in snapshot %d", id, asOf)
	}
	return coded.Length, nil
}

// primaryCall is a call that fails unless the server is the primary of that version or a newer one.
type primaryCall func(ctx context.Context, c dfsv1.ChunkClient, id dfs.ChunkID, version dfs.Version) error

// askPrimary repeats a call to a chunk's primary until it succeeds, and treats a primary that does
// not answer as the subject of a complaint. It returns ErrLost, errDiskAbsent, errCoded if the
// chunk has no replicas, and any error from record, with which it reads the chunk's record. what
// describes the call in an error.
func (co *Coordinator) askPrimary(
	ctx context.Context, id dfs.ChunkID, record func(dfs.ChunkID) (chunks.Record, error), what string, call primaryCall,
) error {
	ctx, cancel := context.WithTimeout(ctx, timeToAnswer(ctx))
	defer cancel()
	wait := lengthRetryMin
	for {
		r, err := record(id)
		if err != nil {
			return err
		}
		if r.Coded != nil {
			return errCoded
		}
		if err = co.callPrimary(ctx, id, &r, call); err == nil {
			return nil
		}
		if co.Calls.LostByAll(ctx, id, &r, err) {
			if co.Fleet.AwaitsDisk(&r) {
				return fmt.Errorf("chunk %s: %w", id, errDiskAbsent)
			}
			return fmt.Errorf("chunk %s: %w", id, ErrLost)
		}
		if errors.Is(err, dfserr.ErrStateLost) {
			return err
		}
		if ctx.Err() == nil {
			co.recoverFrom(ctx, id, r, err)
		}
		if async.Sleep(ctx, wait) != nil {
			return dfserr.Errorf(dfserr.BusyAfter(err), "chunk %s: cannot %s server %s at the moment (%v)", id, what, r.Replicas[0], err)
		}
		wait = min(2*wait, lengthRetryMax)
	}
}

// timeToAnswer returns how long a call may wait for chunkservers. The answer must arrive before the
// caller's deadline, or the caller would conclude that the master is away.
func timeToAnswer(ctx context.Context) time.Duration {
	if deadline, ok := ctx.Deadline(); ok {
		return min(lengthTimeout, time.Until(deadline)*9/10)
	}
	return lengthTimeout
}

func (co *Coordinator) callPrimary(ctx context.Context, id dfs.ChunkID, r *chunks.Record, call primaryCall) error {
	c, err := co.Calls.Client(r.Replicas[0])
	if err != nil {
		return err
	}
	// Allow time for the primary to acquire its lease, which may have to wait for a serving lease
	// to expire.
	ctx, cancel := context.WithTimeout(ctx, chunkcalls.StatTimeout+co.ServingLease+co.ServingLease/4)
	defer cancel()
	return call(ctx, c, id, r.Version)
}
