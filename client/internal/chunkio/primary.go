package chunkio

import (
	"context"
	"errors"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file has the unary calls to a chunk's primary.

// Sync returns when everything acknowledged on the chunk before the call is on stable storage on
// every replica. It fails as Read does. If l is coded, only what preceded its lookup is covered.
func (x *IO) Sync(ctx context.Context, l Location) error {
	if l.Coded() {
		return nil
	}
	_, err := x.sync(ctx, l, new(dfsv1.SyncRequest))
	return err
}

// SyncAcked is Sync that returns ErrUnsyncedLost if the replicas have lost a mutation. A coded
// chunk is decoded for that.
func (x *IO) SyncAcked(ctx context.Context, l Location, a Ack) error {
	_, err := x.sync(ctx, l, &dfsv1.SyncRequest{AckedWriter: a.Writer, AckedRequest: a.Request, AckedSeq: uint64(a.Seq)})
	return err
}

// sync implements the syncs of IO and Writer. req may name the last acknowledged mutation.
func (x *IO) sync(ctx context.Context, l Location, req *dfsv1.SyncRequest) (last bool, err error) {
	_, err = x.askPrimary(ctx, l, req.GetAckedSeq() != 0, func(ctx context.Context, c dfsv1.ChunkClient, l *Location) (int64, dfs.ServerID, error) {
		req.Chunk, req.Version, req.Permit = uint64(l.Chunk), uint64(l.Version), []byte(l.Replicas[0].Permit)
		reply, err := c.Sync(ctx, req)
		last = reply.GetTail()
		x.cfg.PowerFailedAt(reply.GetPowerFailedAt())
		return reply.GetChunkLength(), dfs.ServerID(reply.GetFailedServer()), err
	})
	return last && err == nil, err
}

// Length returns the chunk's committed length, from its primary. It fails as Read does.
func (x *IO) Length(ctx context.Context, l Location) (int64, error) {
	return x.askPrimary(ctx, l, false, func(ctx context.Context, c dfsv1.ChunkClient, l *Location) (int64, dfs.ServerID, error) {
		reply, err := c.Stat(ctx, &dfsv1.ChunkStatRequest{
			Chunk: uint64(l.Chunk), Version: uint64(l.Version), Exact: true, Permit: []byte(l.Replicas[0].Permit), AsOf: uint64(l.AsOf),
		})
		return reply.GetReplica().GetLength(), 0, err
	})
}

// askPrimary makes a unary call to the primary until it succeeds, through changes of configuration.
// A caller who may not write cannot have a chunk decoded, so a coded one will get no primary.
// askPrimary then returns the stripe's length, or the refusal if only a replica has the answer.
// Likewise, it returns the length of a seed that no primary can store.
func (x *IO) askPrimary(
	ctx context.Context, l Location, needsReplica bool, call func(context.Context, dfsv1.ChunkClient, *Location) (int64, dfs.ServerID, error),
) (int64, error) {
	ctx, cancel := context.WithTimeout(ctx, x.cfg.OpTimeout)
	defer cancel()
	p := newBackoff()
	for {
		l.OnlySyncs = true
		n, failed, err := x.callPrimary(ctx, &l, call)
		if err == nil && failed == 0 {
			return n, nil
		}
		if ctx.Err() != nil {
			return 0, dfserr.Errorf(ctx.Err(), "chunk %s: %v", l.Chunk, err)
		}
		next, lerr := x.renew(ctx, l, failed, err)
		if denial := lerr; isWriteDenied(denial) {
			next, lerr = x.src.Locate(ctx, l, false) // a read-only caller may sync too
			if next.Coded() && needsReplica {
				return 0, dfserr.Errorf(denial, "chunk %s has been coded, and only a writer can confirm that it has the last writes", l.Chunk)
			} else if next.Coded() {
				return next.Stripe.Length, nil
			}
		}
		if lerr != nil {
			return 0, lerr
		}
		if next.Seed != nil && !needsReplica {
			return int64(len(next.Seed)), nil
		}
		if next.Lost {
			return 0, next.lostError()
		}
		if next.Version == l.Version {
			if p.Wait(ctx) != nil {
				return 0, dfserr.Errorf(dfserr.ErrUnavailable, "chunk %s: %v", l.Chunk, err)
			}
		}
		l = next
	}
}

func (x *IO) callPrimary(
	ctx context.Context, l *Location, call func(context.Context, dfsv1.ChunkClient, *Location) (int64, dfs.ServerID, error),
) (int64, dfs.ServerID, error) {
	r, ok := l.primary()
	if !ok {
		return 0, 0, dfserr.Errorf(dfserr.ErrNoReplica, "chunk %s has no primary", l.Chunk)
	}
	cc, err := x.pool.GetCalls(r.Addr, r.Server)
	if err != nil {
		return 0, 0, err
	}
	x.recordAddr(r)
	actx, cancel := context.WithTimeout(ctx, slowFactor*x.cfg.AckTimeout)
	defer cancel()
	asked := waitingCall{*l, cancel}
	timer := time.AfterFunc(dfs.AskAfter, func() { x.start(func() { x.followPrimary(actx, r.Server, &asked) }) })
	defer timer.Stop()
	return call(actx, dfsv1.NewChunkClient(cc), l)
}

// renew returns the configuration to retry with after err. failed is the server to blame, or 0 if
// none was named. An error from renew ends the operation.
func (x *IO) renew(ctx context.Context, l Location, failed dfs.ServerID, err error) (Location, error) {
	r, ok := l.primary()
	switch {
	case errors.Is(err, dfserr.ErrCorrupt) && failed == 0:
		return l, nil // corrupted in transit; resend
	case failed != 0:
	case isLost(err) && ok:
		failed = r.Server
	case errors.Is(err, dfserr.ErrDiskFailed) && ok:
		failed = r.Server
	case errors.Is(err, dfserr.ErrNoAccess): // the call to the leader picks up a new certificate, if there is one
	case errors.Is(err, dfserr.ErrNotExist), dfserr.ClassOf(err) != dfserr.GiveUp:
	default:
		return l, err
	}
	if failed == 0 {
		return x.src.Locate(ctx, l, true)
	}
	reason := "not acknowledged"
	if err != nil {
		reason = err.Error()
	}
	if err := x.src.Report(ctx, l, Failure{Server: failed, Reason: reason}); err != nil {
		return l, err
	}
	return x.src.Locate(ctx, l, true)
}

// isLost reports whether err means that the peer went away or did not answer.
func isLost(err error) bool {
	return dfserr.Sentinel(err) == dfserr.ErrUnavailable || dfserr.Sentinel(err) == dfserr.ErrRefused ||
		errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled)
}

// isWriteDenied reports whether the leader refused to locate a chunk for writing, because the
// caller lacks permission or the file is guarded or immutable.
func isWriteDenied(err error) bool {
	return errors.Is(err, dfserr.ErrPermission) || errors.Is(err, dfserr.ErrReadOnly) ||
		errors.Is(err, dfserr.ErrWouldBlock) || errors.Is(err, dfserr.ErrNotPermitted)
}
