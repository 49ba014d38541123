package synccmd

import (
	"context"
	"path"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/transfer"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// noteLeftovers handles the entries of dir that have no source, in a run that does not delete.
func (s *syncJob) noteLeftovers(ctx context.Context, dir *syncedDir, entries []transfer.DestEntry) {
	for _, e := range entries {
		if !s.excluded.Match(dir.path, e.Base(), isDir(e)) && !s.removeAbandoned(ctx, dir, e) {
			s.totals.extra.Store(true)
		}
	}
}

// removeAbandoned removes e if it is a partial file of a dead run, and reports whether it is gone.
// It points out other partial files, which a process may still be writing. dir may be nil.
func (s *syncJob) removeAbandoned(ctx context.Context, dir *syncedDir, e transfer.DestEntry) bool {
	if !transfer.IsTemporary(e.Base()) {
		return false
	}
	if !s.Abandoned(ctx, e) { // a plan has no claim, and so finds none
		s.notify(e.Shown(), "is an incomplete copy from another run; --delete removes it")
		return false
	}
	dir.prepareChange(ctx)
	switch err := e.Remove(ctx); {
	case err == nil:
		s.notify(e.Shown(), "removed this incomplete copy, because its run has ended")
	case !dfserr.IsGone(err):
		s.notify(e.Shown(), "cannot remove this incomplete copy: "+cli.Describe(err))
		return false
	}
	return true
}

// prepareSingleFile claims the directory of dst, which is the whole destination, and removes its
// earlier partial files. Only a large file is worth the listing, and the copy works without it.
func (s *syncJob) prepareSingleFile(ctx context.Context, src transfer.Source, dst transfer.DestEntry) {
	if src.Info().Size < dfs.MiB {
		return
	}
	dir, err := s.ParentOf(ctx, dst)
	if err != nil {
		return
	}
	defer dir.Close()
	s.Claim(ctx, dir.Self())
	unrelated := func(name string, _ bool) bool { return !transfer.IsTemporaryFor(name, path.Base(dst.Base())) }
	entries, _ := dir.Entries(ctx, unrelated, func(string, error) {})
	for _, e := range entries {
		if !unrelated(e.Base(), false) && e.ID() != s.from.ID {
			s.removeAbandoned(ctx, nil, e)
		}
	}
}
