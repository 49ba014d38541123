package fusefs

import (
	"context"
	"errors"
	"maps"
	"sync"

	"bazil.org/fuse"

	"dfs/client"
	"dfs/fusefs/internal/kcache"
	"dfs/fusefs/internal/wire"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/statefile"
)

// The cluster manages locks. The kernel forwards flock(2), fcntl(2) and the implicit unlock of a
// close, and keeps no lock state itself.
//
// A flock lock belongs to the open file. Its owner is the mount's handle number, because the kernel
// may reuse its own owner id before the RELEASE arrives. A POSIX lock belongs to the process, which
// the kernel identifies by its descriptor table; the FLUSH of any close of the file releases it.
// Open file description locks (F_OFD_SETLK) look the same, but no FLUSH names their owner, so they
// end with the RELEASE of the handle through which they were taken.
//
// release.go handles releases that are still in flight when a lock is refused, on this host or
// another.

// lockOwners records which owners may hold POSIX locks, and through which handles they took them.
//
// It also tracks the files whose locks are being released. The kernel does not wait for the reply
// to a RELEASE, and a killed process does not wait for the reply to its FLUSH. Yet a program that
// locks the file after that process has exited must find it free. So a lock request waits for the
// releases that were read before it.
type lockOwners struct {
	reading sync.RWMutex // read-locked from before a request is read until its releases are registered; taken before mu

	saved *statefile.Table // has a record for each entry in of, until its locks are released

	mu      sync.Mutex
	closing map[dfs.InodeID]*closing // guarded by mu

	of      map[dfs.InodeID]map[fuse.LockOwner]ownerHandles // guarded by mu; has no empty maps
	through map[dfs.InodeID]map[fuse.HandleID]*fileHandle   // guarded by mu: handles that may hold locks of either kind; has no empty maps
}

// ownerHandles are the handles through which an owner has taken locks, with their saved records.
type ownerHandles map[fuse.HandleID]statefile.Record

// closing counts the lock releases in progress on a file.
type closing struct {
	n    int           // guarded by lockOwners.mu
	done chan struct{} // closed when n has become 0
}

func newLockOwners(saved *statefile.Table) *lockOwners {
	return &lockOwners{
		saved:   saved,
		closing: map[dfs.InodeID]*closing{}, of: map[dfs.InodeID]map[fuse.LockOwner]ownerHandles{},
		through: map[dfs.InodeID]map[fuse.HandleID]*fileHandle{},
	}
}

// begin records a lock release on a file that lasts until done is called.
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

// releasingFiles returns the files for which awaitReleases would wait.
func (o *lockOwners) releasingFiles() map[dfs.InodeID]*closing {
	o.reading.Lock()
	defer o.reading.Unlock()
	o.mu.Lock()
	defer o.mu.Unlock()
	return maps.Clone(o.closing)
}

// awaitReleases waits until no lock release is in progress on a file.
func (o *lockOwners) awaitReleases(ctx context.Context, inode dfs.InodeID) error {
	o.reading.Lock() // other readers may still hold a request from before the caller's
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

// record registers a handle that is about to take a lock, and for a POSIX lock also its owner.
func (o *lockOwners) record(h *fileHandle, handle fuse.HandleID, owner fuse.LockOwner, flock bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.lockedThroughLocked(h, handle)
	if flock {
		h.flocked.Store(true)
		h.saved.Set(handleFlocked, 1)
		return
	}
	handles := o.handlesLocked(h.inode, owner)
	if _, ok := handles[handle]; !ok {
		handles[handle] = o.saved.Add(uint64(handle), uint64(owner), uint64(h.inode))
	}
}

func (o *lockOwners) lockedThroughLocked(h *fileHandle, handle fuse.HandleID) {
	if o.through[h.inode] == nil {
		o.through[h.inode] = map[fuse.HandleID]*fileHandle{}
	}
	o.through[h.inode][handle] = h
}

// handlesLocked returns an owner's entry, which the caller must not leave empty.
func (o *lockOwners) handlesLocked(inode dfs.InodeID, owner fuse.LockOwner) ownerHandles {
	if o.of[inode] == nil {
		o.of[inode] = map[fuse.LockOwner]ownerHandles{}
	}
	if o.of[inode][owner] == nil {
		o.of[inode][owner] = ownerHandles{}
	}
	return o.of[inode][owner]
}

// flushed forgets an owner that has closed the file. If the owner may have locks, it returns the
// records to remove after their release.
func (o *lockOwners) flushed(inode dfs.InodeID, owner fuse.LockOwner) ownerHandles {
	o.mu.Lock()
	defer o.mu.Unlock()
	handles := o.of[inode][owner]
	for _, saved := range handles {
		saved.Set(ownerClosed, 1) // The FLUSH may be answered before the release, and is then not resent.
	}
	o.forgetLocked(inode, owner)
	return handles
}

// releasing reports whether any lock release is in progress.
func (o *lockOwners) releasing() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return len(o.closing) > 0
}

// perhapsClosed returns the handles of a file that were used for locking and may have had their
// last close, each with its count of closes.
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

