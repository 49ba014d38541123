package fusefs

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"syscall"

	"bazil.org/fuse"
	"golang.org/x/sys/unix"

	"dfs/fusefs/internal/wire"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/statefile"
)

// When writes die with a worker, their descriptors fail. But if the program has nothing more to
// write, only close(2) tells it so, and a shell ignores that error. A script would then go on to
// publish a truncated file. So the mount remembers each such file until a write or a sync has
// reported the loss. Until then, the next open, sync, rename or link of the file fails, once.

// unreportedLosses is the set of those files. It is normally empty, and then costs one atomic load.
type unreportedLosses struct {
	count atomic.Int64 // of files; changed under mu

	mu    sync.Mutex
	files *statefile.Map // guarded by mu
}

func newUnreportedLosses(state *statefile.File) *unreportedLosses {
	l := &unreportedLosses{files: statefile.NewMap(state.Table(statefile.UnreportedLosses))}
	l.count.Store(int64(l.files.Len()))
	return l
}

func (l *unreportedLosses) add(inode dfs.InodeID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.files.Put(inode)
	l.count.Store(int64(l.files.Len()))
}

// take removes a file from the set, and reports whether it was there.
func (l *unreportedLosses) take(inode dfs.InodeID) bool {
	if l.count.Load() == 0 {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.files.Delete(inode)
	left := int64(l.files.Len())
	return l.count.Swap(left) > left
}

// reportAll empties the set, and returns an error unless it was empty.
func (l *unreportedLosses) reportAll() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	n := l.files.Len()
	if n == 0 {
		return nil
	}
	for inode := range l.files.All() {
		l.files.Delete(inode)
	}
	l.count.Store(0)
	return dfserr.Errorf(dfserr.ErrBehindLost, "writes to %d files have died with a worker", n)
}

// LostFiles returns the number of files whose writes have died with an earlier worker, and about
// which no call but close(2) has told a program. It never waits for the cluster.
func (m *Mount) LostFiles() int { return int(m.server.losses.count.Load()) }

// reportLoss fails a request that would use such a file. It forgets a file that the request empties
// or takes the last name of, and returns it, so that the caller can add it again if the request
// fails.
func (s *Server) reportLoss(ctx context.Context, r fuse.Request) (forgotten dfs.InodeID, err error) {
	if s.losses.count.Load() == 0 {
		return 0, nil
	}
	inode, discards, otherNames := s.inodeOf(r.Hdr().Node), false, false
	named := func(name string) dfs.InodeID {
		a, _ := s.backend.Lookup(ctx, s.caller(r.Hdr()), inode, []byte(name)) // The request reports any error.
		otherNames = a.Nlink > 1
		return a.Inode
	}
	switch r := r.(type) {
	case *fuse.FsyncRequest:
	case *fuse.OpenRequest:
		discards = uint32(r.Flags)&syscall.O_TRUNC != 0
	case *fuse.LinkRequest:
		inode = s.inodeOf(r.OldNode)
	case *fuse.RenameRequest:
		inode = named(r.OldName)
	case *wire.Rename2Request:
		inode = named(r.OldName)
		if r.Flags&unix.RENAME_EXCHANGE != 0 {
			// If both files have losses, each fails one attempt.
			if a, _ := s.backend.Lookup(ctx, s.caller(r.Hdr()), s.inodeOf(r.NewDir), []byte(r.NewName)); s.losses.take(a.Inode) {
				return 0, s.lossError(r, a.Inode)
			}
		}
	case *fuse.RemoveRequest:
		inode, discards = named(r.Name), true
	default:
		return 0, nil
	}
	if discards && otherNames || !s.losses.take(inode) {
		return 0, nil
	}
	if discards {
		return inode, nil
	}
	return 0, s.lossError(r, inode)
}

func (s *Server) lossError(r fuse.Request, inode dfs.InodeID) error {
	s.log.Warn("a call fails to report that writes to its file have died with a worker", "request", describe(kindOf(r), r), "inode", inode)
	return dfserr.Errorf(dfserr.ErrBehindLost, "inode %d", inode)
}

// writeFailed notes the error of a write, which the program cannot miss.
func (s *Server) writeFailed(r *fuse.WriteRequest, err error) {
	if r.Flags&fuse.WriteCache == 0 && errors.Is(err, dfserr.ErrBehindLost) {
		s.losses.take(s.inodeOf(r.Node))
	}
}
