package meta

import (
	"context"
	"errors"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/fsm"
	"dfs/master/internal/state/locks"
	dfsv1 "dfs/proto/dfs/v1"
)

// The handover of a session whose process has ended to the session of its successor
// (docs/design/locks.md). Every step can be repeated, also by another leader and after the session
// has gone, because the successor does not serve before it has a reply.

const (
	// locksPerReply is the number of entries after which a reply lists no further file. The entries
	// of that many owners and of one more file fit in a message.
	locksPerReply = 2048
	// finalizeWait is how long a handover waits for tails to be finalized.
	finalizeWait = time.Second
)

// handOver is CloseSession with an heir.
func (s *Service) handOver(ctx context.Context, r *dfsv1.CloseSessionRequest) (*dfsv1.CloseSessionReply, error) {
	id, heir := dfs.SessionID(r.GetSession()), dfs.SessionID(r.GetHeir())
	if err := s.authz.CheckSessionOwner(ctx, heir); err != nil {
		return nil, err
	}
	if s.sessions.Alive(heir) && !s.sessions.BelongsTo(id, s.sessions.MemberOf(heir)) {
		return nil, dfserr.Errorf(dfserr.ErrUnknownSession, "sessions %d and %d belong to different members", id, heir)
	}
	written, err := s.sessions.PrepareHeir(id, heir, dfs.Recast[dfs.InodeID](r.GetWritten()))
	if err != nil {
		return nil, err
	}
	if written, err = s.withOpenTails(append(written, s.sessions.OpenToWrite(id)...)); err != nil {
		return nil, err
	}
	if err := s.passOn(ctx, id, heir); err != nil {
		return nil, err
	}
	if !r.GetRecorded() {
		s.fates.set(writerGone, written) // first, because the tails can be finalized from now on
	}
	s.forgetSession(id)
	s.openTails.add(written...)
	if err := s.fencePredecessor(ctx, id, heir, written); err != nil {
		return nil, err
	}
	s.finalizeSoon(written)
	reply, err := s.describeHeir(heir, dfs.InodeID(r.GetLocksAfter()))
	if err == nil {
		s.authz.AddPermits(ctx, r, reply)
	}
	return reply, err
}

// withOpenTails returns those of files that have an open tail, once each. No write to a chunk of
// any other file can be in flight.
func (s *Service) withOpenTails(files []dfs.InodeID) (open []dfs.InodeID, err error) {
	for _, id := range slices.Compact(slices.Sorted(slices.Values(files))) {
		n, err := s.Inode(id)
		if err != nil && !errors.Is(err, dfserr.ErrStaleInode) {
			return nil, err
		}
		if err == nil && n.TailOpen {
			open = append(open, id)
		}
	}
	return open, nil
}

// passOn commits a session's intents, and then its end in favor of an heir. Unlike endSession it
// does not fence first: no lock becomes free, and the session could expire while a chunkserver
// delays the fence.
func (s *Service) passOn(ctx context.Context, id, heir dfs.SessionID) error {
	open, err := s.commitIntents(ctx, id)
	if err != nil {
		return err
	}
	defer open()
	v, err := s.View()
	if err != nil {
		return err
	}
	record, err := v.Session(id)
	if v.Close(); err == nil && record.GetEnding() { // an earlier command has chosen the heir, which may have ended
		err = s.fenceLocked(ctx, id)
	}
	if err != nil {
		return err
	}
	_, err = s.proposeAll(ctx, &dfsv1.Command{Op: &dfsv1.Command_EndSession{
		EndSession: &dfsv1.EndSessionCommand{Session: uint64(id), Heir: uint64(heir)},
	}})
	return err
}

// fencePredecessor fences the files that the session id has written or locked, and ends its
// delegations on them.
func (s *Service) fencePredecessor(ctx context.Context, id, heir dfs.SessionID, written []dfs.InodeID) error {
	files, err := s.lockedFiles(heir)
	if err == nil {
		files, err = s.withOpenTails(append(files, written...))
	}
	if err != nil {
		return err
	}
	return eachFile(ctx, files, func(ctx context.Context, file dfs.InodeID) error {
		if err := s.fenceWrites(ctx, file); err != nil {
			return err
		}
		// A delegation that stays is revoked by the next request, which fences the file again.
		n, err := s.Inode(file)
		if err != nil || n.DelegatedTo != id {
			return nil
		}
		end := &dfsv1.EndBehindCommand{Inode: uint64(file), Number: uint64(n.DelegationIndex)}
		if _, err := s.Propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_EndBehind{EndBehind: end}}); err == nil {
			s.Coherence.Closed(file, id, s.Coherence.GrantCount(file, id), time.Now())
		}
		return nil
	})
}

// finalizeSoon finalizes the tails of files that have no writer left, and waits a short time for
// that. If the heir wrote to such a file first, it would not be the sole writer, and so would have
// no write-back until it closes the file. finalizeLoop retries the files that fail.
func (s *Service) finalizeSoon(files []dfs.InodeID) {
	if len(files) == 0 || !s.sessions.AllAnnounced() || s.replicas.Fleet.SafeMode().On {
		return
	}
	done := make(chan struct{})
	s.Go(func(ctx context.Context) {
		defer close(done)
		var g errgroup.Group
		g.SetLimit(FinalizeParallel)
		for _, id := range files {
			if s.sessions.Writers(id) == 0 {
				g.Go(func() error { return s.finalizeTail(ctx, id) })
			}
		}
		_ = g.Wait()
	})
	timer := time.NewTimer(finalizeWait)
	defer timer.Stop()
	select {
	case <-done:
	case <-timer.C:
	}
}

// describeHeir returns the origin of a session, and its locks on the files above after.
func (s *Service) describeHeir(heir dfs.SessionID, after dfs.InodeID) (*dfsv1.CloseSessionReply, error) {
	files, err := s.lockedFiles(heir)
	if err != nil {
		return nil, err
	}
	v, err := s.View()
	if err != nil {
		return nil, err
	}
	defer v.Close()
	record, err := v.Session(heir)
	if err != nil {
		return nil, err
	}
	if record == nil || record.GetEnding() {
		return nil, dfserr.Errorf(dfserr.ErrLocksLost, "session %d has ended", heir)
	}
	reply := &dfsv1.CloseSessionReply{Index: uint64(v.Index()), Origin: uint64(fsm.OriginOf(heir, record))}
	for _, file := range slices.DeleteFunc(files, func(id dfs.InodeID) bool { return id <= after }) {
		if reply.MoreLocks = len(reply.GetLocks()) >= locksPerReply; reply.GetMoreLocks() {
			break
		}
		held, _, err := v.Locks(file)
		if err != nil {
			return nil, err
		}
		for _, kind := range []locks.Kind{locks.Flock, locks.Posix} {
			reply.Locks = append(reply.Locks, countLocks(file, &held, kind, heir)...)
		}
	}
	return reply, nil
}

// countLocks returns an entry for each of a session's owners that has locks of one kind on a file.
func countLocks(file dfs.InodeID, held *locks.Record, kind locks.Kind, session dfs.SessionID) (list []*dfsv1.HeldLocks) {
	byOwner := map[uint64]*dfsv1.HeldLocks{}
	for _, l := range held.Of(kind) {
		if l.Owner.Session != session {
			continue
		}
		if byOwner[l.Owner.ID] == nil {
			byOwner[l.Owner.ID] = &dfsv1.HeldLocks{Inode: uint64(file), Owner: l.Owner.ID, Posix: kind == locks.Posix}
			list = append(list, byOwner[l.Owner.ID])
		}
		byOwner[l.Owner.ID].Count++
	}
	return list
}
