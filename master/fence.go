package master

import (
	"context"
	"errors"

	"golang.org/x/sync/errgroup"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/planted"
	dfsv1 "dfs/proto/dfs/v1"
)

// What a client has sent to chunkservers under a lock may arrive when another has the lock. So the
// master fences the file before it lets the lock go (docs/adr/0015-locks.md).

// fenceLocked sees to it that nothing takes effect any more that a session has sent to files that
// it has locks on, unless it asks the master again.
func (l *leader) fenceLocked(ctx context.Context, session dfs.SessionID) error {
	if planted.Bug("a lock passes on unfenced") {
		return nil
	}
	v, err := l.view()
	if err != nil {
		return err
	}
	var files []dfs.InodeID
	err = v.Marks(session, func(id dfs.InodeID) bool {
		files = append(files, id)
		return true
	})
	v.Close()
	if err != nil {
		return err
	}
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(finalizeParallel)
	for _, id := range files {
		g.Go(func() error {
			limited, cancel := context.WithTimeout(ctx, finalizeTimeout)
			defer cancel()
			return l.fenceWrites(limited, id)
		})
	}
	return g.Wait()
}

// fenceWrites sees to it that no write to a file takes effect any more that was sent under what
// anybody knows of its chunks now. Unlike fenceFile it does not wait for chunkservers that are
// away.
func (l *leader) fenceWrites(ctx context.Context, id dfs.InodeID) error {
	n, err := l.inode(id)
	if errors.Is(err, dfserr.ErrStaleInode) || err == nil && n.Chunks == 0 {
		return nil // what is in the inode is written by commands of a session
	}
	if err == nil {
		// For the chunks that are not in use, whose primaries ask before they take a write.
		_, err = l.propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_FenceFile{FenceFile: &dfsv1.FenceFileCommand{Inode: uint64(id)}}})
	}
	if errors.Is(err, dfserr.ErrStaleInode) {
		return nil
	}
	if err != nil {
		return err
	}
	return l.retireFenced(ctx, id)
}

// retireFenced is the second half of fenceWrites, for a file that a command has just fenced: the
// chunks that are in use get new versions.
func (l *leader) retireFenced(ctx context.Context, id dfs.InodeID) error {
	if n, err := l.inode(id); errors.Is(err, dfserr.ErrStaleInode) || err == nil && n.Chunks == 0 {
		return nil
	}
	if err := l.replicas.OutlastFormer(ctx); err != nil { // until then it is not known which are in use
		return err
	}
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(finalizeParallel)
	for _, c := range l.replicas.Unsynced(id) {
		g.Go(func() error {
			if err := l.replicas.Retire(ctx, c); err != nil && !isGone(err) {
				return dfserr.Errorf(dfserr.ErrBusy, "inode %d: chunk %s may still be written under an old version (%v)", id, c, err)
			}
			return nil
		})
	}
	return g.Wait()
}
