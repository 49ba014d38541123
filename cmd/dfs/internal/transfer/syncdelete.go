package transfer

import (
	"context"
	"slices"
	"sync/atomic"

	"dfs/cmd/dfs/internal/cli"
)

// checkDeletion refuses --delete where it is probably a mistake. items and there are the entries of
// the two roots.
func (s *syncJob) checkDeletion(src source, items []source, there []destEntry) error {
	if !s.deletes || s.mirrors || s.sh.Opts.On("f") {
		return nil
	}
	if !slices.ContainsFunc(items, func(i source) bool { return !s.excluded.match(nil, i.Base(), i.Info().mode.IsDir()) }) {
		return cli.Failuref(src.Shown(), "has nothing to copy, and may be a missing mount; use -f to delete everything in the destination")
	}
	// Without a trailing slash, rsync and put would copy SRC to DST/NAME.
	name := src.Base()
	nested := slices.IndexFunc(there, func(e destEntry) bool { return e.Base() == name && isDir(e) })
	if s.bareSource && nested >= 0 && !slices.ContainsFunc(items, func(i source) bool { return i.Base() == name }) {
		return cli.Failuref(there[nested].Shown(),
			"would be deleted, because sync copies the contents of the source; specify it as the destination, or end the source with a slash")
	}
	return nil
}

// deleteEntries deletes entries of dir with everything below them, except what is excluded. It
// reports whether all of them are gone.
func (s *syncJob) deleteEntries(ctx context.Context, dir *syncedDir, entries []destEntry) (gone bool) {
	var deleted atomic.Int64
	for _, e := range entries {
		switch {
		case ctx.Err() != nil, s.excluded.match(dir.path, e.Base(), isDir(e)):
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
func (s *syncJob) deleteDir(ctx context.Context, parent *syncedDir, e destEntry) (gone bool, err error) {
	if e.id().device != parent.self().id().device {
		return false, cli.Failuref(e.Shown(), "is not deleted, because another file system is mounted there")
	}
	dir, entries, err := s.open(ctx, parent, e)
	if err != nil {
		return false, err
	}
	defer dir.close()
	if len(entries) == 0 || s.deletes && s.deleteEntries(ctx, dir, entries) {
		err := s.deleteOne(ctx, parent, e)
		return err == nil, err
	}
	if mode := e.Info().mode; dir.changed && mode&ownerAccess != ownerAccess {
		err = cli.WithPath(e.Shown(), dir.self().chmod(ctx, mode))
	}
	return false, err
}

// clearDir deletes a directory whose name a file or a symbolic link needs.
func (s *syncJob) clearDir(ctx context.Context, parent *syncedDir, e destEntry) error {
	if s.excluded.match(parent.path, e.Base(), true) {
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

func (s *syncJob) deleteOne(ctx context.Context, dir *syncedDir, e destEntry) error {
	a := action{Action: "delete", Path: e.Shown()}
	if info := e.Info(); info.mode.IsRegular() {
		a.Bytes = info.size
	}
	return s.change(ctx, dir, a, func() error {
		if err := e.remove(ctx); !cli.IsGone(err) {
			return err
		}
		return nil
	})
}
