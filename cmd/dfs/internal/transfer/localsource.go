package transfer

import (
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/exclude"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/permission"
)

// localSource is a file of this machine.
type localSource struct {
	path    string
	info    fs.FileInfo
	link    bool // path is a symbolic link, and info describes its target
	acl     permission.ACL
	denied  fs.FileMode // see denying
	foreign bool        // it is a symbolic link that is not followed because of its owner
	// keepLinks means that symbolic links below the source are copied as links, not followed.
	keepLinks bool
	// within is the parent directory, or nil for a path from the command line.
	within *localSource
}

// openLocal looks up a local path. With follow it follows a final symbolic link.
func openLocal(path string, follow bool) (localSource, error) {
	info, err := os.Lstat(path)
	link := follow && err == nil && info.Mode()&fs.ModeSymlink != 0
	if link {
		info, err = os.Stat(path)
	}
	if err != nil {
		return localSource{}, cli.WithPath(path, err)
	}
	return localSource{path: path, info: info, link: link}.withACL(), nil
}

// withACL adds the source's ACL, unless its mode shows that only its owner has access.
func (s localSource) withACL() localSource {
	if mode := s.info.Mode(); mode&0o077 != 0 && (mode.IsRegular() || mode.IsDir()) {
		s.acl = localACL(s.path, permission.AccessACLName)
	}
	return s
}

func (s localSource) Shown() string { return s.path }

func (s localSource) Base() string {
	base := filepath.Base(s.path)
	if base == "." || base == ".." {
		if abs, err := filepath.Abs(s.path); err == nil {
			base = filepath.Base(abs)
		}
	}
	if base == "/" {
		return ""
	}
	return base
}

func (s localSource) Info() SourceInfo {
	i := SourceInfo{Mode: s.info.Mode() &^ s.denied, Size: s.info.Size(), Mtime: s.info.ModTime(), atime: s.info.ModTime(), UID: -1, GID: -1, acl: s.acl}
	if st, ok := s.info.Sys().(*syscall.Stat_t); ok {
		i.atime = time.Unix(st.Atim.Unix())
		i.UID, i.GID = int(st.Uid), int(st.Gid)
		i.sparse, i.Linked = st.Blocks*512 < st.Size, st.Nlink > 1
	}
	return i
}

func (s localSource) Open(ctx context.Context) (sourceFile, error) {
	flags := os.O_RDONLY
	if s.keepLinks {
		flags |= unix.O_NOFOLLOW // it was not a link at the time of the Lstat
	}
	f, err := os.OpenFile(s.path, flags, 0)
	if err != nil {
		return nil, cli.WithPath(s.path, err)
	}
	info, err := f.Stat()
	if err == nil && !os.SameFile(info, s.info) && !sameReaders(info, s.info) {
		err = replacedError(s.path)
	}
	if err != nil {
		f.Close() //nolint:errcheck // nothing was written
		return nil, cli.WithPath(s.path, err)
	}
	if !info.Mode().IsRegular() || hidesLength(f, info) {
		return streamFile{cli.InterruptibleReader{Ctx: ctx, R: f}, f}, nil
	}
	return newLocalFile(f, s.path, info), nil
}

// sameReaders reports whether two files have the same owner, group and mode, as two versions that
// an editor has saved do.
func sameReaders(a, b fs.FileInfo) bool {
	x, y := localSource{info: a}.Info(), localSource{info: b}.Info()
	return x.UID == y.UID && x.GID == y.GID && x.Mode == y.Mode
}

func replacedError(path string) error {
	return cli.Failuref(path, "was replaced during the copy and was not stored; try again")
}

// hidesLength reports whether a file has contents although its size is 0, as in /proc.
func hidesLength(f *os.File, info fs.FileInfo) bool {
	if info.Size() > 0 {
		return false
	}
	if n, _ := f.ReadAt(make([]byte, 1), 0); n == 0 {
		return false
	}
	now, err := f.Stat()
	return err == nil && now.Size() == 0 // otherwise the file has just grown
}

// skipFunc selects the entries of a directory that a listing must not examine.
type skipFunc func(name string, isDir bool) bool

