package master

import (
	"context"
	"errors"
	"sync"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/master/chunks"
	"dfs/master/keyed"
	dfsv1 "dfs/proto/dfs/v1"
)

// Where files end, as far as chunkservers must be told: appends go there, and what lies beyond is
// not read.

// fileEnds knows whose end is about to move to where the primary of the last chunk cannot see it:
// beyond that chunk, or in it without a write. Meanwhile no primary gets leave to append to the
// file.
type fileEnds struct {
	locks keyed.Locks[dfs.InodeID]

	mu     sync.Mutex
	moving map[dfs.InodeID]struct{} // guarded by mu
}

// move begins to move the end of a file, once nobody else does; done ends that. The caller reads
// the inode in between, has the primary of the last chunk hold its appends (holdTail), and commits.
func (e *fileEnds) move(ctx context.Context, id dfs.InodeID) (done func(), err error) {
	unlock, err := e.locks.Lock(ctx, id)
	if err != nil {
		return nil, err
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.moving == nil {
		e.moving = map[dfs.InodeID]struct{}{}
	}
	e.moving[id] = struct{}{}
	return func() {
		e.mu.Lock()
		delete(e.moving, id)
		e.mu.Unlock()
		unlock()
	}, nil
}

func (e *fileEnds) moves(id dfs.InodeID) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	_, ok := e.moving[id]
	return ok
}

// holdTail returns the exact length of a file, 0 when its tail is not open, and sees to it that no
// append is taken before the primary has asked again.
func (l *leader) holdTail(ctx context.Context, id dfs.InodeID, n *namespace.Inode) (int64, error) {
	for range 16 {
		length, err := int64(0), error(nil)
		if n.TailOpen {
			length, err = l.exactLength(ctx, id, n, true)
		} else {
			err = l.holdClosedTail(ctx, id, n)
		}
		if !errors.Is(err, dfserr.ErrStaleVersion) {
			return length, err
		}
		again, err := l.inode(id)
		if err != nil {
			return 0, err
		}
		n = &again
	}
	return 0, dfserr.Errorf(dfserr.ErrBusy, "inode %d keeps changing", id)
}

// holdClosedTail is holdTail for a file whose tail is not open, but may be any moment: a primary
// that still has the lease, from before the last writer closed, takes appends at once.
func (l *leader) holdClosedTail(ctx context.Context, id dfs.InodeID, n *namespace.Inode) error {
	if n.Chunks == 0 {
		return nil
	}
	last, ok, err := l.fileChunk(id, n.Chunks-1)
	if err == nil && !ok {
		err = dfserr.Errorf(dfserr.ErrStaleVersion, "inode %d: its last chunk has gone", id)
	}
	if err != nil || !l.replicas.MayOrder(last) {
		return err
	}
	_, err = l.replicas.Length(ctx, last, true)
	if isGone(err) {
		err = dfserr.Errorf(dfserr.ErrStaleVersion, "inode %d: chunk %s has gone", id, last)
	}
	return err
}

// trimDelay is how long an append waits for the first write to a chunk further on. Without it a
// writer with a slow network could find its chunks gone again and again.
const trimDelay = 200 * time.Millisecond

// trimTail deletes the last chunks of a file as long as they are empty and the file does not reach
// them: who made them has not written yet, or never will. Others are to append to where the file
// ends. Who writes there after all finds the chunk gone, as after a truncation, and makes it again.
func (l *leader) trimTail(ctx context.Context, id dfs.InodeID) error {
	begunAt := time.Now()
	for {
		n, err := l.inode(id)
		if err != nil || n.Length >= (n.Chunks-1)*n.ChunkSize() {
			return err
		}
		last, ok, err := l.fileChunk(id, n.Chunks-1)
		if err == nil && ok {
			var length int64
			length, err = l.replicas.Length(ctx, last, false)
			switch {
			case length > 0:
				return nil
			case err != nil:
			case time.Since(begunAt) < trimDelay:
				_, err = waitFor(ctx, nil, trimDelay/16)
			default:
				err = l.dropEmpty(ctx, id, last)
			}
		}
		if err != nil && !isGone(err) {
			return err
		}
	}
}

// dropEmpty deletes a file's last chunk if it is empty.
func (l *leader) dropEmpty(ctx context.Context, id dfs.InodeID, chunk dfs.ChunkID) error {
	return l.ifEmpty(ctx, id, chunk, func(version dfs.Version) *dfsv1.Command {
		return &dfsv1.Command{Op: &dfsv1.Command_DropEmpty{DropEmpty: &dfsv1.DropEmptyCommand{Inode: uint64(id), Chunk: uint64(chunk), Version: uint64(version)}}}
	})
}

// ifEmpty commits what is to become of a file's last chunk if that is empty; chunk 0: it has none.
// From before that is found out until nobody can read the chunk any more, nobody is told where to
// write.
func (l *leader) ifEmpty(ctx context.Context, id dfs.InodeID, chunk dfs.ChunkID, then func(version dfs.Version) *dfsv1.Command) error {
	moved, err := l.ends.move(ctx, id)
	if err != nil {
		return err
	}
	defer moved()
	done, ok := l.sessions.beginTrimming(id)
	if !ok {
		return dfserr.Errorf(dfserr.ErrBusy, "inode %d: somebody is told where to write", id)
	}
	defer done()
	version := dfs.Version(0)
	if chunk != 0 {
		r, length, err := l.replicas.Fence(ctx, chunk)
		if err != nil || length > 0 {
			return err
		}
		version = r.Version
	}
	ctx, release := l.termContext(ctx)
	defer release()
	_, err = l.proposeAll(ctx, then(version))
	return err
}

// appendsAt returns the least offset at which an append may go in a chunk, or that none may go
// there because the file does not end in it. Below 0 the file is not known to reach the chunk, and
// none may go there while that is empty.
func (l *leader) appendsAt(r *chunks.Record) (from int64, none bool, err error) {
	// In this order: an end that has moved by the time of the first look shows in the second.
	if l.ends.moves(r.Inode) {
		return 0, true, nil
	}
	n, err := l.inode(r.Inode)
	if errors.Is(err, dfserr.ErrStaleInode) {
		return 0, true, nil
	}
	begin, end := r.Index<<r.ChunkSizeLog2, (r.Index+1)<<r.ChunkSizeLog2
	if r.Index != n.Chunks-1 || n.Length > end {
		return 0, true, err
	}
	return n.Length - begin, false, err
}
