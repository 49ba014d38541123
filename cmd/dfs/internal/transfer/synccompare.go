package transfer

import (
	"cmp"
	"context"
	"io"
	"io/fs"
	"maps"
	"time"

	"dfs/cmd/dfs/internal/cli"
	"dfs/internal/digest"
)

// inspected is an existing file, link or directory on either side of a sync. Every source except
// standard input implements it.
type inspected interface {
	Shown() string
	Info() sourceInfo
	Target() (string, error)
	// digest returns the digest of a regular file.
	digest(ctx context.Context) (digest.Sum, error)
	// xattrs returns the extended attributes that keeps selects.
	xattrs(ctx context.Context, keeps func(name string) bool) (map[string]string, error)
}

// sameContents reports whether dst needs no copy of src, which is a file or a symbolic link.
func (s *syncJob) sameContents(ctx context.Context, dir *syncedDir, src source, dst destEntry) (bool, error) {
	if !dst.exists() {
		return false, nil
	}
	from, to := src.Info(), dst.Info()
	switch {
	case from.mode.Type() != to.mode.Type():
		return false, nil
	case from.mode&fs.ModeSymlink != 0:
		want, srcErr := src.Target()
		have, dstErr := dst.Target()
		return want == have, cmp.Or(cli.WithPath(src.Shown(), srcErr), cli.WithPath(dst.Shown(), dstErr))
	case from.size != to.size || from.sizeIsBound || to.sizeIsBound:
		return false, nil
	case s.byChecksum:
	case !s.sameTime(from.mtime, dst):
		return false, nil
	case (from.beingWritten || to.beingWritten) && !s.skipEqual:
	case !s.suspect(dir, src):
		s.totals.assumed.Store(true)
		return true, nil
	}
	want, err := src.(inspected).digest(ctx)
	if err != nil {
		return false, cli.WithPath(src.Shown(), err)
	}
	have, err := dst.digest(ctx)
	return err == nil && want == have, ctx.Err() // a new copy replaces one that is unreadable
}

// suspect reports whether the diff says that a file of dir may differ whatever its size and time.
func (s *syncJob) suspect(dir *syncedDir, src source) bool {
	if s.changes == nil {
		return false
	}
	c := dir.changes.entry(src.Base())
	return c != nil && (c.modified || c.whole)
}

// sameAttributes reports whether dst has the attributes that a copy of src would get.
func (s *syncJob) sameAttributes(ctx context.Context, src source, dst destEntry) (bool, error) {
	from, to := src.Info(), dst.Info()
	switch {
	case !s.sameTime(from.mtime, dst),
		from.mode&fs.ModeSymlink == 0 && cli.ModeBits(s.keep.modeOf(from)) != cli.ModeBits(to.mode),
		s.keep.owner && (from.uid != to.uid || from.gid != to.gid):
		return false, nil
	case !s.keep.xattrs:
		return true, nil
	}
	want, srcErr := s.xattrsOf(ctx, src.(inspected))
	have, dstErr := s.xattrsOf(ctx, dst)
	return maps.Equal(want, have), cmp.Or(srcErr, dstErr)
}

func (s *syncJob) sameTime(mtime time.Time, dst destEntry) bool {
	return dst.Info().mtime.Sub(dst.storedTime(mtime)).Abs() <= s.window
}

// precisionOf returns the precision of the file system that stored these times: that of ext3 or
// sshfs, exFAT, some network file systems, or NTFS. A program can set a round modification time, so
// the times must include the change time, which only the file system sets.
func precisionOf(mtime, ctime time.Time) time.Duration {
	for _, p := range []time.Duration{time.Second, 10 * time.Millisecond, time.Millisecond, time.Microsecond, 100 * time.Nanosecond} {
		if mtime.Nanosecond()%int(p) == 0 && ctime.Nanosecond()%int(p) == 0 {
			return p
		}
	}
	return time.Nanosecond
}

func (s remoteSource) digest(ctx context.Context) (digest.Sum, error) {
	f, err := s.sh.FS.Open(s.sh.PinnedContext(ctx, s.o), s.o.Path)
	if err != nil {
		return digest.Sum{}, err
	}
	defer f.Close()
	return f.Digest(ctx)
}

func (s localSource) digest(ctx context.Context) (digest.Sum, error) {
	f, err := s.Open(ctx)
	if err != nil {
		return digest.Sum{}, err
	}
	defer f.Close()
	return digestByReading(ctx, f, s.path)
}

func digestByReading(ctx context.Context, r io.Reader, shown string) (digest.Sum, error) {
	w := digest.NewWriter()
	_, err := transfer(ctx, w, r, shown)
	return w.Sum(), err
}
