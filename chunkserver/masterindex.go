package chunkserver

import (
	"sync"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// A chunkserver tracks the highest Raft index that a master has sent it
// (docs/design/metadata.md). That index only grows, even across a restore. A master
// with a lower index is an old copy, or one that a restore has replaced, and the server rejects it.

const (
	// indexPersistInterval is how often a growing index is written to the disks. A disk image that
	// is only a few intervals old cannot be distinguished from the disk.
	indexPersistInterval = 20 * time.Second
	// restoreIndexJump is an increase that only a restore causes. The server persists such an index
	// before it accepts that master.
	restoreIndexJump = 1 << 30
)

// masterIndex is the highest index that a master has sent.
type masterIndex struct {
	mu          sync.Mutex
	index       dfs.Index // guarded by mu
	persisted   dfs.Index // guarded by mu: the index on the disks
	persistedAt time.Time // guarded by mu
}

// get returns the index, or 0 if no master has sent one.
func (o *masterIndex) get() dfs.Index {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.index
}

// load adopts the index that is stored on the disks.
func (o *masterIndex) load(index dfs.Index) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.index, o.persisted, o.persistedAt = max(o.index, index), index, time.Now()
}

// checkMasterIndex rejects a master whose index is below the highest seen. The store must be open.
func (s *Server) checkMasterIndex(addr string, index dfs.Index) error {
	o := &s.masterIndex
	o.mu.Lock()
	if index == 0 { // a master that is being restored has no index yet
		o.mu.Unlock()
		return nil
	}
	if index < o.index {
		known := o.index
		o.mu.Unlock()
		return dfserr.Errorf(dfserr.ErrUnavailable,
			"the master at %s is at index %d, but this chunkserver has seen a master at index %d: "+
				"that master is an old copy or was replaced by a restored one; stop it",
			addr, index, known)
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
			o.load(persisted) // so that the next heartbeat retries
			return err
		}
	case due:
		s.start(func() { s.persistMasterIndex(index) }) // heartbeats must not wait for a disk
	}
	return nil
}

// persistMasterIndex writes an index whose loss is tolerable, so it only logs a failure.
func (s *Server) persistMasterIndex(index dfs.Index) {
	if err := s.store().PersistMasterIndex(index); err != nil {
		s.log.Warn("cannot record the highest master index", "error", err)
	}
}

// flushMasterIndex persists the latest index at shutdown.
func (s *Server) flushMasterIndex() {
	s.masterIndex.mu.Lock()
	index, persisted := s.masterIndex.index, s.masterIndex.persisted
	s.masterIndex.mu.Unlock()
	if index > persisted {
		s.persistMasterIndex(index)
	}
}
