package meta

import (
	"context"
	"slices"

	"golang.org/x/sync/errgroup"

	"dfs/internal/dfs"
	"dfs/internal/namespace"
	"dfs/master/internal/state/listing"
	"dfs/master/internal/term"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file gives a client times that the next write of any other client changes
// (docs/design/write-path.md).

// showTime updates the times in attributes that have been through completeAttr, which has waited
// for other sessions' write-back.
func (s *Service) showTime(ctx context.Context, a *dfsv1.Attr) {
	if !a.GetTailOpen() || a.GetLength() == 0 {
		return
	}
	id := dfs.InodeID(a.GetInode())
	n, err := s.Inode(id)
	if err != nil || n.WritesWatched || !s.othersMayHaveWritten(term.DepsOf(ctx).Caller(), id, &n) {
		return
	}
	co, reachable := s.replicas.Configs, ctx.Err() == nil && !a.GetLengthIsBound()
	watched := reachable && (n.TimeSet || !co.HasInterimTime(id, n.Mtime)) && co.WatchTime(ctx, id)
	if n, err = s.Inode(id); err != nil {
		return
	}
	a.MtimeNs, a.CtimeNs = n.Mtime, n.Ctime
	if now := s.Now().UnixNano(); !watched && n.TailOpen && !n.TimeSet {
		if reachable {
			now = co.InterimTime(ctx, id, n.Mtime, s.Now)
		}
		a.MtimeNs, a.CtimeNs = now, max(n.Ctime, now)
	}
}

// showTimes is showTime for the files of a page.
func (s *Service) showTimes(ctx context.Context, page *listing.Page) {
	var g errgroup.Group
	g.SetLimit(tailParallel)
	for _, e := range page.Open {
		g.Go(func() error {
			s.showTime(ctx, e.Attr)
			return nil
		})
	}
	_ = g.Wait() // its functions return no errors
}

// othersMayHaveWritten reports whether a file with an open tail may have unrecorded writes of other
// sessions than the caller. It is false for an abandoned file, which anticipateDate covers.
func (s *Service) othersMayHaveWritten(caller dfs.SessionID, id dfs.InodeID, n *namespace.Inode) bool {
	if !s.sessions.AllAnnounced() {
		return n.Unclosed
	}
	return s.sessions.OthersWrite(caller, id) || s.sessions.Writers(id) > 0 && s.fates.of(id) == writerGone
}

// UnrecordedFiles returns the files that the leader knows may have writes since their stored time.
func (s *Service) UnrecordedFiles() []dfs.InodeID {
	files := append(s.sessions.Written(), s.openTails.all()...)
	slices.Sort(files)
	return slices.DeleteFunc(slices.Compact(files), func(id dfs.InodeID) bool {
		n, err := s.Inode(id)
		return err != nil || !n.TailOpen || n.TimeSet || !s.othersMayHaveWritten(0, id, &n) && !s.abandoned(id)
	})
}

// expectWrites runs before a client gets write locations for a file.
func (s *Service) expectWrites(id dfs.InodeID) {
	s.replicas.Configs.ForgetRecord(id)
	if n, err := s.Inode(id); err != nil || !n.TailOpen {
		s.replicas.Configs.TimesUnwatched(id)
	}
}

// reopens reports whether a writer has come to a tail that is still open after the last close. The
// next leader must know that, in case the writer dies with this one.
func (s *Service) reopens(id dfs.InodeID) bool {
	n, err := s.Inode(id)
	return err == nil && n.TailOpen && !n.Unclosed && s.sessions.Writers(id) > 0
}

// expectsOtherWriters reports whether a file stays Inode.Unclosed when a session closes it. Until
// all sessions have announced their handles, only known writers count. No tail is finalized then,
// so one absent client would otherwise give every closed file a new time.
func (s *Service) expectsOtherWriters(session dfs.SessionID, id dfs.InodeID) bool {
	if several := s.sessions.Writers(id) > 1; several || !s.sessions.AllAnnounced() {
		return several
	}
	n, err := s.Inode(id)
	return err == nil && n.Shared || s.sessions.OthersWrite(session, id)
}
