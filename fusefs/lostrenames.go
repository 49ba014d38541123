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
	thread uint32
	began  time.Time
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
func (r *recentRenames) check(at kcache.Location, thread uint32, harmless func() bool, lost func(since time.Time) (bool, error)) error {
	r.mu.Lock()
	one := r.names.Peek(at)
	r.mu.Unlock()
	if one.thread != thread || time.Since(one.began) > renameMemory || harmless() {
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

// mayUnlink returns an error if a request must not remove or replace a name.
func (s *Server) mayUnlink(ctx context.Context, h *fuse.Header, at kcache.Location) error {
	return s.mayDestroy(ctx, h, at, 0)
}

// mayEmpty returns an error if a request must not empty a file.
func (s *Server) mayEmpty(ctx context.Context, h *fuse.Header, inode dfs.InodeID) error {
	return s.mayDestroy(ctx, h, s.renames.lastOf(h.Pid), inode)
}

// mayDestroy returns an error if a request must not destroy the file that has a name. Unless victim
// is 0, the request affects only that inode.
func (s *Server) mayDestroy(ctx context.Context, h *fuse.Header, at kcache.Location, victim dfs.InodeID) error {
	b, ok := s.backend.(*sdk)
	if !ok {
		return nil
	}
	parent := s.inodeOf(at.Parent)
	harmless := func() bool {
		a, absent, known := b.Inodes.LookupKnown(h.Uid, parent, []byte(at.Name))
		return known && (absent || victim != 0 && a.Inode != victim)
	}
	return s.renames.check(at, h.Pid, harmless, func(since time.Time) (bool, error) {
		return b.RenameLost(ctx, parent, at.Name, since)
	})
}
