package fusefs

import (
	"context"
	"errors"
	"fmt"
	"time"

	"bazil.org/fuse"
	"golang.org/x/sys/unix"

	"dfs/client"
	"dfs/fusefs/internal/kcache"
	"dfs/fusefs/internal/wire"
	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/mountguard"
	"dfs/internal/statefile"
)

// This file continues a mount from the state file that an earlier process has left
// (docs/design/mount-restart.md).

// inheritConnection waits for the previous worker's exit, and takes over its connection. It refuses
// if continuing could hide a loss from a program.
func inheritConnection(ctx context.Context, w *mountguard.Worker) (connection, *savedState, error) {
	fd, err := w.AwaitTurn(ctx)
	if err != nil {
		return connection{}, nil, err
	}
	v, negotiated := inheritSavedState(w)
	if err := v.checkRecoverable(); err != nil {
		unix.Close(fd)
		if w.Role == mountguard.Recovery {
			w.Ending() // no other worker would do better
		}
		return connection{}, nil, fmt.Errorf("the mount has ended, because its worker died and %w; mount it again", err)
	}
	if v.resends {
		_ = wire.Resend(fd) // It fails only after an unmount, which the first read shows.
	}
	c, err := connectionOn(fd, negotiated)
	c.device = v.header.Get(headerDevice)
	return c, v, err
}

// inheritSavedState is openSavedState for a file that an earlier process has left.
func inheritSavedState(w *mountguard.Worker) (*savedState, wire.Negotiated) {
	v := openSavedState(w)
	negotiated := wire.Negotiated{Minor: uint32(v.header.Get(headerMinor)), Flags: wire.InitFlags(v.header.Get(headerFlags))}
	v.inherited, v.orderly = true, v.header.Get(headerPhase) == phasePaused
	v.resends, v.mountedAt = negotiated.Flags&wire.InitHasResend != 0, time.Unix(0, int64(v.header.Get(headerMountedAt)))
	return v, negotiated
}

// checkRecoverable returns the reason why no process may continue from the state file, if any.
func (v *savedState) checkRecoverable() error {
	switch {
	case v.header.Get(headerPhase) == phaseEnded:
		return errors.New("had begun to close its files")
	case v.file.Incomplete():
		return errors.New("its state file is incomplete")
	case !v.orderly && !v.resends:
		return errors.New("recovery requires Linux 6.9 or later")
	}
	if err := client.CheckState(v.file); err != nil {
		return fmt.Errorf("programs could not be told of a loss (%w); a mount with -o dirsync always recovers", err)
	}
	return nil
}

// inheritKernelState loads what needs no cluster: the kernel's references, and its positions in
// directories.
func (s *Server) inheritKernelState() {
	v := s.saved
	s.lastKnown.savedRoot = v.file.Table(statefile.RootAttr).Single()
	v.inodes = s.attrs.Inherit(v.file)
	s.dentries.Inherit(v.file, s.attrs.Referenced)
	if v.inherited {
		s.lastKnown.inheritRoot()
		var cursors []byte
		if v.orderly {
			cursors = v.cursors.Bytes()
		}
		if err := s.dirs.restore(cursors); err != nil {
			s.log.Warn("listings in progress will fail", "error", err)
		}
	}
	s.dirs.savePagesIn(v.file.Table(statefile.DirPages), v.inherited && !v.orderly)
}

// inheritGrace is how long a successor leaves requests in the kernel while it reaches the masters.
// It then reads them, so that df(1) and umount(8) work, and most of them wait for begin.
const inheritGrace = 3 * time.Second

// awaitInheritance precedes the first read.
func (s *Server) awaitInheritance() {
	if !s.saved.inherited {
		return
	}
	select {
	case <-s.begun:
	case <-time.After(inheritGrace):
	}
	s.saved.header.Set(headerPhase, phaseServing)
}

// Resume is Begin for a mount with Options.Worker. It takes over the files and locks of the
// previous worker, if there was one, and waits for the masters until ctx ends. After an error it
// may be called again with the same client.
func (m *Mount) Resume(ctx context.Context, c *client.Client, root dfs.InodeID) error {
	s, v := m.server, m.server.saved
	if v.inherited && !v.orderly {
		// The old session's leases protect the names that the kernel may still use.
		if err := async.Sleep(ctx, time.Until(v.since.Add(kcache.NameExpiry))); err != nil {
			return err
		}
	}
	files, err := c.Inodes().Inherit(ctx, client.Inheritance{State: v.file, Orderly: v.orderly, Kept: append(v.inodes, root)})
	if err != nil {
		return err
	}
	v.inodes = nil
	b := newSDK(c)
	s.attach(b, root)
	s.inheritHandles(ctx, b, files)
	switch {
	case v.inherited && !v.orderly:
		v.header.Set(headerRecoveries, v.header.Get(headerRecoveries)+1)
		s.log.Warn("the mount has recovered from the death of its worker", "dir", m.dir, "open_files", len(files))
	case v.worker.Role == mountguard.Standby:
		v.header.Set(headerRestarts, v.header.Get(headerRestarts)+1)
	}
	s.begin(ctx)
	for _, f := range files {
		if f.Err != nil { // Its pages may hold bytes that the cluster does not have.
			go s.dropPages(f.Inode) // It ends with the notifier.
		}
	}
	return nil
}

