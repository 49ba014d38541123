package meta

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/master/fsm"
	dfsv1 "dfs/proto/dfs/v1"
)

// A rename is durable at once, so a power failure could take the data of a file that has just
// replaced another. The leader therefore syncs such a file first, like ext4 with auto_da_alloc. It
// does so for every kind of client (docs/design/power-failures.md).

// syncReplacement prepares a command that has one rename.
func (s *Service) syncReplacement(ctx context.Context, cmd *dfsv1.Command, r *dfsv1.RenameRequest) error {
	if r.GetNoReplace() {
		return nil
	}
	from, to := entryOf(r.GetOldParent(), r.GetOldName()), entryOf(r.GetNewParent(), r.GetNewName())
	source, n := s.peek(cmd, from)
	if !n.IsRegular() {
		return nil
	}
	target, other := s.peek(cmd, to)
	if target == 0 {
		cmd.NameWasFree = !r.GetExchange() && s.mayBeUnsynced(source)
		return nil
	}
	err := s.syncFile(ctx, cmd, source, r.GetGuard())
	if err == nil && r.GetExchange() && other.IsRegular() {
		err = s.syncFile(ctx, cmd, target, r.GetGuard())
	}
	return err
}

// syncBatch prepares a batch. One of its changes may free the name that another uses, so it syncs
// each file that gets a name, unless the batch can take no name from any file.
func (s *Service) syncBatch(ctx context.Context, cmd *dfsv1.Command) error {
	var named []*dfsv1.Ref
	var guard *dfsv1.ReplaceGuard // the same in all renames
	replaces := false
	for _, c := range cmd.GetBatch().GetChanges() {
		if r := c.GetRename(); r != nil {
			guard = r.GetGuard()
			if named = append(named, entryOf(r.GetOldParent(), r.GetOldName())); r.GetExchange() {
				named = append(named, entryOf(r.GetNewParent(), r.GetNewName()))
			}
		} else if link := c.GetLink(); link != nil {
			named = append(named, link.GetTarget())
		}
		replaces = replaces || c.GetRemove() != nil || c.GetRename() != nil && !c.GetRename().GetNoReplace()
	}
	if !replaces {
		return nil
	}
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(tailParallel)
	for _, ref := range named {
		if id, n := s.peek(cmd, ref); n.IsRegular() {
			g.Go(func() error { return s.syncFile(ctx, cmd, id, guard) })
		}
	}
	return g.Wait()
}

// peek resolves a reference for the caller of a command. It returns 0 after an error, which the
// command will report.
func (s *Service) peek(cmd *dfsv1.Command, ref *dfsv1.Ref) (dfs.InodeID, namespace.Inode) {
	v, err := s.View()
	if err != nil {
		return 0, namespace.Inode{}
	}
	defer v.Close()
	id, n, err := v.Resolve(fsm.CallerOf(cmd.GetHeader().GetCaller()), fsm.RefOf(ref))
	if err != nil {
		return 0, namespace.Inode{}
	}
	return id, n
}

// syncFile puts a file's data on stable storage. It returns ErrUnsyncedLost if some is lost, or may
// be. guard is nil for clients up to release 0.7.0.
func (s *Service) syncFile(ctx context.Context, cmd *dfsv1.Command, id dfs.InodeID, guard *dfsv1.ReplaceGuard) error {
	if s.mayBeUnsynced(id) {
		if err := s.syncChunks(ctx, id, cmd.GetCommitLength()); err != nil && !errors.Is(err, dfserr.ErrStaleInode) {
			return err
		}
	}
	v, err := s.View()
	if err != nil {
		return err
	}
	defer v.Close()
	if applied, err := v.Applied(cmd.GetHeader()); applied || err != nil { // a repeated request gets its first reply
		return err
	}
	if guard != nil && guard.GetCheckedAt() < s.replicas.PowerFailedAt() { // only after the sync, which may have waited for the failure's end
		return dfserr.Errorf(dfserr.ErrUnsyncedLost, "a chunkserver has lost power since the client checked inode %d", id)
	}
	loss, err := v.LossOf(id)
	if loss == nil {
		return err
	}
	n, _, err := v.Inode(id)
	if s.mayTakeForWhole(cmd.GetHeader(), guard, loss, n.Length) {
		return dfserr.Errorf(dfserr.ErrUnsyncedLost,
			"the source (inode %d) is incomplete, and would replace another file; write it again, or remove the destination first", id)
	}
	return err
}

// mayBeUnsynced reports whether an fsync of a file would have work to do. The mark does not tell it
// all, because a writer that dies leaves overwrites of which only their lease knows.
func (s *Service) mayBeUnsynced(id dfs.InodeID) bool {
	if s.replicas.Unsynced.MarkOf(id).UnsyncedFile != nil {
		return true
	}
	list, err := s.unsyncedChunks(id)
	return err != nil || len(list) > 0
}

// mayTakeForWhole reports whether the caller of a rename may not know that a file has lost writes.
// A program that has started after the loss knows the file only as it is, and must be able to
// rotate its log. The age of a shell's caller is unknown, so that log must also have grown again.
func (s *Service) mayTakeForWhole(h *dfsv1.MutationHeader, guard *dfsv1.ReplaceGuard, loss *dfsv1.LossRecord, length int64) bool {
	recent := s.Now().Sub(time.Unix(0, loss.GetTimeNs())) < dfs.LossRefusal
	switch {
	case loss.GetAcknowledged():
		return false
	case guard != nil && guard.GetFirstSession() == 0:
		return recent || length <= loss.GetLength()
	}
	return recent && cmp.Or(guard.GetFirstSession(), h.GetSession()) < loss.GetWrittenAt()
}

// syncChunks is the part of syncFile for an unsynced file. closing is the request that closes it,
// or nil.
func (s *Service) syncChunks(ctx context.Context, id dfs.InodeID, closing *dfsv1.CommitLengthRequest) error {
	if err := s.replicas.Unsynced.Await(ctx, id); err != nil {
		return err
	}
	n, err := s.Inode(id)
	if err == nil && closing == nil { // the caller's own write-back may still be on its way
		err = s.recallAllWrites(ctx, id, &n)
	}
	if err != nil {
		return err
	}
	list, err := s.unsyncedChunks(id)
	if err != nil {
		return err
	}
	if slices.ContainsFunc(closing.GetCounts(), (*dfsv1.HoleCount).GetLost) {
		return dfserr.Errorf(dfserr.ErrUnsyncedLost, "inode %d", id)
	}
	counts := map[uint64]*dfsv1.HoleCount{}
	for _, c := range closing.GetCounts() {
		counts[c.GetChunk()] = c
	}
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(tailParallel)
	for _, c := range list {
		g.Go(func() error { return s.replicas.Configs.Sync(ctx, dfs.ChunkID(c.GetChunk()), counts[c.GetChunk()]) })
	}
	return g.Wait()
}

// unsyncedChunks returns the chunks that an fsync of a file would sync.
func (s *Service) unsyncedChunks(id dfs.InodeID) ([]*dfsv1.ChunkConfig, error) {
	v, err := s.View()
	if err != nil {
		return nil, err
	}
	defer v.Close()
	n, err := namespace.GetFile(v, id)
	if err != nil {
		return nil, err
	}
	return s.replicas.Configs.UnsyncedConfigs(v, id, &n, 0, math.MaxInt)
}
