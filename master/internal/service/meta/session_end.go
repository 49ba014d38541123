package meta

import (
	"context"
	"errors"
	"sync"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/fsm"
	"dfs/master/internal/clientstate/session"
	dfsv1 "dfs/proto/dfs/v1"
)

// sessionLoop ends expired sessions.
func (s *Service) sessionLoop(ctx context.Context) {
	tick := time.NewTicker(s.sessions.CheckEvery())
	defer tick.Stop()
	stray := time.NewTicker(s.sessionTTL)
	defer stray.Stop()
	var wg sync.WaitGroup
	defer wg.Wait()
	slots := make(chan struct{}, endParallel)
	for {
		select {
		case <-tick.C:
		case <-stray.C:
			s.adoptSessions()
		case <-ctx.Done():
			return
		}
		s.dropKeptOrphans()
		if s.CutOff.Load() { // clients may be unable to renew; Expired does not count the pause
			continue
		}
		for _, id := range s.sessions.Expired(time.Now()) {
			// End them concurrently, so that a session whose files cannot be fenced delays no
			// other. Expired does not return a session again while it waits for a slot.
			wg.Go(func() {
				select {
				case slots <- struct{}{}:
					s.endExpired(ctx, id)
					<-slots
				case <-ctx.Done():
				}
			})
		}
	}
}

// endParallel is how many expired sessions are ended concurrently.
const endParallel = 64

// endExpired ends an expired session. If that fails, the session may continue.
func (s *Service) endExpired(ctx context.Context, id dfs.SessionID) {
	if _, err := s.endSession(ctx, id, true); err != nil {
		s.sessions.Revive(id)
		if ctx.Err() == nil {
			s.Log.Warn("cannot end session", "session", uint64(id), "error", err)
		}
		return
	}
	s.Log.Info("session expired", "session", uint64(id))
}

// The leader keeps the unlinked files of an expired session for keepUnlinkedFor, but no longer than
// the chunkservers keep deleted chunks. It gives them up if a chunkserver is maxFillForKept full.
const (
	keepUnlinkedFor = 6 * time.Hour
	maxFillForKept  = 0.9
)

// keepOrphans makes some orphans wait for the client of a session that the table still has.
func (s *Service) keepOrphans(id dfs.SessionID, orphans []dfs.InodeID) {
	if len(orphans) == 0 {
		return
	}
	k := session.Kept{Clients: 1, Since: time.Now(), Machine: s.sessions.MachineOf(id)}
	for _, inode := range orphans {
		s.sessions.KeepOrphan(inode, k)
	}
	s.Log.Info("keeping the unlinked files of an expired session", "session", uint64(id), "machine", k.Machine, "files", len(orphans))
}

// dropKeptOrphans gives up those files when their time is over, or space is short.
func (s *Service) dropKeptOrphans() {
	s.sessions.DropKeptOrphans(min(keepUnlinkedFor, s.replicas.Settings().GarbageGrace))
	kept := s.sessions.KeptOrphans()
	if kept == 0 {
		return
	}
	short := errors.Is(s.CheckSpace(), dfserr.ErrNoSpace)
	for id, server := range s.replicas.Fleet.States() {
		short = short || server.Fill() >= maxFillForKept && s.replicas.Fleet.Alive(id)
	}
	if short {
		s.Log.Warn("deleting the unlinked files of expired sessions early, because space is short", "files", kept)
		s.sessions.DropKeptOrphans(0)
		s.gc.Wake()
	}
}

// adoptSessions adds the sessions that were committed after their OpenSession call had given up, so
// that they expire like any other if no client uses them.
func (s *Service) adoptSessions() {
	v, err := s.View()
	if err != nil {
		return // a failure of the store is handled elsewhere
	}
	defer v.Close()
	_ = v.Sessions(func(id dfs.SessionID, r *dfsv1.SessionRecord) bool {
		s.sessions.Adopt(id, r.GetMember())
		return true
	})
}

// endSession commits a session's intents and then its end, and forgets its handles. Ending a
// session releases its locks, so the files that it had locked are fenced first. The unlinked files
// of an expired session stay for a while.
func (s *Service) endSession(ctx context.Context, id dfs.SessionID, expired bool) (dfs.Index, error) {
	open, err := s.commitIntents(ctx, id)
	if err != nil {
		return 0, err
	}
	defer open()
	if err := s.fenceLocked(ctx, id); err != nil {
		return 0, err
	}
	var orphans []dfs.InodeID
	if expired {
		if orphans, err = s.gc.OrphansOf(ctx, id); err != nil {
			return 0, err
		}
	}
	fitting := min(len(orphans), fsm.MaxKeptOrphans)
	if err := s.gc.RecordKept(ctx, orphans[fitting:], 1); err != nil {
		return 0, err
	}
	cmd := &dfsv1.EndSessionCommand{Session: uint64(id), Keep: dfs.Recast[uint64](orphans[:fitting])}
	res, err := s.proposeAll(ctx, &dfsv1.Command{Op: &dfsv1.Command_EndSession{EndSession: cmd}})
	if err != nil {
		return 0, err
	}
	s.keepOrphans(id, orphans)
	s.fates.set(writerGone, s.sessions.OpenToWrite(id)) // first, because the tails can be finalized from now on
	s.forgetSession(id)
	return dfs.Index(res.GetIndex()), nil
}

// forgetSession drops what the leader remembers of a session whose end is committed.
func (s *Service) forgetSession(id dfs.SessionID) {
	if !s.sessions.AllAnnounced() {
		s.endedUnheard.Store(true)
	}
	s.sessions.End(id)
	s.Coherence.EndSession(id)
	s.locks.EndSession(id)
}

// HandlesGone is called with the inodes that have lost their last writer or their last handle.
func (s *Service) HandlesGone(writersGone, gone []dfs.InodeID) {
	s.openTails.add(writersGone...)
	s.replicas.Configs.TimesUnwatched(writersGone...)
	if len(gone) > 0 {
		s.gc.Wake()
	}
}