// inheritHandles registers the open files, their lost writes and their lock owners.
//
// The mount and the client each have a record of a handle. If only the client has one, the open was
// never answered, or the close is asynchronous. If only the mount has one, the previous process was
// releasing the handle's locks.
func (s *Server) inheritHandles(ctx context.Context, b *sdk, files map[uint64]client.InheritedFile) {
	saved := map[uint64]statefile.Record{}
	for _, r := range s.saved.handles.Records() {
		saved[r.Key()] = r
	}
	handles, anyFile := map[fuse.HandleID]*fileHandle{}, map[dfs.InodeID]File{}
	var unwanted []File
	for key, inherited := range files {
		r, ok := saved[key]
		flags := uint32(r.Get(handleFlags))
		f := b.opened(inherited.File, client.Attr{Inode: inherited.Inode}, flags&unix.O_ACCMODE != unix.O_RDONLY)
		if anyFile[inherited.Inode] = f; !ok {
			unwanted = append(unwanted, f)
			continue
		}
		h := s.newHandle(f, &Attr{Inode: inherited.Inode, Xattrs: 1}, flags)
		h.saved, h.opener, handles[fuse.HandleID(key)] = r, inherited.UID, h
		h.stream.Store(r.Get(handleFlags)&handleStream != 0)
		s.noteOpener(h, uint32(r.Get(handleFlags)>>handleThread))
		if h.lost = h.writes && errors.Is(inherited.Err, dfserr.ErrBehindLost); h.lost && !s.saved.orderly && r.Get(handleFlags)&handleLossAdded == 0 {
			s.losses.add(h.inode, h.opener)
			if r.Get(handleFlags)&handleKilled != 0 {
				s.losses.close(h, byKilled)
			}
			r.Or(handleFlags, handleLossAdded)
		}
		s.addFile(fuse.HandleID(key), h, &Attr{Inode: h.inode}, 0)
		s.pages.Inherited(h.inode)
	}
	// closed returns a handle whose close was under way. If no file of its inode is open, the
	// client has released the locks already.
	closing := map[fuse.HandleID]*fileHandle{}
	closed := func(id fuse.HandleID, inode dfs.InodeID) *fileHandle {
		h := &fileHandle{file: anyFile[inode], inode: inode, saved: saved[uint64(id)]}
		if h.file == nil {
			h.file = textFile{}
		}
		handles[id], closing[id] = h, h
		return h
	}
	for key, r := range saved {
		h := handles[fuse.HandleID(key)]
		if h == nil {
			h = closed(fuse.HandleID(key), dfs.InodeID(r.Get(handleInode)))
		}
		if r.Get(handleFlocked) != 0 {
			s.owners.inherit(h, fuse.HandleID(key), statefile.Record{})
		}
	}
	flushing := map[statefile.Record]*fileHandle{}
	for _, r := range s.saved.owners.Records() {
		h := handles[fuse.HandleID(r.Key())]
		if h == nil {
			h = closed(fuse.HandleID(r.Key()), dfs.InodeID(r.Get(ownerInode)))
		}
		if r.Get(ownerClosed) != 0 {
			flushing[r] = h
		} else {
			s.owners.inherit(h, fuse.HandleID(r.Key()), r)
		}
	}
	for r, h := range flushing { // An owner takes no new lock until this record is removed.
		if err := h.file.ReleaseLocks(ctx, client.ByteRange, r.Get(ownerID)); err != nil {
			s.log.Warn("cannot release a file's locks", "inode", h.inode, "error", err)
		}
		s.saved.owners.Remove(r)
	}
	for id, h := range closing {
		s.releaseHandle(ctx, id, h)
	}
	for _, f := range unwanted {
		_ = f.Close(ctx) // No program has it open.
	}
}

// inherit is record for a handle of an earlier process. owner is the record of a POSIX lock's
// owner, or zero for flock(2).
func (o *lockOwners) inherit(h *fileHandle, handle fuse.HandleID, owner statefile.Record) {
	o.mu.Lock()
	defer o.mu.Unlock()
	h.closes.Store(1) // its RELEASE may be waiting in the kernel
	o.lockedThroughLocked(h, handle)
	if owner.IsZero() {
		h.flocked.Store(true)
		return
	}
	o.handlesLocked(h.inode, fuse.LockOwner(owner.Get(ownerID)))[handle] = owner
}
