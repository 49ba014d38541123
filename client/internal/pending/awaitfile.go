package pending

import (
	"context"
	"errors"

	"dfs/client/internal/masters"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// AwaitFile is Await for the file to which ref leads. It looks a name up only if it must, because
// the writes of all files usually end sooner than a call to the leader. If they do not, some may be
// waiting for a chunkserver, and must not hold up the caller.
func (l *Log) AwaitFile(ctx context.Context, p masters.Barrier, who *dfsv1.Caller, ref *dfsv1.Ref) error {
	if len(ref.GetPath()) == 0 {
		return l.Await(ctx, p, inodeOf(ref))
	}
	if l.writes.count.Load() == 0 && l.queue.uncommitted.Load() == 0 {
		return nil
	}
	if !l.stalled() && l.AwaitBriefly(ctx, p) {
		return nil
	}
	conn := l.cfg.Masters
	reply, err := masters.Ask(ctx, conn, masters.Committed, dfsv1.MasterClient.GetAttr, &dfsv1.GetAttrRequest{
		Caller: who, Ref: ref, MinIndex: conn.Seen(), Session: conn.SessionID(), AnyLength: true, BoundOk: true, IgnoresTime: true,
	})
	switch {
	case err == nil:
		return l.Await(ctx, p, dfs.InodeID(reply.GetAttr().GetInode()))
	case errors.Is(err, dfserr.ErrNotExist):
		return nil
	case masters.Refused(err): // The caller's own request gets the right error.
		return l.Await(ctx, p)
	}
	return err
}

// AwaitBriefly is Await for a caller that has a way around stuck files. It reports whether their
// changes have passed the barrier in time.
func (l *Log) AwaitBriefly(ctx context.Context, p masters.Barrier, inodes ...dfs.InodeID) bool {
	ctx, cancel := context.WithTimeout(ctx, stallCheck)
	defer cancel()
	return l.Await(ctx, p, inodes...) == nil
}

// stalled reports whether a chunkserver holds up reads or writes.
func (l *Log) stalled() bool { return l.cfg.Chunks != nil && l.cfg.Chunks.AwaitsChunkserver() }
