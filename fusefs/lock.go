package fusefs

import (
	"context"
	"errors"
	"sync"

	"bazil.org/fuse"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// Locks are the cluster's. The kernel passes on flock(2), fcntl(2) and the unlocking that a close
// implies, and keeps nothing of its own.
//
// The owner of a flock lock is the open file, which is our handle: its number is used, because the
// kernel's own for it may be used again before the RELEASE has come. The owner of a POSIX lock is
// the process, as the kernel numbers its table of descriptors; the FLUSH of any close of the file
// ends its locks. Open file description locks (F_OFD_SETLK) look the same, with a number that no
// FLUSH names: they end with the RELEASE of the handle they were taken through.
//
// What is on its way when a lock is refused, here or on another host, is in closes.go.

// lockOwners remembers which owners have POSIX locks, perhaps, and through which handles they took
// them.
//
// It also knows the files of which locks are being given up. The kernel does not wait for the
// answer to a RELEASE, nor a process that was killed for that to its FLUSH; but who locks a file
// after that process has ended must find it free. So locking waits for what was read before it.
type lockOwners struct {
	reading sync.RWMutex // held for reading from before a request is read until it is known what it gives up; taken before mu

	mu      sync.Mutex
	closing map[dfs.InodeID]*closing // guarded by mu

	of      map[dfs.InodeID]map[fuse.LockOwner]map[fuse.HandleID]struct{} // guarded by mu; nothing in it is empty
	through map[dfs.InodeID]map[fuse.HandleID]*fileHandle                 // guarded by mu: what locks of either kind were taken through, perhaps; nothing in it is empty
}

// closing is a file of which locks are being given up.
type closing struct {
	n    int           // guarded by lockOwners.mu
	done chan struct{} // closed when n has become 0
}

func newLockOwners() *lockOwners {
	return &lockOwners{
		closing: map[dfs.InodeID]*closing{}, of: map[dfs.InodeID]map[fuse.LockOwner]map[fuse.HandleID]struct{}{},
		through: map[dfs.InodeID]map[fuse.HandleID]*fileHandle{},
	}
}

// begin notes that locks of a file are being given up, until done.
func (o *lockOwners) begin(inode dfs.InodeID) (done func()) {
	o.mu.Lock()
	defer o.mu.Unlock()
	c := o.closing[inode]
	if c == nil {
		c = &closing{done: make(chan struct{})}
		o.closing[inode] = c
	}
	c.n++
	return func() {
		o.mu.Lock()
		defer o.mu.Unlock()
		if c.n--; c.n == 0 {
			delete(o.closing, inode)
			close(c.done)
		}
	}
}

// awaitReleases waits until no locks of a file are being given up.
func (o *lockOwners) awaitReleases(ctx context.Context, inode dfs.InodeID) error {
	o.reading.Lock() // others may have read a request before the caller's
	o.mu.Lock()
	c := o.closing[inode]
	o.mu.Unlock()
	o.reading.Unlock()
	if c == nil {
		return nil
	}
	select {
	case <-c.done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// record remembers that somebody is about to lock: an owner of POSIX locks, unless the lock belongs
// to the handle.
func (o *lockOwners) record(h *fileHandle, handle fuse.HandleID, owner fuse.LockOwner, flock bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	inode := h.inode
	if o.through[inode] == nil {
		o.through[inode] = map[fuse.HandleID]*fileHandle{}
	}
	o.through[inode][handle] = h
	if flock {
		return
	}
	if o.of[inode] == nil {
		o.of[inode] = map[fuse.LockOwner]map[fuse.HandleID]struct{}{}
	}
	if o.of[inode][owner] == nil {
		o.of[inode][owner] = map[fuse.HandleID]struct{}{}
	}
	o.of[inode][owner][handle] = struct{}{}
}

// flushed forgets an owner that has closed the file, and reports whether it may have locks.
func (o *lockOwners) flushed(inode dfs.InodeID, owner fuse.LockOwner) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	_, ok := o.of[inode][owner]
	o.forgetLocked(inode, owner)
	return ok
}

// perhapsClosed returns the handles of a file that were locked through and may have seen their last
// close, with how many closes there were.
func (o *lockOwners) perhapsClosed(inode dfs.InodeID) map[fuse.HandleID]int64 {
	o.mu.Lock()
	defer o.mu.Unlock()
	var closed map[fuse.HandleID]int64
	for id, h := range o.through[inode] {
		if n := h.closes.Load(); n > h.openAfter {
			if closed == nil {
				closed = map[fuse.HandleID]int64{}
			}
			closed[id] = n
		}
	}
	return closed
}

// stillOpen is told that, as far as these handles are still there, so many closes were not their
// last.
func (o *lockOwners) stillOpen(inode dfs.InodeID, closed map[fuse.HandleID]int64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for id, n := range closed {
		if h := o.through[inode][id]; h != nil {
			h.openAfter = max(h.openAfter, n)
		}
	}
}

// released forgets a handle, and returns the owners that may have locks and no other handle.
func (o *lockOwners) released(inode dfs.InodeID, handle fuse.HandleID) (owners []fuse.LockOwner) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if delete(o.through[inode], handle); len(o.through[inode]) == 0 {
		delete(o.through, inode)
	}
	for owner, handles := range o.of[inode] {
		if _, ok := handles[handle]; !ok {
			continue
		}
		if delete(handles, handle); len(handles) == 0 {
			owners = append(owners, owner)
			o.forgetLocked(inode, owner)
		}
	}
	return owners
}

func (o *lockOwners) forgetLocked(inode dfs.InodeID, owner fuse.LockOwner) {
	if delete(o.of[inode], owner); len(o.of[inode]) == 0 {
		delete(o.of, inode)
	}
}

// lockOf converts the kernel's lock.
func lockOf(r *fuse.LockRequest) client.LockSpec {
	l := client.LockSpec{
		Kind: client.ByteRange, Owner: uint64(r.LockOwner), PID: uint32(r.Lock.PID), First: int64(min(r.Lock.Start, client.LastByte)), Last: int64(min(r.Lock.End, client.LastByte)),
	}
	if r.Lock.Type == fuse.LockWrite {
		l.Mode = client.ExclusiveLock
	}
	if r.LockFlags&fuse.LockFlock != 0 {
		l.Kind, l.Owner = client.WholeFile, uint64(r.Handle)
	}
	return l
}

// lockIn returns the lock of a request that is about one, else nil.
func lockIn(r fuse.Request) *client.LockSpec {
	var l client.LockSpec
	switch r := r.(type) {
	case *fuse.LockRequest:
		l = lockOf(r)
	case *fuse.LockWaitRequest:
		l = lockOf((*fuse.LockRequest)(r))
	case *fuse.UnlockRequest:
		l = lockOf((*fuse.LockRequest)(r))
	case *fuse.QueryLockRequest:
		l = lockOf(&fuse.LockRequest{LockOwner: r.LockOwner, Lock: r.Lock, LockFlags: r.LockFlags, Handle: r.Handle})
	default:
		return nil
	}
	return &l
}

// setLock answers SETLK and SETLKW.
func (s *Server) setLock(ctx context.Context, r *fuse.LockRequest, wait bool) error {
	h, err := s.file(r.Handle)
	if err != nil {
		return err
	}
	l := lockOf(r)
	if l.Kind == client.WholeFile {
		h.flocked.Store(true)
	}
	s.owners.record(h, r.Handle, r.LockOwner, l.Kind == client.WholeFile)
	if err := s.owners.awaitReleases(ctx, h.inode); err != nil {
		return err
	}
	if err := h.file.SetLock(ctx, l, wait); err != nil {
		return err
	}
	// Reads through a handle would find out by themselves that the pages are old; those through a
	// mapping do not ask.
	a, shared, err := s.backend.GetAttrShared(ctx, h.inode)
	lease := s.backend.Lease(h.inode)
	// With attr_timeout the kernel may have a length from before the open, which must go, too.
	unchanged := s.attrValid == 0 && !shared && s.pages.unchanged(h.inode, lease)
	if err != nil || !unchanged && !s.pages.upToDate(&a, shared, lease) {
		s.dropPages(r.Node, h.inode)
	}
	r.Respond()
	return nil
}

// dropPages makes the kernel forget what it caches of a file; what was stored through a mapping is
// written first. It waits for the file's READ and WRITE requests.
func (s *Server) dropPages(node fuse.NodeID, inode dfs.InodeID) {
	var err error
	if s.pages.unreachable(inode) { // as of a log that several mounts append to
		err = s.invalidateAttrs(inode)
	} else {
		err = s.notifier.dropPages(node)
	}
	if errors.Is(err, errNoGuard) { // Stale pages would be worse than the risk.
		s.unguarded.Do(func() {
			s.log.Warn("the mount invalidates cached pages itself; if it is killed meanwhile, programs hang until umount -f", "error", err)
		})
		err = s.conn.InvalidateNode(node, 0, 0)
	}
	if err != nil && !errors.Is(err, fuse.ErrNotCached) {
		s.log.Debug("dropping cached pages", "inode", inode, "error", err)
	}
}

// unlock answers SETLK and SETLKW with F_UNLCK. An error of an earlier write is reported, but the
// lock goes all the same.
func (s *Server) unlock(ctx context.Context, r *fuse.LockRequest) error {
	h, err := s.file(r.Handle)
	if err != nil {
		return err
	}
	err = h.file.Flush(ctx)
	if uerr := h.file.Unlock(ctx, lockOf(r)); err == nil {
		err = uerr
	}
	if err != nil {
		return err
	}
	r.Respond()
	return nil
}

// queryLock answers GETLK.
func (s *Server) queryLock(ctx context.Context, r *fuse.QueryLockRequest) error {
	h, err := s.file(r.Handle)
	if err != nil {
		return err
	}
	if err := s.owners.awaitReleases(ctx, h.inode); err != nil {
		return err
	}
	l, err := h.file.TestLock(ctx, *lockIn(r))
	if err != nil {
		return err
	}
	out := fuse.FileLock{Type: fuse.LockUnlock}
	if l != nil {
		out = fuse.FileLock{Start: uint64(l.First), End: uint64(l.Last), Type: fuse.LockRead, PID: int32(l.PID)}
		if l.Mode == client.ExclusiveLock {
			out.Type = fuse.LockWrite
		}
	}
	r.Respond(&fuse.QueryLockResponse{Lock: out})
	return nil
}

// releaseOwner gives up the POSIX locks of a process that closes a file. It is done even when the
// process does not wait for it any more, as one that was killed does not.
func (s *Server) releaseOwner(ctx context.Context, h *fileHandle, owner fuse.LockOwner) error {
	if !s.owners.flushed(h.inode, owner) {
		return nil
	}
	done, over := make(chan error, 1), s.owners.begin(h.inode)
	s.wg.Go(func() {
		defer over()
		err := h.file.ReleaseLocks(context.WithoutCancel(ctx), client.ByteRange, uint64(owner))
		if err != nil {
			s.log.Warn("giving up locks of a file", "inode", h.inode, "error", err)
		}
		done <- err
	})
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return dfserr.Errorf(ctx.Err(), "giving up locks of inode %d", h.inode)
	}
}

// releaseHandle gives up what was locked through a handle that is gone, and by nobody else.
func (s *Server) releaseHandle(ctx context.Context, id fuse.HandleID, h *fileHandle) {
	var errs []error
	if h.flocked.Load() {
		errs = append(errs, h.file.ReleaseLocks(ctx, client.WholeFile, uint64(id)))
	}
	for _, owner := range s.owners.released(h.inode, id) {
		errs = append(errs, h.file.ReleaseLocks(ctx, client.ByteRange, uint64(owner)))
	}
	if err := errors.Join(errs...); err != nil {
		s.log.Warn("giving up locks of a file", "inode", h.inode, "error", err)
	}
}
