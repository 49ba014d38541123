package fusefs

import (
	"context"
	"errors"
	"math"
	"slices"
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

// loss says that one user had a file open for writing when writes to it died with a worker.
type loss struct {
	inode  dfs.InodeID
	writer uint32 // or anyWriter
	closed closers
	saved  statefile.Record // in statefile.LossWriters
}

// closers says which processes have closed the writer's descriptors since then.
type closers uint64

const (
	byNobody closers = iota
	// byKilled means only processes that a signal has ended. No program takes the file for complete
	// then, and a database must read it to recover. Only `dfs flush` reports it.
	byKilled
	byLiving // at least one other process, which may have ignored the error
)

// anyWriter stands for a user whom release 0.5.0 has not recorded.
const anyWriter = math.MaxUint32

func (l loss) writtenBy(uid uint32) bool { return l.writer == uid || l.writer == anyWriter }
func (l loss) concerns(uid uint32) bool  { return l.writtenBy(uid) || uid == 0 }

// unreportedLosses is the set of those files. It is normally empty, and then costs one atomic load.
type unreportedLosses struct {
	count atomic.Int64 // of files; changed under mu

	mu           sync.Mutex
	files        map[dfs.InodeID][]loss // guarded by mu: one for each writer
	savedFiles   *statefile.Map         // guarded by mu
	savedWriters *statefile.Table
}

func newUnreportedLosses(state *statefile.File) *unreportedLosses {
	u := &unreportedLosses{
		files:        map[dfs.InodeID][]loss{},
		savedFiles:   statefile.NewMap(state.Table(statefile.UnreportedLosses)),
		savedWriters: state.Table(statefile.LossWriters),
	}
	for inode := range u.savedFiles.All() {
		u.files[inode] = nil
	}
	for _, r := range u.savedWriters.Records() {
		inode := dfs.InodeID(r.Key())
		if others, ok := u.files[inode]; ok {
			u.files[inode] = append(others, loss{inode, uint32(r.Get(0)), closers(r.Get(1)), r})
		} else {
			u.savedWriters.Remove(r)
		}
	}
	for inode, list := range u.files {
		if list == nil {
			u.add(inode, anyWriter)
		}
	}
	u.count.Store(int64(len(u.files)))
	return u
}

// add records the loss of a user's writes.
func (u *unreportedLosses) add(inode dfs.InodeID, writer uint32) {
	u.mu.Lock()
	defer u.mu.Unlock()
	list := u.files[inode]
	switch i := slices.IndexFunc(list, func(l loss) bool { return l.writer == writer }); {
	case i < 0:
		u.addLocked(inode, writer, byNobody)
	case list[i].closed == byKilled: // This is another program.
		list[i].setClosed(byNobody)
	}
}

// addForFlush records a loss that only `dfs flush` must still report.
func (u *unreportedLosses) addForFlush(inode dfs.InodeID, writer uint32) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if !slices.ContainsFunc(u.files[inode], func(l loss) bool { return l.writer == writer }) {
		u.addLocked(inode, writer, byKilled)
	}
}

func (u *unreportedLosses) addLocked(inode dfs.InodeID, writer uint32, closed closers) {
	u.files[inode] = append(u.files[inode], loss{inode, writer, closed, u.savedWriters.Add(uint64(inode), uint64(writer), uint64(closed))})
	u.savedFiles.Put(inode)
	u.count.Store(int64(len(u.files)))
}

func (l *loss) setClosed(by closers) {
	l.closed = by
	l.saved.Set(1, uint64(by))
}

// close records who has closed a handle with lost writes.
func (u *unreportedLosses) close(h *fileHandle, by closers) {
	u.mu.Lock()
	defer u.mu.Unlock()
	for i, l := range u.files[h.inode] {
		if l.writtenBy(h.opener) && by > l.closed {
			u.files[h.inode][i].setClosed(by)
		}
	}
}

// forget removes a file from the set, if it is there. A request that discards a file calls it after
// its success and before its reply, so that neither an error nor a crash hides a loss.
func (u *unreportedLosses) forget(inode dfs.InodeID) {
	if u.count.Load() > 0 {
		u.mu.Lock()
		defer u.mu.Unlock()
		u.forgetLocked(inode, func(loss) bool { return true })
	}
}

// told removes a user's own loss of a file. Those of its other writers stay.
func (u *unreportedLosses) told(inode dfs.InodeID, uid uint32) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.forgetLocked(inode, func(l loss) bool { return l.writtenBy(uid) })
}

