package fusefs

import (
	"context"
	"errors"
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
	lastLoss uint64 // Backend.LastLoss at that time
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

// find returns the record of a rename by which a thread has recently given up a name.
func (r *recentRenames) find(old kcache.Location, thread uint32) (recentRename, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	one := r.names.Peek(old)
	return one, one.thread == thread && time.Since(one.began) <= renameMemory
}

// forget drops the record of a rename, unless a later one has replaced it.
func (r *recentRenames) forget(old kcache.Location, one recentRename) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.names.Peek(old) == one {
		r.names.Delete(old)
	}
}

// beginRename returns the record of a rename that is about to be made.
func (s *Server) beginRename(h *fuse.Header) recentRename {
	return recentRename{thread: h.Pid, began: time.Now(), lastLoss: s.backend.LastLoss()}
}

// mayUnlink returns an error if a request must not remove or replace a name.
func (s *Server) mayUnlink(ctx context.Context, h *fuse.Header, at kcache.Location) error {
	one, renamed := s.renames.find(at, h.Pid)
	if !renamed {
		return nil
	}
	if _, absent, known := s.backend.LookupKnown(h.Uid, s.inodeOf(at.Parent), []byte(at.Name)); known && absent {
		return nil
	}
	return s.confirmRename(ctx, at, one)
}

// mayEmpty returns an error if a request must not empty a file. A thread can find a file under its
// old name only after the loss, so this need not wait for a pending rename.
func (s *Server) mayEmpty(ctx context.Context, h *fuse.Header, inode dfs.InodeID) error {
	at := s.renames.lastOf(h.Pid)
	one, renamed := s.renames.find(at, h.Pid)
	if !renamed || s.backend.LastLoss() == one.lastLoss {
		return nil
	}
	a, err := s.backend.Lookup(ctx, s.caller(h), s.inodeOf(at.Parent), []byte(at.Name))
	if errors.Is(err, dfserr.ErrNotExist) || err == nil && a.Inode != inode {
		return nil
	}
	return s.confirmRename(ctx, at, one)
}

// confirmRename waits for the commit of a rename, and returns an error if it was lost.
func (s *Server) confirmRename(ctx context.Context, old kcache.Location, one recentRename) error {
	lost, err := s.backend.RenameLost(ctx, s.inodeOf(old.Parent), old.Name, one.began)
	if err != nil {
		return err
	}
	if lost {
		return dfserr.Errorf(dfserr.ErrBehindLost, "%q is the file that this program has renamed", old.Name)
	}
	s.renames.forget(old, one)
	return nil
}