// ExcludedIn selects the entries of a directory that a list excludes.
func ExcludedIn(l *exclude.List, dir []string) skipFunc {
	return func(name string, isDir bool) bool { return l.Match(dir, name, isDir) }
}

// unexamined describes a skipped entry, which may be a dead or forbidden mount, by its name and
// type alone.
type unexamined struct{ fs.DirEntry }

func (e unexamined) Mode() fs.FileMode { return e.Type() }
func (unexamined) Size() int64         { return 0 }
func (unexamined) ModTime() time.Time  { return time.Time{} }
func (unexamined) Sys() any            { return nil }

// ListSource is like src.List, but may return the entries that skip selects unexamined.
func ListSource(ctx context.Context, src Source, skip skipFunc, failed func(error)) ([]Source, error) {
	if local, ok := src.(localSource); ok {
		return local.list(ctx, skip, failed)
	}
	return src.List(ctx, failed)
}

func (s localSource) List(ctx context.Context, failed func(error)) ([]Source, error) {
	return s.list(ctx, func(string, bool) bool { return false }, failed)
}

// openDir opens the directory s, unless a part of its path has become a link meanwhile.
func (s localSource) openDir(flags int) (*os.File, error) {
	dir, err := os.OpenFile(s.path, flags|unix.O_DIRECTORY, 0)
	if err != nil {
		return nil, cli.WithPath(s.path, err)
	}
	if now, err := dir.Stat(); err != nil || !os.SameFile(now, s.info) {
		dir.Close() //nolint:errcheck // nothing was written
		return nil, cmp.Or(cli.WithPath(s.path, err), replacedError(s.path))
	}
	return dir, nil
}

func (s localSource) list(ctx context.Context, skip skipFunc, failed func(error)) ([]Source, error) {
	dir, err := s.openDir(os.O_RDONLY)
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	entries, err := dir.ReadDir(0)
	if err != nil {
		return nil, cli.WithPath(s.path, err)
	}
	slices.SortFunc(entries, func(a, b fs.DirEntry) int { return strings.Compare(a.Name(), b.Name()) })
	var items []Source
	for _, e := range entries {
		if skip(e.Name(), e.IsDir()) {
			items = append(items, localSource{path: filepath.Join(s.path, e.Name()), info: unexamined{e}})
			continue
		}
		item, err := s.examine(dir, e.Name())
		if err == nil && item.info.IsDir() {
			err = item.checkCycle()
		}
		if err != nil {
			failed(err)
			continue
		}
		items = append(items, item)
	}
	return items, ctx.Err()
}

// examine looks up an entry of the directory s, which is open as dir.
func (s *localSource) examine(dir *os.File, name string) (item localSource, err error) {
	item = localSource{path: filepath.Join(s.path, name), keepLinks: s.keepLinks, within: s}
	item.info, err = (&localDir{file: dir}).within(name).lstat()
	if err == nil && !s.keepLinks && item.info.Mode()&fs.ModeSymlink != 0 {
		var target fs.FileInfo
		if target, err = statThroughOwnLinks(dir, name); errors.Is(err, errForeignLink) {
			item.foreign, err = true, nil
		} else {
			item.info, item.link = target, true
		}
	}
	if err != nil {
		return item, cli.WithPath(item.path, err)
	}
	return item.withACL(), nil
}

// checkCycle returns an error for a directory that the walk has already passed through, or for a
// symbolic link to one of the link's own ancestors.
func (s localSource) checkCycle() error {
	back := false
	for up := s.within; up != nil && !back; up = up.within {
		back = os.SameFile(up.info, s.info)
	}
	if s.link {
		at, below := s.within.path, fs.FileInfo(nil)
		for !back {
			info, err := os.Stat(at)
			if err != nil || below != nil && os.SameFile(info, below) { // the root is its own parent
				break
			}
			back = os.SameFile(info, s.info)
			at, below = at+"/..", info
		}
	}
	if back {
		return cli.Failuref(s.path, "skipped because it links to one of its own parent directories")
	}
	return nil
}

func (s localSource) Target() (string, error) { return os.Readlink(s.path) }

