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
	// obeyedEvery is how often a growing index is noted on the disks. An image of a disk that is
	// younger than some of these is not told from the disk.
	obeyedEvery = 20 * time.Second
	// obeyedJump is a step that only a restored master makes: it is noted before that master is
	// obeyed.
	obeyedJump = 1 << 30
)

// obeyed is the greatest index that a master has told.
type obeyed struct {
	mu      sync.Mutex
	index   dfs.Index // guarded by mu
	noted   dfs.Index // guarded by mu: on the disks
	notedAt time.Time // guarded by mu
}

// get returns the index, 0 when no master has told any.
func (o *obeyed) get() dfs.Index {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.index
}

// load takes over what is on the disks.
func (o *obeyed) load(index dfs.Index) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.index, o.noted, o.notedAt = max(o.index, index), index, time.Now()
}

// obey refuses a master that is behind. The store must be open.
func (s *Server) obey(addr string, index dfs.Index) error {
	o := &s.obeyed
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
	jump, noted := index-o.noted > obeyedJump, o.noted
	due := index > noted && time.Since(o.notedAt) >= obeyedEvery
	if jump || due {
		o.noted, o.notedAt = index, time.Now()
	}
	o.mu.Unlock()
	switch {
	case jump:
		if err := s.store().NoteObeyed(index); err != nil {
			o.load(noted) // it is tried again
			return err
		}
	case due:
		s.start(func() { s.noteObeyed(index) }) // a heartbeat does not wait for a disk
	}
	return nil
}

// noteObeyed notes an index that may be forgotten.
func (s *Server) noteObeyed(index dfs.Index) {
	if err := s.store().NoteObeyed(index); err != nil {
		s.log.Warn("cannot note which master was obeyed", "error", err)
	}
}

// noteLast notes at the end what has not been.
func (s *Server) noteLast() {
	s.obeyed.mu.Lock()
	index, noted := s.obeyed.index, s.obeyed.noted
	s.obeyed.mu.Unlock()
	if index > noted {
		s.noteObeyed(index)
	}
}
