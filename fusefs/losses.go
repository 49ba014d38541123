package fusefs

import (
	"context"
	"errors"
	"maps"
	"math"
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
// publish a truncated file. So the mount refuses to open, rename or link such a file until its
// writer has been told, or its content is discarded (docs/design/mount-restart.md).

// loss describes a file whose writes have died with a worker.
type loss struct {
	writer uint32 // the user who had opened it, or anyWriter
	// killed says that a signal has ended the last process to close the file. No program takes the
	// file for complete then, and a database must read it to recover. Only `dfs flush` reports it.
	killed bool
}

// anyWriter stands for several users, or for one whom release 0.5.0 has not recorded.
const anyWriter = math.MaxUint32

func (l loss) writtenBy(uid uint32) bool { return l.writer == uid || l.writer == anyWriter }
func (l loss) concerns(uid uint32) bool  { return l.writtenBy(uid) || uid == 0 }

// unreportedLosses is the set of those files. It is normally empty, and then costs one atomic load.
type unreportedLosses struct {
	count atomic.Int64 // of files; changed under mu

	mu                       sync.Mutex
	files                    map[dfs.InodeID]loss // guarded by mu
	savedFiles, savedWriters *statefile.Map       // guarded by mu
}

func newUnreportedLosses(state *statefile.File) *unreportedLosses {
	u := &unreportedLosses{
		files:        map[dfs.InodeID]loss{},
		savedFiles:   statefile.NewMap(state.Table(statefile.UnreportedLosses)),
		savedWriters: statefile.NewMap(state.Table(statefile.LossWriters)),
	}
	for inode := range u.savedFiles.All() {
		u.files[inode] = loss{writer: anyWriter}
	}
	for inode, r := range u.savedWriters.All() {
		if _, ok := u.files[inode]; ok {
			u.files[inode] = loss{writer: uint32(r.Get(0)), killed: r.Get(1) != 0}
		} else {
			u.savedWriters.Delete(inode)
		}
	}
	u.count.Store(int64(len(u.files)))
	return u
}

// add records the loss of one handle's writes.
func (u *unreportedLosses) add(inode dfs.InodeID, l loss) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if old, ok := u.files[inode]; ok && !old.killed {
		if l.killed = false; old.writer != l.writer {
			l.writer = anyWriter
		}
	}
	u.putLocked(inode, l)
}

func (u *unreportedLosses) setKilled(inode dfs.InodeID, killed bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if l, ok := u.files[inode]; ok {
		u.putLocked(inode, loss{l.writer, killed})
	}
}

func (u *unreportedLosses) putLocked(inode dfs.InodeID, l loss) {
	killed := uint64(0)
	if l.killed {
		killed = 1
	}
	u.savedWriters.Put(inode, uint64(l.writer), killed)
	u.savedFiles.Put(inode)
	u.files[inode] = l
	u.count.Store(int64(len(u.files)))
}

// forget removes a file from the set, if it is there. A request that discards a file calls it after
// its success and before its reply, so that neither an error nor a crash hides a loss.
func (u *unreportedLosses) forget(inode dfs.InodeID) {
	if u.count.Load() > 0 {
		u.mu.Lock()
		defer u.mu.Unlock()
		u.forgetLocked(inode)
	}
}

func (u *unreportedLosses) forgetLocked(inode dfs.InodeID) {
	u.savedFiles.Delete(inode)
	u.savedWriters.Delete(inode)
	delete(u.files, inode)
	u.count.Store(int64(len(u.files)))
}

// blocking returns a file's loss, and whether it makes requests fail.
func (u *unreportedLosses) blocking(inode dfs.InodeID) (loss, bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	l, ok := u.files[inode]
	return l, ok && !l.killed
}

// where returns the losses that match.
func (u *unreportedLosses) where(match func(loss) bool) map[dfs.InodeID]loss {
	u.mu.Lock()
	defer u.mu.Unlock()
	found := maps.Clone(u.files)
	maps.DeleteFunc(found, func(_ dfs.InodeID, l loss) bool { return !match(l) })
	return found
}

// LostFiles returns the number of files whose writes have died with an earlier worker, and about
// which no call but close(2) has told their writer. It never waits for the cluster.
func (m *Mount) LostFiles() int { return int(m.server.losses.count.Load()) }

