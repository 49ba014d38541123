package fusefs

import (
	"context"
	"sync"
	"time"

	"bazil.org/fuse"

	"dfs/fusefs/internal/kcache"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/lru"
)

// An editor renames a file to its backup, and writes a new one. If that fails, it removes the new
// file, and renames the backup back. But if the write has failed because the mount's write-back was
// lost, the rename was lost too, and the editor would remove the only good version. So a thread
// cannot remove or replace a name that has come back after it renamed the file away. Nor can it
// empty the file of its last rename, which it would take for a new one.

const (
	// The mount remembers the latest maxRenames, each for renameMemory.
	maxRenames   = 4096
	renameMemory = 10 * time.Minute
)

// recentRenames has the old names of recent renames. The zero value is empty.
type recentRenames struct {
	mu     sync.Mutex
	names  lru.Map[kcache.Location, recentRename] // guarded by mu
	latest lru.Map[uint32, kcache.Location]       // guarded by mu; by thread
}

type recentRename struct {
	thread   uint32
	began    time.Time
	lastLoss uint64 // client.Inodes.LastLoss at that time
}

func (r *recentRenames) add(old kcache.Location, one recentRename) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.names.PutWithin(maxRenames, old, one)
	r.latest.PutWithin(maxRenames, one.thread, old)
}

// lastOf returns the old name of a thread's last rename, or the zero Location.
func (r *recentRenames) lastOf(thread uint32) kcache.Location {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.latest.Peek(thread)
}

// check returns an error if a thread has renamed a file away from a name, and lost reports that the
// rename was lost. That waits for a commit, so check first asks whether the request is harmless.
func (r *recentRenames) check(at kcache.Location, thread uint32, harmless func(recentRename) bool, lost func(since time.Time) (bool, error)) error {
	r.mu.Lock()
	one := r.names.Peek(at)
	r.mu.Unlock()
	if one.thread != thread || time.Since(one.began) > renameMemory || harmless(one) {
		return nil
	}
	isLost, err := lost(one.began)
	if isLost {
		return dfserr.Errorf(dfserr.ErrBehindLost, "%q is the file that this program has renamed", at.Name)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if err == nil && r.names.Peek(at) == one { // The rename is committed.
		r.names.Delete(at)
	}
	return err
}

// beginRename returns the record of a rename that is about to be made.
func (s *Server) beginRename(h *fuse.Header) recentRename {
	one := recentRename{thread: h.Pid, began: time.Now()}
	if b, ok := s.backend.(*sdk); ok {
		one.lastLoss = b.LastLoss()
	}
	return one
}

// mayUnlink returns an error if a request must not remove or replace a name.
func (s *Server) mayUnlink(ctx context.Context, h *fuse.Header, at kcache.Location) error {
	return s.checkRename(ctx, h, at, func(b *sdk, _ recentRename) bool {
		_, absent, known := b.LookupKnown(h.Uid, s.inodeOf(at.Parent), []byte(at.Name))
		return known && absent
	})
}

// mayEmpty returns an error if a request must not empty a file. A thread can find a file under its
// old name only after the loss, so this need not wait for a pending rename.
func (s *Server) mayEmpty(ctx context.Context, h *fuse.Header, inode dfs.InodeID) error {
	at := s.renames.lastOf(h.Pid)
	return s.checkRename(ctx, h, at, func(b *sdk, one recentRename) bool {
		if b.LastLoss() == one.lastLoss {
			return true
		}
		a, err := b.Lookup(ctx, s.caller(h), s.inodeOf(at.Parent), []byte(at.Name))
		return err != nil || a.Inode != inode
	})
}

// checkRename is recentRenames.check for a request.
func (s *Server) checkRename(ctx context.Context, h *fuse.Header, at kcache.Location, harmless func(*sdk, recentRename) bool) error {
	b, ok := s.backend.(*sdk)
	if !ok {
		return nil
	}
	return s.renames.check(at, h.Pid,
		func(one recentRename) bool { return harmless(b, one) },
		func(since time.Time) (bool, error) { return b.RenameLost(ctx, s.inodeOf(at.Parent), at.Name, since) })
}
