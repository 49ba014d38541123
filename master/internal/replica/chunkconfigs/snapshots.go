package chunkconfigs

import (
	"context"
	"errors"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/chunks"
	"dfs/master/internal/replica/records"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file has the rules for chunks that snapshots need.

// access is what a new lease may allow.
type access int

const (
	writable access = iota
	readOnly
	askAgain // the chunk has a new version, or a pause has ended
)

// accessOf decides about a lease that is already in the table. With forWrite it makes a chunk that
// a snapshot holds writable, and waits for a snapshot that is being taken.
//
// The lease must be in the table, because a pause that begins after pauseOf finds it only there.
// The pauses must be checked before the state is read. In the other order:
//
//  1. accessOf finds that no snapshot holds the chunk.
//  2. A snapshot is committed, and its pause ends.
//  3. accessOf finds no pause, and the primary overwrites the snapshot's bytes without a pin.
func (co *Coordinator) accessOf(ctx context.Context, id dfs.ChunkID, r *chunks.Record, forWrite bool) (access, error) {
	if r.Inode == 0 {
		return readOnly, nil
	}
	p, err := co.pauseOf(id, r.Inode)
	if p != nil && forWrite {
		if over, err := async.WaitFor(ctx, p.over, pauseWait); over || err != nil {
			return askAgain, err
		}
	}
	if p != nil || err != nil {
		return readOnly, err
	}
	v, err := co.Meta.View()
	if err != nil {
		return readOnly, err
	}
	held := false
	now, _, err := v.Chunk(id)
	if err == nil {
		held, err = v.Held(&now)
	}
	if err == nil && !held {
		held, err = v.AwaitsDate(r.Inode)
	}
	if err == nil {
		err = v.CheckFrozen(r.Inode)
	}
	v.Close()
	switch {
	case errors.Is(err, dfserr.ErrReadOnly): // the writer asks the leader again, and learns why
		return readOnly, nil
	case err != nil:
		return readOnly, err
	case now.Version != r.Version || now.Inode != r.Inode: // the old version lacks the pin, even if the chunk is no longer held
		return askAgain, nil
	case !held:
		return co.watchedAccess(r.Inode, forWrite), nil
	case !forWrite:
		return readOnly, nil
	}
	return askAgain, co.keep(ctx, id)
}

// keep gives a chunk that a snapshot holds a new version with a pin, and dates its file if that is
// due. Neither safe mode nor a nearly full disk refuses that, because the write may already have
// returned to its program.
func (co *Coordinator) keep(ctx context.Context, id dfs.ChunkID) error {
	unlock, err := co.Locks.Lock(ctx, id)
	if err != nil {
		return err
	}
	defer unlock()
	_, err = co.Meta.Propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_Keep{Keep: &dfsv1.KeepCommand{Chunk: uint64(id)}}})
	if records.IsGone(err) || errors.Is(err, dfserr.ErrReadOnly) {
		return nil // the caller finds out whether the chunk is deleted, ownerless or frozen
	}
	return err
}