// reportLoss fails a request that would use such a file.
func (s *Server) reportLoss(ctx context.Context, r fuse.Request) error {
	if s.losses.count.Load() == 0 {
		return nil
	}
	inode := s.inodeOf(r.Hdr().Node)
	switch r := r.(type) {
	case *fuse.FsyncRequest:
		l, blocks := s.losses.blocking(inode)
		if !blocks {
			return nil
		}
		if h, err := s.file(r.Handle); err == nil && (h.lost || h.writes && l.writtenBy(s.caller(&r.Header).UID)) {
			s.losses.forget(inode)
		}
		return s.lossError(r, inode)
	case *fuse.OpenRequest:
		// A database syncs its files when it recovers, and truncate(1) opens a file first.
		repairs := !r.Flags.IsReadOnly() && r.Flags&syscall.O_APPEND == 0
		if l, blocks := s.losses.blocking(inode); blocks && r.Flags&syscall.O_TRUNC == 0 && !(repairs && l.concerns(s.caller(&r.Header).UID)) {
			return s.lossError(r, inode)
		}
	case *fuse.LinkRequest:
		return s.reportLossOf(r, s.inodeOf(r.OldNode))
	case *fuse.RenameRequest:
		return s.reportLossAt(ctx, r, inode, r.OldName)
	case *wire.Rename2Request:
		if err := s.reportLossAt(ctx, r, inode, r.OldName); err != nil || r.Flags&unix.RENAME_EXCHANGE == 0 {
			return err
		}
		return s.reportLossAt(ctx, r, s.inodeOf(r.NewDir), r.NewName)
	}
	return nil
}

func (s *Server) reportLossOf(r fuse.Request, inode dfs.InodeID) error {
	if _, blocks := s.losses.blocking(inode); blocks {
		return s.lossError(r, inode)
	}
	return nil
}

// reportLossAt fails the rename of a file with lost writes, or of a directory above it. If it
// cannot search the whole directory, it assumes that the caller's own files are there.
func (s *Server) reportLossAt(ctx context.Context, r fuse.Request, dir dfs.InodeID, name string) error {
	who := s.caller(r.Hdr())
	a, err := s.backend.Lookup(ctx, who, dir, []byte(name))
	if err != nil {
		return err
	}
	lost := s.losses.where(func(l loss) bool { return !l.killed })
	paths, complete := s.findLosses(ctx, who, &a, lost)
	for inode, l := range lost {
		if paths[inode] != "" || !complete && l.writtenBy(who.UID) {
			return s.lossError(r, inode)
		}
	}
	return ctx.Err()
}

func (s *Server) lossError(r fuse.Request, inode dfs.InodeID) error {
	s.log.Warn("a call fails because writes to a file have died with a worker; remove the file, or accept it with 'dfs flush'",
		"request", describe(kindOf(r), r), "inode", inode)
	return dfserr.Errorf(dfserr.ErrBehindLost, "inode %d", inode)
}

// lossEndingWith returns the file whose loss ends if a name is removed or replaced, or 0.
func (s *Server) lossEndingWith(ctx context.Context, h *fuse.Header, dir fuse.NodeID, name string) dfs.InodeID {
	if s.losses.count.Load() > 0 {
		if a, err := s.backend.Lookup(ctx, s.caller(h), s.inodeOf(dir), []byte(name)); err == nil && a.Nlink == 1 {
			return a.Inode
		}
	}
	return 0
}

// writeFailed notes the error of a write, which the program cannot miss.
func (s *Server) writeFailed(r *fuse.WriteRequest, err error) {
	if h, _ := s.file(r.Handle); h != nil && h.lost && r.Flags&fuse.WriteCache == 0 && errors.Is(err, dfserr.ErrBehindLost) {
		s.losses.forget(h.inode)
	}
}

// noteClose records whether a close(2) has failed for a process that is being killed. The handle
// remembers that too, because the worker may die after that process and before its writes are sent.
func (s *Server) noteClose(h *fileHandle, killed bool) {
	flags := h.saved.Get(handleFlags) &^ handleKilled
	if killed {
		flags |= handleKilled
	}
	if h.saved.Set(handleFlags, flags); h.lost {
		s.losses.setKilled(h.inode, killed)
	}
}
