package synccmd

import (
	"cmp"
	"context"
	"io/fs"
	"maps"
	"time"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/transfer"
)

// sameContents reports whether dst needs no copy of src, which is a file or a symbolic link.
func (s *syncJob) sameContents(ctx context.Context, dir *syncedDir, src transfer.Source, dst transfer.DestEntry) (bool, error) {
	if !dst.Exists() {
		return false, nil
	}
	from, to := src.Info(), dst.Info()
	switch {
	case from.Mode.Type() != to.Mode.Type():
		return false, nil
	case from.Mode&fs.ModeSymlink != 0:
		want, srcErr := src.Target()
		have, dstErr := dst.Target()
		return want == have, cmp.Or(cli.WithPath(src.Shown(), srcErr), cli.WithPath(dst.Shown(), dstErr))
	case from.Size != to.Size || from.SizeIsBound || to.SizeIsBound:
		return false, nil
	case s.byChecksum:
	case !s.sameTime(from.Mtime, dst):
		return false, nil
	case (from.BeingWritten || to.BeingWritten) && !s.skipEqual:
	case !s.suspect(dir, src):
		s.totals.assumed.Store(true)
		return true, nil
	}
	want, err := src.(transfer.Inspected).Digest(ctx)
	if err != nil {
		return false, cli.WithPath(src.Shown(), err)
	}
	have, err := dst.Digest(ctx)
	return err == nil && want == have, ctx.Err() // a new copy replaces one that is unreadable
}

// suspect reports whether the diff says that a file of dir may differ whatever its size and time.
func (s *syncJob) suspect(dir *syncedDir, src transfer.Source) bool {
	if s.changes == nil {
		return false
	}
	c := dir.changes.entry(src.Base())
	return c != nil && (c.modified || c.whole)
}

// sameAttributes reports whether dst has the attributes that a copy of src would get.
func (s *syncJob) sameAttributes(ctx context.Context, src transfer.Source, dst transfer.DestEntry) (bool, error) {
	if same := s.sameListing(src, dst); !same || !s.Keep.Xattrs {
		return same, nil
	}
	want, srcErr := s.XattrsOf(ctx, src.(transfer.Inspected))
	have, dstErr := s.XattrsOf(ctx, dst)
	return maps.Equal(want, have), cmp.Or(srcErr, dstErr)
}

// sameListing is sameAttributes for those that a listing has, which take no further call.
func (s *syncJob) sameListing(src transfer.Source, dst transfer.DestEntry) bool {
	from, to := src.Info(), dst.Info()
	return s.sameTime(from.Mtime, dst) &&
		(from.Mode&fs.ModeSymlink != 0 || cli.ModeBits(s.ModeFor(from, dst)) == cli.ModeBits(to.Mode)) &&
		(!s.Keep.Owner || from.UID == to.UID && from.GID == to.GID)
}

// checkNotNewer refuses to replace a newer file in the copy of another source. That source may be
// lost, and src a part of an older tree that has taken its place.
func (s *syncJob) checkNotNewer(ctx context.Context, dir *syncedDir, src transfer.Source, dst transfer.DestEntry) error {
	if !s.otherSource || !dst.Exists() || dst.Info().Mtime.Sub(src.Info().Mtime) <= s.window {
		return nil
	}
	if same, err := s.sameContents(ctx, dir, src, dst); same && err == nil {
		return nil
	}
	err := cli.Failuref(dst.Shown(), "is newer than its source, and the destination is a copy of another directory; "+
		"list such files with --plan, save them, and then use -f once")
	if s.silent {
		s.abort(err)
	}
	return err
}

func (s *syncJob) sameTime(mtime time.Time, dst transfer.DestEntry) bool {
	return dst.Info().Mtime.Sub(dst.StoredTime(mtime)).Abs() <= s.window
}
