package synccmd

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/deletecheck"
	"dfs/cmd/dfs/internal/transfer"
	"dfs/internal/dfserr"
)

// checkDeletion refuses --delete where it is probably a mistake. items and there are the entries of
// the two roots.
func (s *syncJob) checkDeletion(src transfer.Source, items []transfer.Source, there []transfer.DestEntry) error {
	if !s.deletes || s.mirrors || s.rollback || s.forced {
		return nil
	}
	var names []string
	for _, item := range items {
		if !s.excluded.Match(nil, item.Base(), item.Info().Mode.IsDir()) {
			names = append(names, item.Base())
		}
	}
	if err := deletecheck.CheckContents(src.Shown(), names); err != nil {
		return err
	}
	// Without a trailing slash, rsync and put would copy SRC to DST/NAME.
	name := src.Base()
	nested := slices.IndexFunc(there, func(e transfer.DestEntry) bool { return e.Base() == name && isDir(e) })
	if !strings.HasSuffix(s.src, "/") && nested >= 0 && !slices.ContainsFunc(items, func(i transfer.Source) bool { return i.Base() == name }) {
		return cli.Failuref(there[nested].Shown(),
			"would be deleted, because sync copies the contents of the source; specify it as the destination, or end the source with a slash")
	}
	return nil
}

// isTrash reports whether a directory with these names below the root is a trash that the run must
// neither fill nor empty.
func (s *syncJob) isTrash(ctx context.Context, names []string) bool {
	return (s.deletes || s.incremental) && (!s.forced || s.toTrash) && s.Guard.IsTrash(ctx, s.to, names)
}

// spares reports whether an entry of dir is protected from deletion.
func (s *syncJob) spares(ctx context.Context, dir *syncedDir, e transfer.DestEntry) bool {
	return s.excluded.Match(dir.path, e.Base(), isDir(e)) || isDir(e) && s.isTrash(ctx, dir.pathOf(e.Base()))
}

// mountedError is the error for a deletion at or below a mount point in the destination.
func mountedError(mountPoint string) error {
	return cli.Failuref(mountPoint, "nothing is deleted here, because another file system is mounted there; make it the destination of its own run")
}

// deleteEntries deletes entries of dir with everything below them, except what is excluded. It
// reports whether all of them are gone.
func (s *syncJob) deleteEntries(ctx context.Context, dir *syncedDir, entries []transfer.DestEntry) (gone bool) {
	var deleted atomic.Int64
	for _, e := range entries {
		switch {
		case ctx.Err() != nil, s.spares(ctx, dir, e):
		case s.InUse(ctx, e):
			s.notify(e.Shown(), "is not deleted, because another run was using it")
		case dir.mountPoint != "":
			s.fail(ctx, mountedError(dir.mountPoint))
			return false
		case isDir(e):
			s.descend(ctx, dir, func() error {
				gone, err := s.deleteDir(ctx, dir, e)
				if gone {
					deleted.Add(1)
				}
				return err
			})
		default:
			s.start(ctx, dir, func() error {
				err := s.deleteOne(ctx, dir, e)
				if err == nil {
					deleted.Add(1)
				}
				return err
			})
		}
	}
	dir.pending.Wait()
	return deleted.Load() == int64(len(entries))
}

// deleteDir deletes a directory, unless something in it is excluded or cannot be deleted. Without
// --delete it deletes only an empty one.
func (s *syncJob) deleteDir(ctx context.Context, parent *syncedDir, e transfer.DestEntry) (gone bool, err error) {
	if !e.ID().SharesFileSystem(parent.Self().ID()) { // this includes a subvolume of btrfs
		return false, mountedError(e.Shown())
	}
	if err := s.checkKeepsSettings(ctx, parent, e); err != nil {
		return false, err
	}
	if s.trashWhole(ctx, parent, e) {
		return true, nil
	}
	dir, entries, err := s.open(ctx, parent, e)
	if err != nil {
		return false, err
	}
	defer dir.Close()
	if dir.mountPoint != "" {
		return false, mountedError(dir.mountPoint)
	}
	if (len(entries) == 0 || s.deletes && s.deleteEntries(ctx, dir, entries)) && len(dir.broken) == 0 {
		err := s.deleteOne(ctx, parent, e)
		return err == nil, err
	}
	if mode := e.Info().Mode; dir.changed && mode&ownerAccess != ownerAccess {
		err = cli.WithPath(e.Shown(), dir.Self().Chmod(ctx, mode))
	}
	return false, err
}

// clearDir deletes a directory whose name a file or a symbolic link needs.
func (s *syncJob) clearDir(ctx context.Context, parent *syncedDir, e transfer.DestEntry) error {
	if s.spares(ctx, parent, e) {
		return cli.Failuref(e.Shown(), "is an excluded directory, so it is not replaced")
	}
	switch gone, err := s.deleteDir(ctx, parent, e); {
	case gone || err != nil:
		return err
	case s.deletes:
		return cli.Failuref(e.Shown(), "is a directory with entries that are excluded or cannot be deleted, so it is not replaced")
	}
	return cli.Failuref(e.Shown(), "is a directory that is not empty, and the source is not a directory; use --delete to replace it")
}

func (s *syncJob) deleteOne(ctx context.Context, dir *syncedDir, e transfer.DestEntry) error {
	if dir != nil && dir.mountPoint != "" {
		return mountedError(dir.mountPoint)
	}
	// The run has counted its deletions before, but the trees may have changed since.
	if err := deletecheck.CheckCount(s.to.Shown, s.deletions.Add(1), s.maxDelete); err != nil && !s.plan {
		s.totals.failed.Add(1)
		s.abort(err)
		return err
	}
	return s.change(ctx, dir, deletionOf(e), func() error {
		if err := s.discardEntry(ctx, e); !dfserr.IsGone(err) {
			return err
		}
		return nil
	})
}

func deletionOf(e transfer.DestEntry) action {
	a := action{Action: "delete", Path: e.Shown()}
	if info := e.Info(); info.Mode.IsRegular() {
		a.Bytes = info.Size
	}
	return a
}

// openTrash prepares for --trash.
func (s *syncJob) openTrash(ctx context.Context) error {
	if !s.toTrash {
		return nil
	}
	interval, err := s.sh.TrashInterval(ctx)
	if err != nil {
		return err
	}
	if s.trash, err = s.sh.Trash(); err == nil && interval == 0 {
		s.notify(s.trash.Root, "only 'dfs expunge' empties this trash, because trash_interval is 0")
	}
	return err
}

// discardEntry removes e or, with --trash, moves it there. It removes incomplete copies, and the
// emptied directories that trashWhole could not move.
func (s *syncJob) discardEntry(ctx context.Context, e transfer.DestEntry) error {
	if o, ok := transfer.InCluster(e); ok && s.trash != nil && !isDir(e) && !transfer.IsTemporary(e.Base()) {
		switch to, err := s.trash.Put(s.sh.PinnedContext(ctx, o), o.Path); {
		case err != nil:
			return &cli.OperandError{Path: e.Shown(), Text: "cannot be moved to the trash: " + cli.Describe(err), Err: err}
		case to != "":
			return nil
		}
	}
	return e.Remove(ctx)
}
