package meta

import (
	"context"
	"errors"

	"golang.org/x/sync/errgroup"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// A write that a client sent under a lock may reach a chunkserver after another client has the
// lock. The master therefore fences the file before it releases the lock (docs/design/locks.md).

// fenceLocked fences every file on which a session holds locks. The session's writes to them have
// no effect afterwards, unless it asks the master again.
func (s *Service) fenceLocked(ctx context.Context, session dfs.SessionID) error {
	files, err := s.lockedFiles(session)
	if err != nil {
		return err
	}
	return eachFile(ctx, files, s.fenceWrites)
}

// lockedFiles returns the files on which a session holds locks.
func (s *Service) lockedFiles(session dfs.SessionID) (files []dfs.InodeID, err error) {
	v, err := s.View()
	if err != nil {
		return nil, err
	}
	defer v.Close()
	err = v.Marks(session, func(id dfs.InodeID) bool {
		files = append(files, id)
		return true
	})
	return files, err
}

// eachFile calls fence for several files at a time, with a timeout for each, until one call fails.
func eachFile(ctx context.Context, files []dfs.InodeID, fence func(context.Context, dfs.InodeID) error) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(FinalizeParallel)
	for _, id := range files {
		g.Go(func() error {
			limited, cancel := context.WithTimeout(ctx, FinalizeTimeout)
			defer cancel()
			return fence(limited, id)
		})
	}
	return g.Wait()
}

// fenceWrites ensures that no write takes effect that was sent under the current versions of a
// file's chunks. Unlike fenceFile, it does not wait for chunkservers that are away.
func (s *Service) fenceWrites(ctx context.Context, id dfs.InodeID) error {
	n, err := s.Inode(id)
	if errors.Is(err, dfserr.ErrStaleInode) || err == nil && n.Chunks == 0 {
		return nil // inline data is written by commands, which need a live session
	}
	if err == nil {
		// This covers the idle chunks, whose primaries ask the master before they accept a write.
		_, err = s.Propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_FenceFile{FenceFile: &dfsv1.FenceFileCommand{Inode: uint64(id)}}})
	}
	if errors.Is(err, dfserr.ErrStaleInode) {
		return nil
	}
	if err != nil {
		return err
	}
	return s.retireFenced(ctx, id)
}

// retireFenced is the second half of fenceWrites, for a file that a command has just fenced. It
// gives new versions to the chunks that are in use.
func (s *Service) retireFenced(ctx context.Context, id dfs.InodeID) error {
	if n, err := s.Inode(id); errors.Is(err, dfserr.ErrStaleInode) || err == nil && n.Chunks == 0 {
		return nil
	}
	if err := s.replicas.Fleet.AwaitFormerLeases(ctx); err != nil { // until then the chunks in use are not known
		return err
	}
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(FinalizeParallel)
	for _, c := range s.replicas.Configs.Unsynced(id) {
		g.Go(func() error {
			if err := s.replicas.Configs.Retire(ctx, c); err != nil && !isGone(err) {
				return dfserr.Errorf(dfserr.BusyAfter(err), "inode %d: chunk %s may still be written under an old version (%v)", id, c, err)
			}
			return nil
		})
	}
	return g.Wait()
}
