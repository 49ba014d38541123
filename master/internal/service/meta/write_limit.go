package meta

import (
	"context"
	"errors"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/fsm"
	"dfs/master/internal/access/pki"
	dfsv1 "dfs/proto/dfs/v1"
)

// A quota counts recorded lengths, and bytes go to the chunkservers without the leader. This file
// keeps the two close together where a quota needs it (docs/design/quotas.md).

// writeLimit returns how far a writer may write a file, or nil if no quota limits its space.
func (s *Service) writeLimit(session dfs.SessionID, id dfs.InodeID) (*dfsv1.WriteLimit, error) {
	v, err := s.View()
	if err != nil {
		return nil, err
	}
	defer v.Close()
	return v.WriteLimit(id, s.writtenBy(session))
}

// writtenBy returns a function that lists files that a session has open for writing.
func (s *Service) writtenBy(session dfs.SessionID) func() []dfs.InodeID {
	return func() []dfs.InodeID { return s.sessions.WrittenBy(session, nearQuotaFiles) }
}

// checkWanted records a file's exact length, and returns ErrSpaceQuota unless it may grow as far as
// a writer wants.
func (s *Service) checkWanted(ctx context.Context, session dfs.SessionID, id dfs.InodeID, wanted *dfsv1.WantedLength) error {
	others := dfs.Recast[dfs.InodeID](wanted.GetOthers())
	s.recordLengths(ctx, slices.DeleteFunc(others, func(other dfs.InodeID) bool { return !s.sessions.Writes(session, other) }))
	if err := s.recordLength(ctx, id); err != nil {
		return err
	}
	v, err := s.View()
	if err != nil {
		return err
	}
	defer v.Close()
	return v.CheckWanted(id, wanted, pki.PeerOf(ctx).Path(), s.writtenBy(session))
}

// recordLength commits the exact length of a file with an open tail, so that the sums include it.
func (s *Service) recordLength(ctx context.Context, id dfs.InodeID) error {
	for range 16 {
		if err := s.tryToRecordLength(ctx, id); !errors.Is(err, dfserr.ErrStaleVersion) {
			return err
		}
	}
	return dfserr.Errorf(dfserr.ErrBusy, "inode %d keeps changing", id)
}

// tryToRecordLength must not undo a truncation that follows the primary's answer. A truncation
// deletes a chunk or gives it a new version. The command therefore names a version from before the
// question, and the state machine refuses it with ErrStaleVersion if that is no longer current.
func (s *Service) tryToRecordLength(ctx context.Context, id dfs.InodeID) error {
	asked := s.DB.Applied()
	n, err := s.Inode(id)
	if err != nil {
		return err
	}
	length, err := s.exactLength(ctx, id, &n, false)
	if err != nil || length <= n.Length {
		return err
	}
	v, err := s.View()
	if err != nil {
		return err
	}
	last, err := v.FileConfigs(id, (length-1)/n.ChunkSize(), 1)
	if v.Close(); err != nil {
		return err
	}
	if len(last) == 0 || dfs.Index(last[0].GetVersion()) > asked {
		return dfserr.Errorf(dfserr.ErrStaleVersion, "inode %d: its last chunk has changed", id)
	}
	_, err = s.Propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_CommitLength{CommitLength: &dfsv1.CommitLengthRequest{
		Inode: uint64(id), Length: length, Chunk: last[0].GetChunk(), Version: last[0].GetVersion(),
	}}})
	return err
}

// prepareRename is prepareEntering for what a rename moves.
func (s *Service) prepareRename(ctx context.Context, h *dfsv1.MutationHeader, r *dfsv1.RenameRequest) error {
	if proto.Equal(r.GetOldParent(), r.GetNewParent()) {
		return nil
	}
	err := s.prepareEntering(ctx, h, entryOf(r.GetOldParent(), r.GetOldName()), r.GetNewParent())
	if err == nil && r.GetExchange() {
		err = s.prepareEntering(ctx, h, entryOf(r.GetNewParent(), r.GetNewName()), r.GetOldParent())
	}
	return err
}

// entryOf returns a reference to a name in a directory.
func entryOf(dir *dfsv1.Ref, name []byte) *dfsv1.Ref {
	if len(dir.GetPath()) > 0 {
		name = slices.Concat(dir.GetPath(), []byte("/"), name)
	}
	return &dfsv1.Ref{Inode: dir.GetInode(), Path: name, NoFollow: true}
}

// prepareEntering runs before a name in dir may bring source under a limit on space. It records the
// lengths of the open files at or below source, and refuses a tree whose hard links do not fit.
func (s *Service) prepareEntering(ctx context.Context, h *dfsv1.MutationHeader, source, dir *dfsv1.Ref) error {
	v, err := s.View()
	if err != nil {
		return err
	}
	caller, from, to := fsm.CallerOf(h.GetCaller()), fsm.RefOf(source), fsm.RefOf(dir)
	files, err := v.OpenTailsEntering(caller, from, to, s.maybeWritten), v.CheckLinkedEntering(ctx, caller, from, to)
	if v.Close(); err == nil {
		s.recordLengths(ctx, files)
	}
	return err
}

// recordLengths is recordLength for many files. Where a primary does not answer in time, the
// recorded length stands.
func (s *Service) recordLengths(ctx context.Context, files []dfs.InodeID) {
	if len(files) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, ExactLengthTimeout)
	defer cancel()
	var g errgroup.Group
	g.SetLimit(tailParallel)
	for _, id := range slices.Compact(slices.Sorted(slices.Values(files))) {
		g.Go(func() error { return s.recordLength(ctx, id) })
	}
	if err := g.Wait(); err != nil {
		s.Log.Debug("cannot record the length of a file below a quota", "error", err)
	}
}

// maybeWritten returns the files whose tails may be open.
func (s *Service) maybeWritten() []dfs.InodeID {
	return append(s.sessions.Written(), s.openTails.all()...)
}

const (
	nearQuotaEvery = time.Second // the shortest pause between two calls of nearQuota for a session
	nearQuotaFiles = 1024        // how many files one call looks at
)

// nearQuota returns files that a session has open for writing and that are near a limit on space.
// Their writers may have a generous WriteLimit from a time when more was free, or none.
func (s *Service) nearQuota(session dfs.SessionID) (near []uint64) {
	files := s.sessions.WrittenBy(session, nearQuotaFiles)
	if len(files) == 0 {
		return nil
	}
	v, err := s.View()
	if err != nil {
		return nil
	}
	defer v.Close()
	noOthers := func() []dfs.InodeID { return nil } // they would make this quadratic
	for _, id := range files {
		if limit, _ := v.WriteLimit(id, noOthers); limit.GetNear() { // the next answer tries again after an error
			near = append(near, uint64(id))
		}
	}
	return near
}
