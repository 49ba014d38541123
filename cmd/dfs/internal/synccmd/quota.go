package synccmd

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/cmd/dfs/internal/transfer"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// The walk deletes and copies in the order of names, so a quota can refuse an entry for which a
// later deletion makes room. Sync therefore walks to the refused entries again, for as long as that
// stores any of them.

// pathSet is a tree of names. A nil set stands for everything below its name.
type pathSet map[string]pathSet

func (set pathSet) add(names []string) {
	if len(names) == 1 {
		set[names[0]] = nil
		return
	}
	if set[names[0]] == nil {
		set[names[0]] = pathSet{}
	}
	set[names[0]].add(names[1:])
}

// refusal is an entry that a quota has refused.
type refusal struct {
	path []string
	err  error
}

// isQuota reports whether a quota has caused err, in the cluster or on a mount.
func isQuota(err error) bool {
	return errors.Is(err, dfserr.ErrQuota) || errors.Is(err, dfserr.Errno(dfserr.ErrQuota))
}

// postpone notes an entry of dir for retryRefused if a quota has refused it. It returns any other
// error.
func (s *syncJob) postpone(dir *syncedDir, src transfer.Source, err error) error {
	if !isQuota(err) {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.refused = append(s.refused, refusal{dir.pathOf(src.Base()), err})
	return nil
}

// retryRefused follows the first walk, and reports the entries that do not fit in the end.
func (s *syncJob) retryRefused(ctx context.Context, src transfer.Source, dst transfer.DestEntry) {
	s.retrying, s.walkers = true, nil
	for before := int64(-1); len(s.refused) > 0 && s.totals.created.Load() > before; {
		before, s.retries = s.totals.created.Load(), pathSet{}
		for _, r := range s.refused {
			s.retries.add(r.path)
		}
		s.refused = nil
		root, err := dst.Refreshed(ctx)
		if err == nil {
			err = s.syncDir(ctx, nil, src, root)
		}
		s.fail(ctx, cli.WithPath(dst.Shown(), err))
	}
	for _, r := range s.refused {
		s.fail(ctx, r.err)
	}
}

// store copies a file or a symbolic link to dst. If a quota has room for only one of its versions,
// --remove-first removes the old one first, but only on its last attempt and if the source can be
// read.
func (s *syncJob) store(ctx context.Context, dir *syncedDir, src transfer.Source, dst transfer.DestEntry) error {
	err := dst.Store(ctx, src)
	last := dir == nil || s.retrying && dir.mountPoint == ""
	if !isQuota(err) || !last || !dst.Exists() {
		return err
	}
	size := int64(0)
	if src.Info().Mode.IsRegular() {
		size = src.Info().Size
	}
	if !s.maySetOwner(src.Info()) || !s.fitsInPlace(ctx, dir, dst, size) {
		return err
	}
	if !s.removesFirst {
		s.notify(dst.Shown(), "the quota has no room for both versions; --remove-first would remove the old one before the copy")
		return err
	}
	if size > 0 {
		if _, err := src.(transfer.Inspected).Digest(ctx); err != nil {
			return cli.WithPath(src.Shown(), err)
		}
	}
	s.notify(dst.Shown(), "removing the old version first, because the quota has no room for both")
	if err := dst.Remove(ctx); err != nil {
		return err
	}
	return dst.Removed().Store(ctx, src)
}

// maySetOwner reports whether the user can give a copy the owner and group that it needs.
func (s *syncJob) maySetOwner(src transfer.SourceInfo) bool {
	me := s.sh.FS.IDs
	inGroup := uint32(src.GID) == me.GID || slices.Contains(me.Groups, uint32(src.GID))
	return !s.Keep.Owner || me.UID == 0 || uint32(src.UID) == me.UID && inGroup
}

// fitsInPlace reports whether the quotas certainly have room for a file of size bytes once dst is
// removed. Only the command's own cluster can tell, because a mount does not show replication.
func (s *syncJob) fitsInPlace(ctx context.Context, dir *syncedDir, dst transfer.DestEntry, size int64) bool {
	old, ok := s.operandOf(ctx, dir, dst)
	if !ok {
		return false
	}
	replication := 0
	if _, direct := transfer.InCluster(dst); direct {
		layout, _ := s.sh.Properties.Layout() // Start has checked it
		replication = layout.Replication
	}
	q, err := s.sh.FS.QuotaAt(s.sh.PinnedContext(ctx, old), shell.ParentOf(old.Path))
	return err == nil && q.FitsInPlaceOf(&old.Info.Attr, size, cmp.Or(replication, q.Replication, dfs.DefaultReplication))
}
