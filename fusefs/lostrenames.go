package fusefs

import (
	"context"
	"sync"
	"time"

	"bazil.org/fuse"

	"dfs/fusefs/internal/kcache"
	"dfs/internal/dfserr"
	"dfs/internal/lru"
)

// An editor renames a file to its backup, and writes a new one. If that fails, it removes the new
// file, and renames the backup back. But if the write has failed because the mount's write-back was
// lost, the rename was lost too, and the editor would remove the only good version. So a thread
// cannot remove or replace a name that has come back after it renamed the file away.

const (
	// The mount remembers the latest maxRenames, each for renameMemory.
	maxRenames   = 4096
	renameMemory = 10 * time.Minute
)

// recentRenames has the old names of recent renames. The zero value is empty.
type recentRenames struct {
	mu    sync.Mutex
	names lru.Map[kcache.Location, recentRename] // guarded by mu
}

type recentRename struct {
	thread uint32
	began  time.Time
}

func (r *recentRenames) add(old kcache.Location, one recentRename) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.names.PutWithin(maxRenames, old, one)
}

// check returns an error if a thread has renamed a file away from a name, and lost reports that the
// rename was lost.
func (r *recentRenames) check(at kcache.Location, thread uint32, lost func(since time.Time) (bool, error)) error {
	r.mu.Lock()
	one := r.names.Peek(at)
	r.mu.Unlock()
	if one.thread != thread || time.Since(one.began) > renameMemory {
		return nil
	}
	isLost, err := lost(one.began)
	if isLost {
		return dfserr.Errorf(dfserr.ErrBehindLost, "%q is the file that this program has renamed", at.Name)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if err == nil && r.names.Peek(at) == one {
		r.names.Delete(at)
	}
	return err
}

// mayUnlink returns an error if a request must not remove or replace a name.
func (s *Server) mayUnlink(ctx context.Context, h *fuse.Header, at kcache.Location) error {
	b, ok := s.backend.(*sdk)
	if !ok {
		return nil
	}
	parent := s.inodeOf(at.Parent)
	return s.renames.check(at, h.Pid, func(since time.Time) (bool, error) {
		if _, absent, known := b.LookupKnown(h.Uid, parent, []byte(at.Name)); known && absent {
			return false, nil // Nothing is destroyed, so a rename back need not wait for a commit.
		}
		return b.RenameLost(ctx, parent, at.Name, since)
	})
}