// throughLink reports whether the walk reached s through a symbolic link, so that s may lie outside
// the path from the command line.
func (s localSource) throughLink() bool {
	for up := s.within; up != nil; up = up.within {
		if up.link {
			return true
		}
	}
	return false
}

// remove deletes the source if its path still refers to the same, unmodified file. It removes a
// directory only if it is empty.
func (s localSource) remove() error {
	look := os.Lstat
	if s.link {
		look = os.Stat
	}
	now, err := look(s.path)
	if err != nil {
		return err
	}
	written := now.Size() != s.info.Size() || !now.ModTime().Equal(s.info.ModTime())
	if !os.SameFile(now, s.info) || written && now.Mode().IsRegular() {
		return cli.Failuref(s.path, "not removed, because it has changed since it was stored")
	}
	return os.Remove(s.path)
}

// localFile is an open local file, limited to the length that it had when it was opened.
type localFile struct {
	*io.SectionReader
	file *os.File
	path string
	was  fs.FileInfo
}

func newLocalFile(f *os.File, path string, info fs.FileInfo) *localFile {
	return &localFile{SectionReader: io.NewSectionReader(f, 0, info.Size()), file: f, path: path, was: info}
}

func (f *localFile) Close() error { return f.file.Close() }

// Length implements sparseFile.
func (f *localFile) Length(context.Context) (int64, error) { return f.was.Size(), nil }

// EachData implements sparseFile with SEEK_DATA and SEEK_HOLE. On a file system without hole
// support, the whole file counts as data.
func (f *localFile) EachData(_ context.Context, off, end int64, each func(from, to int64) error) error {
	fd := int(f.file.Fd())
	for off < end {
		from, err := unix.Seek(fd, off, unix.SEEK_DATA)
		if err != nil {
			from = off // no data follows, or the file system cannot tell
		}
		to, holeErr := unix.Seek(fd, from, unix.SEEK_HOLE)
		switch {
		case holeErr != nil:
			from, to = off, end
		case err != nil && to == off, from >= end:
			return nil
		}
		off = min(to, end)
		if err := each(from, off); err != nil {
			return err
		}
	}
	return nil
}

// Unchanged checks that the file has at most grown, and that its path still refers to it.
func (f *localFile) Unchanged(n int64) error {
	now, err := f.file.Stat()
	if err != nil {
		return cli.WithPath(f.path, err)
	}
	for try := 0; try < appendRetries && now.Size() == f.was.Size() && !now.ModTime().Equal(f.was.ModTime()); try++ {
		<-time.After(appendPause)
		if now, err = f.file.Stat(); err != nil {
			return cli.WithPath(f.path, err)
		}
	}
	switch {
	case n < f.was.Size() || now.Size() < f.was.Size():
		return cli.Failuref(f.path,
			"was truncated during the copy (initial size %d bytes, %d read, current size %d) and was not stored; try again when it is not in use",
			f.was.Size(), n, now.Size())
	case now.Size() == f.was.Size() && !now.ModTime().Equal(f.was.ModTime()):
		return cli.Failuref(f.path, "was modified during the copy (at %s) and was not stored; try again when it is not in use",
			now.ModTime().Format(time.RFC3339Nano))
	}
	named, err := os.Stat(f.path)
	if err != nil {
		return cli.Failuref(f.path, "was removed during the copy and was not stored")
	}
	if !os.SameFile(named, now) {
		return replacedError(f.path)
	}
	return nil
}

// An append updates a file's mtime shortly before its size. If only the mtime has changed,
// Unchanged repeats the stat this often to tell an append from an overwrite.
const (
	appendRetries = 20
	appendPause   = 5 * time.Millisecond
)

// localArgs turns a local argument into paths. It expands a pattern unless a file has that literal
// name.
func localArgs(arg string) []string {
	path := cli.LocalPath(arg)
	if _, err := os.Lstat(path); err == nil || !shell.HasMeta(path) {
		return []string{path}
	}
	matches, err := filepath.Glob(path)
	if err != nil || len(matches) == 0 {
		return []string{path}
	}
	return matches
}
