// Package losses counts and lists the files that have lost writes, and removes the records that are
// no longer needed (docs/design/power-failures.md).
//
// A file is listed while it has a name, and a LossRecord that no administrator has acknowledged.
// The record outlasts both, because a client that has kept its power learns of the loss from it.
//
// The Service keeps a summary of each record in memory, and reads a file again only after a command
// has changed it. A poll of the cluster's health therefore costs nothing for the others.
//
// # Locks
//
// Service.filesMu is held while the state is read, and comes before Service.mu. That one is a leaf,
// and Raft's goroutine takes it.
package losses

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/master/fsm"
	dfsv1 "dfs/proto/dfs/v1"
)

const (
	pruneInterval = time.Minute
	// retention is the age at which an acknowledged record is removed.
	retention = 30 * 24 * time.Hour
	// batchSize is the most files in one command.
	batchSize = 1024
)

// Term is what a Service needs of term.Term.
type Term interface {
	View() (*fsm.View, error)
	Read(ctx context.Context, minIndex uint64) (*fsm.View, error)
	Propose(ctx context.Context, cmd *dfsv1.Command) (*dfsv1.Result, error)
	Now() time.Time
}

// Service follows the records of lost writes during one term. It is safe for concurrent use.
type Service struct {
	term Term
	log  hclog.Logger

	filesMu sync.Mutex
	// listed has the directories in which each listed file has names. They are nil until a restored
	// master has counted the names.
	listed   map[dfs.InodeID][]dfs.InodeID // guarded by filesMu
	removeAt map[dfs.InodeID]time.Time     // guarded by filesMu: for acknowledged records, and those of freed files

	mu      sync.Mutex
	watched map[dfs.InodeID]bool      // guarded by mu: the files that may have a record
	changed map[dfs.InodeID]dfs.Index // guarded by mu: those to read again, with the index of their last change
}

// New returns the Service of a term. The caller must pass each later change to Changed.
func New(t Term, log hclog.Logger) (*Service, error) {
	v, err := t.View()
	if err != nil {
		return nil, err
	}
	defer v.Close()
	s := &Service{
		term: t, log: log, listed: map[dfs.InodeID][]dfs.InodeID{}, removeAt: map[dfs.InodeID]time.Time{},
		watched: map[dfs.InodeID]bool{}, changed: map[dfs.InodeID]dfs.Index{},
	}
	return s, v.Losses(func(id dfs.InodeID) { s.watched[id], s.changed[id] = true, 0 })
}

// Changed follows a command. It must be called before any view shows the effects.
func (s *Service) Changed(c fsm.Change) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, id := range c.Losses {
		s.watched[id], s.changed[id] = true, c.Index
	}
	for _, id := range c.Touched {
		if s.watched[id] {
			s.changed[id] = c.Index
		}
	}
}

// withFiles brings listed and removeAt up to date, and calls fn with filesMu held. It gives fn the
// index at which they are valid.
func (s *Service) withFiles(fn func(dfs.Index)) error {
	s.filesMu.Lock()
	defer s.filesMu.Unlock()
	v, err := s.term.View()
	if err != nil {
		return err
	}
	defer v.Close()
	s.mu.Lock()
	ids := slices.Collect(maps.Keys(s.changed))
	s.mu.Unlock()
	slices.Sort(ids)
	for _, id := range ids {
		if err := s.readLocked(v, id); err != nil {
			return err
		}
	}
	fn(v.Index())
	return nil
}

// readLocked reads a changed file again. The caller holds filesMu.
func (s *Service) readLocked(v *fsm.View, id dfs.InodeID) error {
	loss, err := v.LossOf(id)
	if err != nil {
		return err
	}
	n, exists, err := v.Inode(id)
	if err != nil {
		return err
	}
	delete(s.listed, id)
	delete(s.removeAt, id)
	switch {
	case loss == nil:
	case !exists:
		s.removeAt[id] = time.Time{}
	case loss.GetAcknowledged():
		s.removeAt[id] = time.Unix(0, loss.GetTimeNs()).Add(retention)
	case n.Nlink > 0:
		dirs, known := v.Records().DirsWithNames(id, &n, dfs.LinkMax)
		if err := v.Records().Err(); err != nil || !known { // the count of names reports no changes
			s.listed[id] = nil
			return err
		}
		s.listed[id] = dirs
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.changed[id] <= v.Index() {
		if delete(s.changed, id); loss == nil {
			delete(s.watched, id)
		}
	}
	return nil
}

// Count returns the number of listed files.
func (s *Service) Count() (n int64, err error) {
	err = s.withFiles(func(dfs.Index) { n = int64(len(s.listed)) })
	return n, err
}

// Run removes the records that are no longer needed, until ctx ends.
func (s *Service) Run(ctx context.Context) {
	for async.Sleep(ctx, pruneInterval) == nil {
		if err := s.prune(ctx); err != nil {
			s.log.Debug("cannot remove old records of lost writes", "error", err)
		}
	}
}

func (s *Service) prune(ctx context.Context) error {
	var ids []dfs.InodeID
	var upTo dfs.Index
	now := s.term.Now()
	err := s.withFiles(func(index dfs.Index) {
		upTo = index
		for id, at := range s.removeAt {
			if at.Before(now) {
				ids = append(ids, id)
			}
		}
	})
	if err != nil {
		return err
	}
	return s.forget(ctx, ids, upTo, false)
}

// forget removes or acknowledges the records of files, except for losses after an index.
func (s *Service) forget(ctx context.Context, ids []dfs.InodeID, upTo dfs.Index, acknowledge bool) error {
	slices.Sort(ids)
	for batch := range slices.Chunk(dfs.Recast[uint64](ids), batchSize) {
		cmd := &dfsv1.ForgetLossesCommand{Inodes: batch, UpTo: uint64(upTo), Acknowledge: acknowledge}
		if _, err := s.term.Propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_ForgetLosses{ForgetLosses: cmd}}); err != nil {
			return err
		}
	}
	return nil
}
