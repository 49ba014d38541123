package chunkserver

import (
	"context"
	"errors"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// A snapshot must never change, so a replica answers for it only when no mutation below its index
// can still arrive. The master waits for the primaries that it knows of before it takes a snapshot.
// But a new leader does not know of a primary that failed with a mutation in its own log alone, and
// the next activation would adopt that mutation. A replica whose version is older than the snapshot
// therefore asks its primary first. If the primary is gone, the next version settles the question.

// readState names the state of a chunk that a read wants.
type readState struct {
	version dfs.Version // the lowest acceptable version
	asOf    dfs.Index   // the index of a snapshot; 0: the present
}

// viewFor returns a view that may answer for a state.
func (c *chunk) viewFor(ctx context.Context, want readState) (view, error) {
	confirmed := false
	for range maxRereads {
		v, err := c.readable(ctx, want.version)
		switch {
		case err != nil:
			return view{}, err
		case v.ownerless && want.asOf == 0:
			return view{}, errOwnerless(c.id)
		case want.asOf <= max(dfs.Index(v.version), v.finalUpTo) || confirmed:
			return v, nil
		}
		known := c.srv.masterIndex.get() // the confirmation covers all snapshots that exist now
		err = c.confirmFinal(ctx, v, want.asOf)
		switch {
		case err == nil: // the primary may have prepared this replica again, so get another view
			confirmed = true
			c.mu.Lock()
			c.reader.finalUpTo = max(c.reader.finalUpTo, known)
			c.mu.Unlock()
		case errors.Is(err, errPrimaryGone) || dfserr.ClassOf(err) == dfserr.Refresh:
			if err := c.resolveAgain(ctx); err != nil {
				return view{}, err
			}
		default:
			return view{}, err
		}
	}
	return view{}, dfserr.Errorf(dfserr.ErrStaleVersion, "read of chunk %s: its configuration keeps changing", c.id)
}

// confirmFinal waits until every replica has synced all mutations that the view's primary has.
func (c *chunk) confirmFinal(ctx context.Context, v view, asOf dfs.Index) error {
	if v.primary {
		c.mu.Lock()
		last := c.localSeq
		c.mu.Unlock()
		if err := c.awaitCommit(ctx, v, last); err != nil {
			return err
		}
		return c.syncAll(ctx, v, true) // the master could not sync the chunk if its servers were away
	}
	if v.primaryID == c.srv.ID() { // a reader, whose whole log is committed
		return nil
	}
	peer, err := c.srv.peer(v.primaryID)
	if err != nil {
		return err
	}
	limited, cancel := context.WithTimeout(ctx, c.srv.cfg.CopyTimeout) // the primary may have to activate the chunk
	defer cancel()
	_, err = peer.Committed(limited, &dfsv1.CommittedRequest{Chunk: uint64(c.id), Version: uint64(v.version), AsOf: uint64(asOf)})
	if err != nil {
		return c.primaryFailed(ctx, v.primaryID, v.version, err)
	}
	return nil
}

// answerFinal answers confirmFinal at the primary's server. An idle chunk needs no activation.
func (c *chunk) answerFinal(ctx context.Context, want readState) error {
	v, err := c.viewFor(ctx, want)
	if err == nil && v.version != want.version {
		err = dfserr.Errorf(dfserr.ErrStaleVersion, "chunk %s version %d, which has version %d", c.id, want.version, v.version)
	}
	return err
}

// lengthAsOf returns the length of the local replica in a snapshot. With complete, it returns
// ErrStateLost even if only some of the snapshot's bytes are lost, so that fsck can report them.
func (c *chunk) lengthAsOf(asOf dfs.Index, complete bool) (int64, error) {
	rep, err := c.open()
	if err != nil {
		return 0, err
	}
	length, err := rep.LengthAsOf(asOf)
	if err == nil && complete {
		err = rep.CheckAsOf(asOf)
	}
	return length, c.reportIfCorrupt(err)
}
