package transfer

import (
	"context"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/exclude"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// Source is something to copy from: a local file, standard input or a file in the cluster.
type Source interface {
	// Shown returns the source's name for messages.
	Shown() string
	// Base returns the last component of its path.
	Base() string
	Info() SourceInfo
	// Open opens a regular file.
	Open(ctx context.Context) (sourceFile, error)
	// List returns the entries of a directory. It passes an error that concerns only one entry to
	// failed, and omits that entry.
	List(ctx context.Context, failed func(error)) ([]Source, error)
	// Target returns the target of a symbolic link.
	Target() (string, error)
}

// SourceInfo holds the attributes of a source that a copy uses.
type SourceInfo struct {
	Mode         fs.FileMode
	Size         int64
	SizeIsBound  bool // size is only a lower bound
	BeingWritten bool // mtime may not reflect the latest writes
	Linked       bool // it has several names
	sparse       bool // it is known to have holes
	atime, Mtime time.Time
	UID, GID     int
}

// sourceFile is an open source. One with holes may also implement sparseFile. Unchanged fails if
// the file has changed since it was opened, other than by appends; n is the number of bytes read.
type sourceFile interface {
	io.Reader
	Unchanged(n int64) error
	Close() error
}

// localSource is a file of this machine.
type localSource struct {
	path string
	info fs.FileInfo
	link bool // path is a symbolic link, and info describes its target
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
	return localSource{path: path, info: info, link: link}, cli.WithPath(path, err)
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
	i := SourceInfo{Mode: s.info.Mode(), Size: s.info.Size(), Mtime: s.info.ModTime(), atime: s.info.ModTime(), UID: -1, GID: -1}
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
	if err != nil {
		f.Close() //nolint:errcheck // nothing was written
		return nil, cli.WithPath(s.path, err)
	}
	if !info.Mode().IsRegular() || hidesLength(f, info) {
		return streamFile{cli.InterruptibleReader{Ctx: ctx, R: f}, f}, nil
	}
	return newLocalFile(f, s.path, info), nil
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

func (s localSource) list(ctx context.Context, skip skipFunc, failed func(error)) ([]Source, error) {
	entries, err := os.ReadDir(s.path)
	if err != nil {
		return nil, cli.WithPath(s.path, err)
	}
	var items []Source
	for _, e := range entries {
		if skip(e.Name(), e.IsDir()) {
			items = append(items, localSource{path: filepath.Join(s.path, e.Name()), info: unexamined{e}})
			continue
		}
		item, err := openLocal(filepath.Join(s.path, e.Name()), !s.keepLinks)
		item.keepLinks, item.within = s.keepLinks, &s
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
		return cli.Failuref(f.path, "was replaced during the copy and was not stored; try again")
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

// streamSource is standard input.
type streamSource struct{ r io.Reader }

func (s streamSource) Shown() string { return "-" }
func (s streamSource) Base() string  { return "" }
func (s streamSource) Info() SourceInfo {
	return SourceInfo{UID: -1, GID: -1}
}

func (s streamSource) Open(ctx context.Context) (sourceFile, error) {
	return streamFile{cli.InterruptibleReader{Ctx: ctx, R: s.r}, io.NopCloser(s.r)}, nil
}

func (s streamSource) List(context.Context, func(error)) ([]Source, error) {
	return nil, dfserr.ErrNotDir
}
func (s streamSource) Target() (string, error) { return "", dfserr.ErrInvalid }

// streamFile is a pipe or a device, which has no state to compare.
type streamFile struct {
	io.Reader
	io.Closer
}

func (streamFile) Unchanged(int64) error { return nil }

// remoteSource is a file of the cluster.
type remoteSource struct {
	sh *shell.Shell
	o  shell.Operand
}

func (s remoteSource) Shown() string { return s.o.Shown }
func (s remoteSource) Base() string  { return s.o.Base() }

func (s remoteSource) Info() SourceInfo {
	i := s.o.Info
	return SourceInfo{
		Mode: i.Mode, Size: i.Size, SizeIsBound: i.SizeIsBound, sparse: i.Holes > 0, BeingWritten: i.BeingWritten, Linked: i.Nlink > 1,
		atime: i.Atime, Mtime: i.Mtime, UID: int(i.UID), GID: int(i.GID),
	}
}

func (s remoteSource) Open(ctx context.Context) (sourceFile, error) {
	r, err := s.sh.FS.Open(s.sh.PinnedContext(ctx, s.o), s.o.Path)
	if err != nil {
		return nil, cli.WithPath(s.o.Shown, err)
	}
	if s.sh.At.Limit != nil && !s.o.Info.Inline { // an inline file has come with the reply
		return withoutReadAhead(r, s.o.Info.Holes > 0), nil
	}
	if s.o.Info.Holes > 0 {
		return sparseRemote{r}, nil
	}
	return remoteFile{r}, nil
}

func (s remoteSource) List(ctx context.Context, failed func(error)) ([]Source, error) {
	items, err := s.sh.List(ctx, s.o)
	if err != nil {
		return nil, err
	}
	sources := make([]Source, 0, len(items))
	for _, item := range items {
		if err := dfs.CheckName([]byte(item.Info.Name)); err != nil {
			failed(cli.WithPath(item.Shown, err))
			continue
		}
		sources = append(sources, remoteSource{sh: s.sh, o: item})
	}
	return sources, nil
}

func (s remoteSource) Target() (string, error) { return s.o.Info.Target, nil }

type remoteFile struct{ shell.Reader }

// Unchanged has nothing to check: the bytes that the SDK returned were the file's contents.
func (remoteFile) Unchanged(int64) error { return nil }

// sparseRemote is a file of the cluster that has holes.
type sparseRemote struct{ shell.FileReader }

func (sparseRemote) Unchanged(int64) error { return nil }

// Length implements sparseFile.
func (f sparseRemote) Length(ctx context.Context) (int64, error) { return f.Size(ctx) }

// KindError returns the error for a source of a file type that cannot be copied.
func KindError(s Source) error {
	return &cli.OperandError{
		Path: s.Shown(), Err: dfserr.ErrUnsupported,
		Text: fmt.Sprintf("is a %s: only files, directories and symbolic links are copied", cli.TypeText(s.Info().Mode)),
	}
}
