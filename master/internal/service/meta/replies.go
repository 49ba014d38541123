package meta

import (
	"context"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/master/fsm"
	"dfs/master/internal/clientstate/coherence"
	"dfs/master/internal/term"
)

// AwaitDeps waits until no client can contradict the reply from its cache.
func (s *Service) AwaitDeps(ctx context.Context, d *term.Deps) error {
	if err := s.awaitOldLeases(ctx, d); err != nil {
		return err
	}
	if s.Coherence.NoneBlocked() {
		return nil
	}
	return s.awaitRecalls(ctx, d.Commands(), d.InodesRead())
}

// awaitRecalls waits for the recalls and truncations that concern the given commands and inodes.
func (s *Service) awaitRecalls(ctx context.Context, commands []dfs.Index, inodes []dfs.InodeID) error {
	for _, w := range s.Coherence.Waits(commands, inodes) {
		if err := awaitOver(ctx, w.Done(), s.Coherence.Expire); err != nil {
			return err
		}
	}
	return nil
}

// awaitOver waits until over is closed. Meanwhile it calls look to handle timeouts: once
// immediately, and again after each delay that look returns.
func awaitOver(ctx context.Context, over <-chan struct{}, look func(now time.Time) (again time.Duration)) error {
	for {
		if is, err := async.WaitFor(ctx, over, look(time.Now())); is || err != nil {
			return err
		}
	}
}

// Changed reports a command's effects to the coherence table and the watchers. Raft's apply
// goroutine calls it before the effects become visible.
func (s *Service) Changed(c fsm.Change) {
	h := c.Header
	change := coherence.Change{
		Index: c.Index, Touched: c.Touched, Read: c.Read, Truncated: c.Truncated, Tail: c.Tail, Grants: c.Grants,
		By: coherence.Author{Session: dfs.SessionID(h.GetSession()), Stream: h.GetCache(), Covers: h.GetCovers(), All: c.Own},
	}
	if c.Tail != 0 {
		change.SoleWriter = s.sessions.SoleWriter(c.Tail)
	}
	if len(c.Accesses) > 0 {
		change.By.Session = c.By
		for _, a := range c.Accesses {
			change.Accesses = append(change.Accesses, coherence.Access{Inode: dfs.InodeID(a.GetInode()), AtNs: a.GetAtNs()})
		}
	}
	s.fates.set(writesRecorded, c.Recorded)
	s.Coherence.Changed(change, time.Now())
	s.watchers.changed(c.Touched)
}

// waitOutOldLeases waits until the cache leases of earlier terms have expired.
func (s *Service) waitOutOldLeases(ctx context.Context) {
	if over, err := async.WaitFor(ctx, s.Coherence.Ready(), dfs.CacheWait); !over && err == nil {
		s.Coherence.EndGracePeriod()
	}
}

// EndTruncations ends the truncations that a reply depends on. After a failed call, chunkservers
// may still serve the truncated bytes to clients that have cached the chunks' locations. Replies
// about the file are then held until those locations expire, unless a retry finishes the truncation
// earlier.
func (s *Service) EndTruncations(d *term.Deps, failed bool) {
	if s.Coherence.NoneBlocked() {
		return
	}
	commands := d.Commands()
	if !failed || !s.Coherence.Truncating(commands) {
		s.Coherence.EndTruncations(commands, false)
		return
	}
	s.Go(func(ctx context.Context) {
		if err := async.Sleep(ctx, coherence.MaxLocationAge); err == nil {
			s.Coherence.EndTruncations(commands, true)
		}
	})
}

// waitOutOldTruncations ends the truncations that the previous leader left unfinished. Once that
// leader's serving leases have expired, each chunkserver asks before it serves truncated bytes.
func (s *Service) waitOutOldTruncations(ctx context.Context) {
	if s.replicas.Fleet.AwaitFormerLeases(ctx) == nil {
		s.Coherence.EndTruncations(s.truncations, false)
	}
}
