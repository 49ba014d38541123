package transfer

import (
	"context"
	"fmt"
	"io"
	"io/fs"
	"os"
	"syscall"
	"time"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/permission"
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
	acl          permission.ACL
	redirected   bool // it is read like a pipe, but is a file with these permissions
}

// sourceFile is an open source. One with holes may also implement sparseFile. Unchanged fails if
// the file has changed since it was opened, other than by appends; n is the number of bytes read.
type sourceFile interface {
	io.Reader
	Unchanged(n int64) error
	Close() error
}

// streamSource is standard input.
type streamSource struct{ r io.Reader }

func (s streamSource) Shown() string { return "-" }
func (s streamSource) Base() string  { return "" }

// Info has the permissions of the file from which the input is redirected. One without a name is a
// shell's here-document, which counts as a pipe.
func (s streamSource) Info() SourceInfo {
	i := SourceInfo{Mode: fs.ModeNamedPipe, UID: -1, GID: -1}
	f, ok := s.r.(*os.File)
	if !ok {
		return i
	}
	if info, err := f.Stat(); err == nil && info.Mode().IsRegular() && info.Sys().(*syscall.Stat_t).Nlink > 0 {
		file := localSource{path: descriptorPath(f), info: info}.withACL().Info()
		i.Mode |= file.Mode.Perm()
		i.UID, i.GID, i.acl, i.redirected = file.UID, file.GID, file.acl, true
	}
	return i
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
	sh     *shell.Shell
	o      shell.Operand
	denied fs.FileMode // see denying
}

func (s remoteSource) Shown() string { return s.o.Shown }
func (s remoteSource) Base() string  { return s.o.Base() }

func (s remoteSource) Info() SourceInfo {
	i := s.o.Info
	return SourceInfo{
		Mode: i.Mode &^ s.denied, acl: i.ACL, Size: i.Size, SizeIsBound: i.SizeIsBound, sparse: i.Holes > 0, BeingWritten: i.BeingWritten, Linked: i.Nlink > 1,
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
