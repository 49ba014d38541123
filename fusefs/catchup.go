package fusefs

import (
	"context"
	"errors"
	"time"

	"golang.org/x/sync/errgroup"

	"dfs/client"
	"dfs/fusefs/internal/kcache"
	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// sendfile(2), splice(2) and mappings use the kernel's pages and length without a GETATTR. So the
// mount refreshes an open file by itself, from the end of its lease until it has a new one.

const (
	// catchUpInterval lets those calls see another client's close within a second.
	catchUpInterval = 500 * time.Millisecond
	// catchUpsAtOnce bounds the files that are refreshed concurrently.
	catchUpsAtOnce = 64
	// catchUpTimeout keeps unreadable files from holding up the others.
	catchUpTimeout = 2 * time.Second
)

// runCatchUps refreshes the open files until ctx ends. It does not rely on recalls, because the
// leases of a client that has been silent end without one.
func (s *Server) runCatchUps(ctx context.Context) {
	var running errgroup.Group
	running.SetLimit(catchUpsAtOnce)
	defer running.Wait()
	for async.Sleep(ctx, catchUpInterval) == nil {
		files := s.readableFiles()
		if len(files) == 0 {
			select {
			case <-s.opened:
			case <-ctx.Done():
			}
		}
		if len(files) == 0 || !s.hasBegun() || s.gate.held.Load() != nil {
			continue
		}
		s.backend.Known(s.root) // An unused cache would let all leases end.
		for inode := range files {
			if lease := s.backend.Lease(inode); s.pages.BeginCatchUp(inode, lease) {
				running.Go(func() error {
					if err := s.catchUp(ctx, inode); !errors.Is(err, dfserr.ErrStaleInode) { // A file that is gone needs no further ones.
						s.pages.EndCatchUp(inode, lease, err == nil)
					}
					return nil
				})
			}
		}
	}
}

// readableFiles returns the files that are open for reading, and can change.
func (s *Server) readableFiles() map[dfs.InodeID]bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	files := map[dfs.InodeID]bool{}
	for _, h := range s.files {
		if (!h.writes || h.mapping) && h.inode < virtualDir && !client.InSnapshot(h.inode) {
			files[h.inode] = true
		}
	}
	return files
}

// catchUp refreshes a file.
func (s *Server) catchUp(ctx context.Context, inode dfs.InodeID) error {
	ctx, cancel := context.WithTimeout(ctx, catchUpTimeout)
	defer cancel()
	a, shared, err := s.backend.GetAttrShared(ctx, inode) // GetAttr could change the time of a file that is being written.
	if err != nil {
		return err
	}
	return s.refresh(ctx, s.answerFor(kcache.ForCatchUp, uint32(kcache.NoThread), &a, shared))
}
