package meta

import (
	"context"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// Kernels cache the names of directories (docs/design/caching.md). The leader has
// them forget a name before it changes, not after. Forgetting takes the parent's lock, which a
// program may hold while it waits for a reply, and before the change no reply is being held back.

// forgetNameTimeout is how long a session gets to make its kernel forget a name. Its lease is gone,
// so by then the name has expired anyway.
const forgetNameTimeout = dfs.NameValid * 3 / 2

// mayUnname reports whether a command may remove or rename a directory.
func mayUnname(cmd *dfsv1.Command) bool {
	if r := cmd.GetRemove(); r != nil {
		return r.GetWhat() != dfsv1.RemoveRequest_FILE
	}
	return cmd.GetRename() != nil || cmd.GetBatch() != nil || cmd.GetCommitLength().GetRename() != nil
}

// proposeUnnaming is Propose for a command that may remove or rename.
func (s *Service) proposeUnnaming(ctx context.Context, cmd *dfsv1.Command) (*dfsv1.Result, error) {
	if !mayUnname(cmd) {
		return s.Propose(ctx, cmd)
	}
	cmd.Unnamed = &dfsv1.Directories{}
	var dirs []uint64
	// Renames and other removals mostly concern files, for which a dry run would be a sixth of the
	// work.
	if what := cmd.GetRemove().GetWhat(); what == dfsv1.RemoveRequest_DIRECTORY || what == dfsv1.RemoveRequest_TREE {
		v, err := s.View()
		if err != nil {
			return nil, err
		}
		dirs, err = v.UnlinkedDirs(cmd)
		if v.Close(); err != nil {
			return nil, err
		}
	}
	for {
		res, err := s.proposeUnnamed(ctx, cmd, dirs)
		if dirs = res.GetUnnames(); len(dirs) == 0 {
			return res, err
		}
	}
}

// proposeUnnamed proposes a command once no kernel but the caller's caches the names of dirs.
func (s *Service) proposeUnnamed(ctx context.Context, cmd *dfsv1.Command, dirs []uint64) (*dfsv1.Result, error) {
	if cmd.Unnamed.Inodes = dirs; len(dirs) == 0 {
		return s.Propose(ctx, cmd)
	}
	ids, caller := dfs.Recast[dfs.InodeID](dirs), dfs.SessionID(cmd.GetHeader().GetSession())
	if !s.Coherence.OnStream(caller, cmd.GetHeader().GetCache(), time.Now()) {
		caller = 0 // it may have abandoned the call
	}
	defer s.Coherence.Withhold(ids, 0)()
	if err := s.forgetNames(ctx, ids, caller); err != nil {
		return nil, err
	}
	ctx, release := s.Detach(ctx) // leases are withheld until it is applied
	defer release()
	return s.Propose(ctx, cmd)
}

// forgetNames waits until no kernel caches the names of dirs, except that of the session but.
func (s *Service) forgetNames(ctx context.Context, dirs []dfs.InodeID, but dfs.SessionID) error {
	select {
	case <-s.Coherence.Ready(): // sessions report names cached in earlier terms when they reconnect
	case <-ctx.Done():
		return ctx.Err()
	}
	for _, dir := range dirs {
		s.Coherence.Recall(dir, but, time.Now())
	}
	if err := s.awaitRecalls(ctx, nil, dirs); err != nil {
		return err
	}
	asked := time.Now()
	for _, gone := range s.Coherence.InvalidateKernelNames(dirs, but, asked) {
		if _, err := async.WaitFor(ctx, gone, time.Until(asked.Add(forgetNameTimeout))); err != nil {
			return err
		}
	}
	return nil
}
