package transfer

import (
	"cmp"
	"context"
	"hash/crc32"
	"io"
	"io/fs"
	"maps"
	"time"

	"dfs/cmd/dfs/internal/cli"
)

// inspected is an existing file, link or directory on either side of a sync. Every source except
// standard input implements it.
type inspected interface {
	Shown() string
	Info() sourceInfo
	Target() (string, error)
	// checksum returns the CRC32C of a regular file.
	checksum(ctx context.Context) (uint32, error)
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
	case !s.suspect(dir, src):
		s.totals.assumed.Store(true)
		return true, nil
	}
	want, err := src.(inspected).checksum(ctx)
	if err != nil {
		return false, cli.WithPath(src.Shown(), err)
	}
	have, err := dst.checksum(ctx)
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

func (s remoteSource) checksum(ctx context.Context) (uint32, error) {
	return s.sh.FS.Checksum(s.sh.PinnedContext(ctx, s.o), s.o.Path)
}

func (s localSource) checksum(ctx context.Context) (uint32, error) {
	f, err := s.Open(ctx)
	if err != nil {
		return 0, err
	}
	defer f.Close()
	return checksumOf(ctx, f)
}

func checksumOf(ctx context.Context, r io.Reader) (uint32, error) {
	sum := crc32.New(crc32.MakeTable(crc32.Castagnoli))
	_, err := CopyFrames(ctx, sum, r)
	return sum.Sum32(), err
}