// stillOpen records, for those handles that still exist, that the counted closes were not their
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
// The caller removes the records after it has released those locks.
func (o *lockOwners) released(inode dfs.InodeID, handle fuse.HandleID) (owners []fuse.LockOwner, records []statefile.Record) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if delete(o.through[inode], handle); len(o.through[inode]) == 0 {
		delete(o.through, inode)
	}
	for owner, handles := range o.of[inode] {
		saved, ok := handles[handle]
		if !ok {
			continue
		}
		records = append(records, saved)
		if delete(handles, handle); len(handles) == 0 {
			owners = append(owners, owner)
			o.forgetLocked(inode, owner)
		}
	}
	return owners, records
}

func (o *lockOwners) forgetLocked(inode dfs.InodeID, owner fuse.LockOwner) {
	if delete(o.of[inode], owner); len(o.of[inode]) == 0 {
		delete(o.of, inode)
	}
}

// lockOf converts the kernel's lock.
func lockOf(r *fuse.LockRequest) client.LockSpec {
	l := client.LockSpec{
		Kind: client.ByteRange, Owner: uint64(r.LockOwner), PID: uint32(r.Lock.PID),
		First: int64(min(r.Lock.Start, client.LastByte)), Last: int64(min(r.Lock.End, client.LastByte)),
	}
	if r.Lock.Type == fuse.LockWrite {
		l.Mode = client.ExclusiveLock
	}
	if r.LockFlags&fuse.LockFlock != 0 || isStreamLock(r) {
		l.Kind, l.Owner, l.First, l.Last = client.WholeFile, uint64(r.Handle), 0, client.LastByte
	}
	return l
}

// lockIn returns the lock that a request refers to, or nil.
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
	s.owners.record(h, r.Handle, r.LockOwner, l.Kind == client.WholeFile)
	if isStreamLock(r) {
		h.stream.Store(true)
		h.saved.Or(handleFlags, handleStream)
	}
	if err := s.owners.awaitReleases(ctx, h.inode); err != nil {
		return err
	}
	if err := h.file.SetLock(ctx, l, wait); err != nil {
		return err
	}
	// A read through a handle would detect stale pages by its GETATTR, but a read through a mapping
	// sends none.
	a, shared, err := s.backend.GetAttrShared(ctx, h.inode)
	if err == nil {
		err = s.refresh(ctx, s.answerFor(kcache.ForRead, r.Pid, &a, shared))
	}
	if err != nil { // The lock is granted all the same.
		s.dropPages(h.inode)
	}
	s.pages.Locked(h.inode)
	if s.opts.attrValid > 0 {
		s.voidReplies(h.inode)
	}
	s.sendBytes(r, nil)
	return nil
}

// unlock answers SETLK and SETLKW with F_UNLCK. It reports the error of an earlier write, but
// releases the lock regardless.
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
	s.sendBytes(r, nil)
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
	s.send(&r.Header, wire.LockReply(out))
	return nil
}

// releaseOwner releases the POSIX locks of a process that closes a file. The release continues even
// if the process stops waiting because it was killed.
func (s *Server) releaseOwner(ctx context.Context, h *fileHandle, owner fuse.LockOwner) error {
	done := s.beginReleaseOwner(ctx, h, owner)
	if done == nil {
		return nil
	}
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return dfserr.Errorf(ctx.Err(), "releasing the locks of inode %d", h.inode)
	}
}

// releaseAbandonedLocked is releaseOwner for a FLUSH that fails without running. close(2) ends a
// process's locks even then. It does not wait.
func (s *Server) releaseAbandonedLocked(ctx context.Context, r *fuse.FlushRequest) {
	if h := s.files[r.Handle]; h != nil {
		h.closes.Add(1)
		s.beginReleaseOwner(ctx, h, r.LockOwner)
	}
}

// beginReleaseOwner returns a channel for the result of the release, or nil if there are no locks.
func (s *Server) beginReleaseOwner(ctx context.Context, h *fileHandle, owner fuse.LockOwner) <-chan error {
	handles := s.owners.flushed(h.inode, owner)
	if handles == nil {
		return nil
	}
	done, over := make(chan error, 1), s.owners.begin(h.inode)
	s.wg.Go(func() {
		defer over()
		err := h.file.ReleaseLocks(context.WithoutCancel(ctx), client.ByteRange, uint64(owner))
		if err != nil {
			s.log.Warn("cannot release a file's locks", "inode", h.inode, "error", err)
		}
		for _, saved := range handles {
			s.owners.saved.Remove(saved)
		}
		done <- err
	})
	return done
}

// releaseHandle releases the locks that were held only through a handle that is now closed. It
// then removes the handle from the state file, so that a successor would finish the job.
func (s *Server) releaseHandle(ctx context.Context, id fuse.HandleID, h *fileHandle) {
	var errs []error
	if h.flocked.Load() {
		errs = append(errs, h.file.ReleaseLocks(ctx, client.WholeFile, uint64(id)))
	}
	owners, records := s.owners.released(h.inode, id)
	for _, owner := range owners {
		errs = append(errs, h.file.ReleaseLocks(ctx, client.ByteRange, uint64(owner)))
	}
	for _, saved := range records {
		s.owners.saved.Remove(saved)
	}
	s.saved.handles.Remove(h.saved)
	if err := errors.Join(errs...); err != nil {
		s.log.Warn("cannot release a file's locks", "inode", h.inode, "error", err)
	}
}