func (u *unreportedLosses) forgetLocked(inode dfs.InodeID, match func(loss) bool) {
	var left []loss
	for _, l := range u.files[inode] {
		if match(l) {
			u.savedWriters.Remove(l.saved)
		} else {
			left = append(left, l)
		}
	}
	if u.files[inode] = left; left == nil {
		u.savedFiles.Delete(inode)
		delete(u.files, inode)
	}
	u.count.Store(int64(len(u.files)))
}

// of returns a copy of a file's losses.
func (u *unreportedLosses) of(inode dfs.InodeID) []loss {
	u.mu.Lock()
	defer u.mu.Unlock()
	return slices.Clone(u.files[inode])
}

// concerning returns a copy of a user's losses, or of all for root.
func (u *unreportedLosses) concerning(uid uint32) (found []loss) {
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, list := range u.files {
		found = append(found, list...)
	}
	return slices.DeleteFunc(found, func(l loss) bool { return !l.concerns(uid) })
}

// blocking reduces a list to the losses that make requests fail. That of a killed process does so
// while another process still has a descriptor, as a shell has that has killed its child.
func (s *Server) blocking(list []loss) []loss {
	if !slices.ContainsFunc(list, func(l loss) bool { return l.closed == byKilled }) {
		return list
	}
	// No process waits for a RELEASE, so one may still be running. It removes its handle before it
	// ends.
	releasing := s.owners.releasingFiles()
	var held []*fileHandle
	s.mu.Lock()
	for _, h := range s.files {
		if h.lost && releasing[h.inode] == nil {
			held = append(held, h)
		}
	}
	s.mu.Unlock()
	return slices.DeleteFunc(list, func(l loss) bool {
		return l.closed == byKilled && !slices.ContainsFunc(held, func(h *fileHandle) bool { return h.inode == l.inode && l.writtenBy(h.opener) })
	})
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
		err := s.reportLossOf(r, inode)
		switch h, _ := s.file(r.Handle); {
		case err == nil || h == nil:
		case h.lost:
			s.losses.told(inode, h.opener)
		case h.writes:
			s.losses.told(inode, s.caller(&r.Header).UID)
		}
		return err
	case *fuse.OpenRequest:
		// A database syncs its files when it recovers, and truncate(1) opens a file first.
		repairs := !r.Flags.IsReadOnly() && r.Flags&syscall.O_APPEND == 0 &&
			slices.ContainsFunc(s.losses.of(inode), func(l loss) bool { return l.concerns(s.caller(&r.Header).UID) })
		if r.Flags&syscall.O_TRUNC == 0 && !repairs {
			return s.reportLossOf(r, inode)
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
	if len(s.blocking(s.losses.of(inode))) > 0 {
		return s.lossError(r, inode)
	}
	return nil
}

// reportLossAt fails the rename of a file with lost writes, or of a directory above it. If it
// cannot search the whole directory, it assumes that the caller's own files are there.
func (s *Server) reportLossAt(ctx context.Context, r fuse.Request, dir dfs.InodeID, name string) error {
	who := s.caller(r.Hdr())
	a, err := s.backend.LookupName(ctx, who, dir, []byte(name))
	if err != nil {
		return err
	}
	if a.Mode&syscall.S_IFMT != syscall.S_IFDIR {
		return s.reportLossOf(r, a.Inode)
	}
	lost := s.blocking(s.losses.concerning(0))
	paths, complete := s.findLosses(ctx, who, &a, lost)
	for _, l := range lost {
		if paths[l.inode] != "" || !complete && l.writtenBy(who.UID) {
			return s.lossError(r, l.inode)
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
		if a, err := s.backend.LookupName(ctx, s.caller(h), s.inodeOf(dir), []byte(name)); err == nil && a.Nlink == 1 {
			return a.Inode
		}
	}
	return 0
}

// writeFailed notes the error of a write, which the program cannot miss.
func (s *Server) writeFailed(r *fuse.WriteRequest, err error) {
	if h, _ := s.file(r.Handle); h != nil && h.lost && r.Flags&fuse.WriteCache == 0 && errors.Is(err, dfserr.ErrBehindLost) {
		s.losses.told(h.inode, h.opener)
	}
}

// noteClose records whether a close(2) has failed for a process that is being killed. The handle
// remembers that too, because the worker may die after that process and before its writes are sent.
func (s *Server) noteClose(h *fileHandle, killed bool) {
	flags, by := h.saved.Get(handleFlags)&^handleKilled, byLiving
	if killed {
		flags, by = flags|handleKilled, byKilled
	}
	if h.saved.Set(handleFlags, flags); h.lost {
		s.losses.close(h, by)
	}
}
