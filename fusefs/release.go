package fusefs

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"bazil.org/fuse"

	"dfs/internal/dfs"
)

// Nobody waits for a RELEASE, by which the last close of a file ends the locks taken through it.
// But who has seen that close return, on whatever host, must find the file free. So before another
// client is refused a lock the masters ask this mount, which reads first what the kernel has for it
// (settleLocks).
//
// The kernel holds a RELEASE back in two cases. It runs in the background, where only maxBackground
// requests are under way at a time; and while reads ahead or written pages of the file are under
// way, it is not even sent.

// maxBackground is how many requests the kernel has under way in the background.
const maxBackground = 128

// releaseTracker knows what the kernel may still have for the mount.
type releaseTracker struct {
	started, finished atomic.Int64 // requests that may run in the background: so many were read, and answered

	mu    sync.Mutex
	last  fuse.RequestID                     // guarded by mu
	marks map[fuse.RequestID]chan<- struct{} // guarded by mu: sent, and to be closed when they are read
}

// inBackground reports whether the kernel may have made a request in the background.
func inBackground(r fuse.Request) bool {
	switch r.(type) {
	case *fuse.ReadRequest, *fuse.WriteRequest, *fuse.ReleaseRequest:
		return true
	}
	return false
}

// marked is told that a mark was read.
func (c *releaseTracker) marked(r *fuse.NotifyReply) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if read := c.marks[r.ID]; read != nil {
		close(read)
		delete(c.marks, r.ID)
	}
	(&fuse.NotifyRetrieval{}).Finish(r) // which gives its buffer back
}

// mark has the kernel put a message behind those that it has for the mount, and returns when that
// has been read. The message is the answer to a question for no bytes of what is cached of a
// regular file. ErrNotCached: the kernel does not know the file any more.
func (s *Server) mark(ctx context.Context, file dfs.InodeID) error {
	read := make(chan struct{})
	c := &s.releases
	c.mu.Lock()
	c.last++
	id := c.last
	c.marks[id] = read
	c.mu.Unlock()
	_, err := s.conn.NotifyRetrieve(id, fuse.NodeID(file), 0, 0)
	if err == nil {
		select {
		case <-read:
			return nil
		case <-ctx.Done():
			err = ctx.Err()
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.marks, id)
	return err
}

// drain returns once everything has been read, and noted, that the kernel had for the mount at the
// time of the call. file is one that the kernel knows, else ErrNotCached.
func (s *Server) drain(ctx context.Context, file dfs.InodeID) error {
	for wait := time.Millisecond; ; wait *= 2 {
		over := s.releases.finished.Load()
		if err := s.mark(ctx, file); err != nil {
			return err
		}
		s.owners.reading.Lock() // others may have read a request before the mark
		begun := s.releases.started.Load()
		s.owners.reading.Unlock()
		if begun-over < maxBackground { // then none was held back when the mark was made
			return nil
		}
		select {
		case <-time.After(wait):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// awaitLockReleases returns once all locks of a file have been given up whose last close had returned at
// the time of the call. Where no descriptor has been closed since the last time, as a rule, that is
// at once.
func (s *Server) awaitLockReleases(ctx context.Context, inode dfs.InodeID) error {
	if closed := s.owners.perhapsClosed(inode); len(closed) > 0 {
		if err := s.findClosed(ctx, inode, closed); err != nil {
			return err
		}
		s.owners.stillOpen(inode, closed)
	}
	return s.owners.awaitReleases(ctx, inode)
}

// findClosed returns once the RELEASE of these handles of a file has been read, of those that had
// seen their last close at the time of the call.
func (s *Server) findClosed(ctx context.Context, inode dfs.InodeID, handles map[fuse.HandleID]int64) error {
	err := s.drain(ctx, inode)
	if err == nil {
		// Now all reads and writes are known that may hold one back.
		if err := s.awaitRunning(ctx, func(r any) bool { return transfersBy(r, handles) }); err != nil {
			return err
		}
		err = s.drain(ctx, inode)
	}
	if !errors.Is(err, fuse.ErrNotCached) {
		return err
	}
	// The kernel has no open file of it, so all are on their way.
	for id := range handles {
		for _, err := s.file(id); err == nil; _, err = s.file(id) {
			select {
			case <-time.After(time.Millisecond):
			case <-ctx.Done():
				return ctx.Err()
			}
		}
	}
	return nil
}

// transfersBy reports whether a request reads or writes a file by one of the handles.
func transfersBy(request any, handles map[fuse.HandleID]int64) (ok bool) {
	switch r := request.(type) {
	case *fuse.ReadRequest:
		_, ok = handles[r.Handle]
		return ok && !r.Dir
	case *fuse.WriteRequest:
		_, ok = handles[r.Handle]
	}
	return ok
}

// awaitRunning waits for those of the requests under way that match.
func (s *Server) awaitRunning(ctx context.Context, match func(request any) bool) error {
	var list []context.Context
	s.mu.Lock()
	for _, op := range s.running {
		if match(op.request) {
			list = append(list, op.ctx)
		}
	}
	s.mu.Unlock()
	for _, op := range list {
		select {
		case <-op.Done():
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// holder is told what the backend's attributes and names are not any more, and of questions about
// locks.
type holder struct {
	*attrTracker
	*nameTracker
	s *Server
}

// SettleLocks is settleLocks, for the backend.
func (h holder) SettleLocks(ctx context.Context, inode dfs.InodeID) error {
	return h.s.awaitLockReleases(ctx, inode)
}
