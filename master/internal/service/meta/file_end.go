package meta

import (
	"context"
	"errors"
	"sync"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/master/chunks"
	"dfs/master/internal/replica/chunkconfigs"
	dfsv1 "dfs/proto/dfs/v1"
)

// Chunkservers must know where a file ends, because appends go there and bytes beyond it are not
// read.

// fileEnds tracks the files whose end is about to move in a way that the primary of the last chunk
// cannot see: beyond that chunk, or within it without a write. Meanwhile no primary is allowed to
// append to the file.
type fileEnds struct {
	locks async.KeyedLocks[dfs.InodeID]

	mu     sync.Mutex
	moving map[dfs.InodeID]struct{} // guarded by mu
}

// move takes the file's lock and marks its end as moving until done is called. In between, the
// caller reads the inode, stops appends at the last chunk's primary (holdTail), and commits.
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

// LockEnd locks the end of a file, for a caller that is about to move it. Until done is called, no
// primary gets permission to append to the file.
func (s *Service) LockEnd(ctx context.Context, id dfs.InodeID) (done func(), err error) {
	return s.ends.move(ctx, id)
}

// holdTail returns the exact length of a file, or 0 if its tail is not open or lost. It ensures
// that the primary accepts no append before it has asked the master again.
func (s *Service) holdTail(ctx context.Context, id dfs.InodeID, n *namespace.Inode) (int64, error) {
	for range 16 {
		length, err := int64(0), error(nil)
		if n.TailOpen {
			length, err = s.exactLength(ctx, id, n, true)
		} else {
			err = s.holdClosedTail(ctx, id, n)
		}
		if errors.Is(err, chunkconfigs.ErrLost) { // it takes no append, and the file must be replaceable
			return 0, nil
		}
		if !errors.Is(err, dfserr.ErrStaleVersion) {
			return length, err
		}
		again, err := s.Inode(id)
		if err != nil {
			return 0, err
		}
		n = &again
	}
	return 0, dfserr.Errorf(dfserr.ErrBusy, "inode %d keeps changing", id)
}

// holdClosedTail is holdTail for a file whose tail is not open but may open at any moment. A
// primary that still has its lease from before the last writer closed would accept appends
// immediately.
func (s *Service) holdClosedTail(ctx context.Context, id dfs.InodeID, n *namespace.Inode) error {
	if n.Chunks == 0 {
		return nil
	}
	last, ok, err := s.fileChunk(id, n.Chunks-1)
	if err == nil && !ok {
		err = dfserr.Errorf(dfserr.ErrStaleVersion, "inode %d: its last chunk no longer exists", id)
	}
	if err != nil || !s.replicas.Fleet.Leases.MayOrder(last) {
		return err
	}
	_, err = s.replicas.Configs.Length(ctx, last, true)
	if isGone(err) {
		err = dfserr.Errorf(dfserr.ErrStaleVersion, "inode %d: chunk %s no longer exists", id, last)
	}
	return err
}

// trimDelay is how long an append waits for the first write to an empty last chunk. Without it, a
// writer on a slow network could lose its new chunks repeatedly.
const trimDelay = 200 * time.Millisecond

// trimTail deletes trailing chunks that are empty and beyond the file's length, so that other
// clients append at the real end. The client that created such a chunk has not written to it yet,
// or has died. If it writes later, it finds the chunk gone, as after a truncation, and re-creates
// it.
func (s *Service) trimTail(ctx context.Context, id dfs.InodeID) error {
	begunAt := time.Now()
	for {
		n, err := s.Inode(id)
		if err != nil || n.Length >= (n.Chunks-1)*n.ChunkSize() {
			return err
		}
		last, ok, err := s.fileChunk(id, n.Chunks-1)
		if err == nil && ok {
			var length int64
			length, err = s.replicas.Configs.Length(ctx, last, false)
			switch {
			case length > 0:
				return nil
			case err != nil:
			case time.Since(begunAt) < trimDelay:
				err = async.Sleep(ctx, trimDelay/16)
			default:
				err = s.dropEmpty(ctx, id, last)
			}
		}
		if err != nil && !isGone(err) {
			return err
		}
	}
}

// dropEmpty deletes a file's last chunk if it is empty.
func (s *Service) dropEmpty(ctx context.Context, id dfs.InodeID, chunk dfs.ChunkID) error {
	return s.ifEmpty(ctx, id, chunk, func(version dfs.Version) *dfsv1.Command {
		return &dfsv1.Command{Op: &dfsv1.Command_DropEmpty{DropEmpty: &dfsv1.DropEmptyCommand{
			Inode: uint64(id),
			Chunk: uint64(chunk), Version: uint64(version),
		}}}
	})
}

// ifEmpty commits the command from then if the file's last chunk is empty. Chunk 0 means that the
// file has none. No client gets write locations from before the check until the chunk can no longer
// be read.
func (s *Service) ifEmpty(ctx context.Context, id dfs.InodeID, chunk dfs.ChunkID, then func(version dfs.Version) *dfsv1.Command) error {
	moved, err := s.LockEnd(ctx, id)
	if err != nil {
		return err
	}
	defer moved()
	done, ok := s.sessions.BeginTrimming(id)
	if !ok {
		return dfserr.Errorf(dfserr.ErrBusy, "inode %d: a client is being given a chunk to write to", id)
	}
	defer done()
	version := dfs.Version(0)
	if chunk != 0 {
		r, length, err := s.replicas.Configs.Fence(ctx, chunk)
		if err != nil || length > 0 {
			return err
		}
		version = r.Version
	}
	ctx, release := s.Detach(ctx)
	defer release()
	_, err = s.proposeAll(ctx, then(version))
	return err
}

// AppendsAt returns the lowest offset in a chunk at which an append may go, or none if the file
// does not end in that chunk. A negative offset means that the file is not known to reach the
// chunk, and forbids appends while the chunk is empty.
func (s *Service) AppendsAt(r *chunks.Record) (from int64, none bool, err error) {
	// The order matters: a move that has finished before this check is visible in the inode.
	if s.ends.moves(r.Inode) {
		return 0, true, nil
	}
	n, err := s.Inode(r.Inode)
	if errors.Is(err, dfserr.ErrStaleInode) {
		return 0, true, nil
	}
	begin, end := r.Index<<r.ChunkSizeLog2, (r.Index+1)<<r.ChunkSizeLog2
	if r.Index != n.Chunks-1 || n.Length > end {
		return 0, true, err
	}
	return n.Length - begin, false, err
}
