package chunkserver

import (
	"sync"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// Which master this server obeys (docs/adr/0037-backup-and-restore.md). The index of a cluster's
// master only grows, also by a restore. One that is behind what another has said here is an old
// copy, or the one that was replaced.

const (
	// indexPersistInterval is how often a growing index is noted on the disks. An image of a disk that is
	// younger than some of these is not told from the disk.
	indexPersistInterval = 20 * time.Second
	// restoreIndexJump is a step that only a restored master makes: it is noted before that master is
	// obeyed.
	restoreIndexJump = 1 << 30
)

// masterIndex is the greatest index that a master has told.
type masterIndex struct {
	mu          sync.Mutex
	index       dfs.Index // guarded by mu
	persisted   dfs.Index // guarded by mu: on the disks
	persistedAt time.Time // guarded by mu
}

// get returns the index, 0 when no master has told any.
func (o *masterIndex) get() dfs.Index {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.index
}

// load takes over what is on the disks.
func (o *masterIndex) load(index dfs.Index) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.index, o.persisted, o.persistedAt = max(o.index, index), index, time.Now()
}

// checkMasterIndex refuses a master that is behind. The store must be open.
func (s *Server) checkMasterIndex(addr string, index dfs.Index) error {
	o := &s.masterIndex
	o.mu.Lock()
	if index == 0 { // it is of a release that does not tell
		o.mu.Unlock()
		return nil
	}
	if index < o.index {
		known := o.index
		o.mu.Unlock()
		return dfserr.Errorf(dfserr.ErrUnavailable, "the master at %s is at index %d, and a master at index %d was obeyed here: it is an old copy, or was replaced by a restored one; stop it", addr, index, known)
	}
	o.index = index
	s.runningSince.CompareAndSwap(0, uint64(index))
	jump, persisted := index-o.persisted > restoreIndexJump, o.persisted
	due := index > persisted && time.Since(o.persistedAt) >= indexPersistInterval
	if jump || due {
		o.persisted, o.persistedAt = index, time.Now()
	}
	o.mu.Unlock()
	switch {
	case jump:
		if err := s.store().PersistMasterIndex(index); err != nil {
			o.load(persisted) // it is tried again
			return err
		}
	case due:
		s.start(func() { s.persistMasterIndex(index) }) // a heartbeat does not wait for a disk
	}
	return nil
}

// persistMasterIndex notes an index that may be forgotten.
func (s *Server) persistMasterIndex(index dfs.Index) {
	if err := s.store().PersistMasterIndex(index); err != nil {
		s.log.Warn("cannot note which master was obeyed", "error", err)
	}
}

// flushMasterIndex notes at the end what has not been.
func (s *Server) flushMasterIndex() {
	s.masterIndex.mu.Lock()
	index, persisted := s.masterIndex.index, s.masterIndex.persisted
	s.masterIndex.mu.Unlock()
	if index > persisted {
		s.persistMasterIndex(index)
	}
}
