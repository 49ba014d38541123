package chunkserver

import (
	"context"
	"slices"
	"time"

	"dfs/chunkserver/store"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// A log's commit point is saved only with a later record or the footer, so a crash can take it. The
// store then cannot repair the last mutations, or free what they have overwritten.

// relearnInterval is how often the server tries again to learn a commit point.
const relearnInterval = time.Minute

// learnCommit returns a view in which the store knows that the whole log is committed.
func (c *chunk) learnCommit(ctx context.Context) (view, error) {
	v, err := c.readable(ctx, 0)
	if err != nil {
		return v, err
	}
	if v.primary {
		return v, v.rep.SetCommitted(v.committed)
	}
	upTo, err := v.rep.DirtyUpTo(0, dfs.MaxChunkSize)
	if err == nil && upTo != 0 {
		err = c.confirmCommit(ctx, v, upTo)
	}
	return v, err
}

// learnCommits learns the commit points for which compactions wait, until the server stops.
func (s *Server) learnCommits(st *store.Store) {
	var failed []dfs.ChunkID
	retriedAt := time.Now()
	s.repeat(idleInterval, func() {
		due := st.TakeUncommitted()
		if time.Since(retriedAt) >= relearnInterval {
			due, failed, retriedAt = append(due, failed...), nil, time.Now()
		}
		slices.Sort(due)
		for _, id := range slices.Compact(due) {
			if r, err := st.Replica(id); err != nil || r.Discarded() {
				continue
			}
			if err := s.learnCommitOf(id); err != nil {
				s.log.Debug("cannot learn the commit point that a compaction needs; will retry", "chunk", id, "error", err)
				failed = append(failed, id)
			}
		}
	})
}

func (s *Server) learnCommitOf(id dfs.ChunkID) error {
	c, err := s.chunks.acquire(id)
	if err != nil {
		return err
	}
	defer s.chunks.release(c)
	ctx, cancel := context.WithTimeout(s.ctx, busyFactor*s.cfg.StallTimeout)
	defer cancel()
	// The first call may only activate the chunk, and then the store learns nothing from it.
	for range maxTries {
		v, err := c.learnCommit(ctx)
		if err != nil {
			return err
		}
		if upTo, err := v.rep.DirtyUpTo(0, dfs.MaxChunkSize); upTo == 0 || err != nil {
			return err
		}
	}
	return dfserr.Errorf(dfserr.ErrBusy, "the log still has uncommitted mutations")
}
