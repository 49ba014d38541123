package meta

import (
	"cmp"
	"context"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/master/fsm"
	"dfs/master/internal/state/listing"
	"dfs/master/internal/term"
	dfsv1 "dfs/proto/dfs/v1"
)

// After a power failure, a recently written file may be shorter than its recorded length. No client
// learns the length before the file has recovered, or a program such as rsync would take the file
// for whole (docs/design/power-failures.md).

// unsyncedFiles implements unsynced.Files.
type unsyncedFiles struct{ s *Service }

func (u unsyncedFiles) HasWriters(id dfs.InodeID) bool { return u.s.sessions.Writers(id) > 0 }

// Cut fences the deleted chunks in the background, because that may need the lock of the chunk that
// the caller holds. Until then no client learns the new length.
func (u unsyncedFiles) Cut(ctx context.Context, cmd *dfsv1.Command) error {
	ctx, release := u.s.Detach(ctx)
	defer release()
	for {
		d := &term.Deps{}
		res, err := u.s.Propose(term.WithDeps(ctx, d), cmd)
		if err != nil {
			return err
		}
		u.s.Go(func(ctx context.Context) {
			ctx, cancel := context.WithTimeout(ctx, FinalizeTimeout)
			defer cancel()
			u.s.EndTruncations(d, u.s.replicas.Configs.FenceDropped(ctx, dfs.Index(res.GetIndex()), false) != nil)
		})
		if !res.GetMore() {
			return nil
		}
	}
}

// mayBeInexact reports whether a file's length may differ from the recorded one.
func (s *Service) mayBeInexact(a *dfsv1.Attr) bool {
	return a.GetTailOpen() || a.GetChunks() > 0 && s.replicas.Unsynced.Doubts(dfs.InodeID(a.GetInode()))
}

// awaitRecovery waits until the file that was read as n has recovered. It returns ErrStaleVersion
// if that has changed the file.
func (s *Service) awaitRecovery(ctx context.Context, id dfs.InodeID, n *namespace.Inode) error {
	if n.Chunks == 0 || !s.replicas.Unsynced.Doubts(id) {
		return nil
	}
	if err := s.replicas.Unsynced.Await(ctx, id); err != nil {
		return err
	}
	loss, err := s.lossOf(id)
	if now, _ := s.Inode(id); loss.GetIndex() > uint64(n.Version) && now.Version != n.Version {
		return dfserr.Errorf(dfserr.ErrStaleVersion, "inode %d has lost writes since it was read", id)
	}
	return err
}

func (s *Service) lossOf(id dfs.InodeID) (*dfsv1.LossRecord, error) {
	v, err := s.View()
	if err != nil {
		return nil, err
	}
	defer v.Close()
	return v.LossOf(id)
}

// appendedOutdated reports whether an applied request has announced writes to an earlier version of
// the chunk before. The state machine ignores those, because a truncation may have removed them.
func (s *Service) appendedOutdated(r *dfsv1.AddChunkRequest) (bool, error) {
	if r.GetAppended() <= 0 || r.GetIndex() == 0 {
		return false, nil
	}
	v, err := s.View()
	if err != nil {
		return false, err
	}
	defer v.Close()
	before, ok, err := v.FileChunk(dfs.InodeID(r.GetInode()), r.GetIndex()-1)
	if err != nil || !ok {
		return false, err
	}
	record, _, err := v.Chunk(before)
	return uint64(record.Version) != r.GetAppendedVersion(), err
}

// addDoubted adds the closed files that may have lost writes to those of a page whose lengths are
// not exact.
func (s *Service) addDoubted(v *fsm.View, page *listing.Page) error {
	if len(page.Entries.GetNlink()) == 0 { // it has no attributes
		return nil
	}
	for at, inode := range page.Entries.GetInode() {
		if id := dfs.InodeID(inode); s.replicas.Unsynced.Doubts(id) {
			n, ok, err := v.Inode(id)
			if err != nil {
				return err
			}
			if ok && !n.TailOpen {
				page.Open = append(page.Open, listing.OpenEntry{At: at, Attr: fsm.AttrOf(id, &n)})
			}
		}
	}
	slices.SortFunc(page.Open, func(a, b listing.OpenEntry) int { return cmp.Compare(a.At, b.At) })
	return nil
}

// AddPowerFailure completes a reply that may show the length or the chunks of a file. It follows
// the handler, so that it covers every power failure whose effects the handler has seen.
func (s *Service) AddPowerFailure(reply any) {
	switch r := reply.(type) {
	case *dfsv1.AttrReply:
		r.PowerFailedAt = s.replicas.PowerFailedAt()
	case *dfsv1.OpenReply:
		r.PowerFailedAt = s.replicas.PowerFailedAt()
	case *dfsv1.ReadDirReply:
		r.PowerFailedAt = s.replicas.PowerFailedAt()
	case *dfsv1.GetChunksReply:
		r.PowerFailedAt = s.replicas.PowerFailedAt()
	case *dfsv1.AddChunkReply:
		r.PowerFailedAt = s.replicas.PowerFailedAt()
	}
}
