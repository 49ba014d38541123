package fscmd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/trash"
)

// This file moves the operands of rm into the user's trash (docs/admin/trash.md).

// trashAttempts bounds the names that are tried for one entry of the trash, and the retries after
// the leader has renamed Current.
const trashAttempts = 100

// trashInterval returns the cluster's interval or, if that is 0, the one of the command line.
func trashInterval(ctx context.Context, sh *shell.Shell) (time.Duration, error) {
	interval, err := sh.FS.TrashInterval(ctx)
	if err != nil || interval > 0 {
		return interval, err
	}
	return sh.Properties.TrashInterval()
}

// trashRoot returns the path of the user's trash.
func trashRoot(sh *shell.Shell) (string, error) {
	if dfs.CheckName([]byte(sh.Env.User)) != nil {
		return "", refusef("the user name %q cannot name a directory in %s", sh.Env.User, trash.Homes)
	}
	return trash.Root(sh.Env.User), nil
}

func refusef(format string, args ...any) error {
	return &cli.Refusal{Text: fmt.Sprintf(format, args...)}
}

// openTrash describes the trash at root, and with create makes the missing directories. It refuses
// a trash that the leader would not empty, and one in which another user would get the files.
func openTrash(ctx context.Context, sh *shell.Shell, root string, create bool) (info shell.FileInfo, err error) {
	for _, dir := range []string{trash.Homes, path.Dir(root), root} {
		switch {
		case !create:
			info, err = sh.FS.Lstat(ctx, dir)
		case dir == trash.Homes:
			info, err = lstatOrMkdir(ctx, sh, dir, 0o755) // all users need it
		default:
			info, err = lstatOrMkdir(ctx, sh, dir, 0o700)
		}
		switch {
		case err != nil:
			return info, err
		case info.Mode&fs.ModeSymlink != 0:
			return info, refusef("%q is a symbolic link, but the trash needs a directory there", dir)
		case !info.Mode.IsDir():
			return info, refusef("%q is a file, but the trash needs a directory there", dir)
		}
	}
	if info.UID != sh.FS.IDs.UID && info.UID != 0 {
		return info, refusef("%q belongs to another user, %s", root, sh.Env.Names.User(info.UID))
	}
	return info, nil
}

// lstatOrMkdir describes what is at p, after creating a directory there if there is nothing.
func lstatOrMkdir(ctx context.Context, sh *shell.Shell, p string, perm fs.FileMode) (shell.FileInfo, error) {
	info, err := sh.FS.Lstat(ctx, p)
	if errors.Is(err, fs.ErrNotExist) {
		if info, err = sh.FS.Mkdir(ctx, p, perm); errors.Is(err, fs.ErrExist) {
			return sh.FS.Lstat(ctx, p)
		}
	}
	return info, err
}

// trashCan is the user's trash during one rm.
type trashCan struct {
	sh   *shell.Shell
	root string
	// The directory of the previous operand: as it was given, without symbolic links, and its
	// counterpart in the trash ("" if that is not known to exist).
	givenDir, realDir, trashDir string
}

// trashFor returns the trash that rm must use, or nil if rm deletes immediately.
func trashFor(ctx context.Context, sh *shell.Shell) (*trashCan, error) {
	if sh.Opts.On("skipTrash") {
		return nil, nil
	}
	interval, err := trashInterval(ctx, sh)
	if err != nil || interval == 0 {
		return nil, err
	}
	root, err := trashRoot(sh)
	return &trashCan{sh: sh, root: root}, err
}

// put moves o into the trash and returns its new path. It returns "" if o is already in the trash.
func (t *trashCan) put(ctx context.Context, o shell.Operand) (string, error) {
	// The real path decides, because a path that begins with the trash can lead out of it.
	if dir := shell.ParentOf(o.Path); dir != t.givenDir {
		resolved, err := realPath(ctx, t.sh, dir)
		if err != nil {
			return "", err
		}
		t.givenDir, t.realDir, t.trashDir = dir, resolved, ""
	}
	switch p := path.Join(t.realDir, o.Base()); {
	case strings.HasPrefix(p+"/", t.root+"/"):
		return "", nil
	case strings.HasPrefix(t.root, p+"/"):
		return "", refusef("it contains the trash")
	}
	var err error
	for attempt := range trashAttempts {
		if t.trashDir == "" {
			t.trashDir, err = t.makeDir(ctx)
		}
		if t.trashDir != "" {
			to := t.trashDir + "/" + t.name(o.Base(), attempt, errors.Is(err, fs.ErrExist))
			if err = t.sh.FS.Rename(ctx, o.Path, to, false); err == nil {
				return to, nil
			}
		}
		switch {
		case errors.Is(err, fs.ErrExist):
		case errors.Is(err, fs.ErrNotExist): // either o is gone, or Current has become a checkpoint
			if _, err := t.sh.FS.Lstat(ctx, o.Path); err != nil {
				return "", err
			}
			t.trashDir = ""
		default:
			return "", err
		}
	}
	return "", err
}

// makeDir creates the counterpart of realDir in Current, and returns its path.
func (t *trashCan) makeDir(ctx context.Context) (string, error) {
	if _, err := openTrash(ctx, t.sh, t.root, true); err != nil {
		return "", err
	}
	dir := t.root + "/" + trash.Current
	info, err := lstatOrMkdir(ctx, t.sh, dir, 0o700)
	if err != nil {
		return "", err
	}
	if !info.Mode.IsDir() {
		return "", refusef("%q is not a directory", dir)
	}
	for name := range strings.FieldsFuncSeq(t.realDir, func(r rune) bool { return r == '/' }) {
		if dir, err = t.subdir(ctx, dir, name); err != nil {
			return "", err
		}
	}
	return dir, nil
}

// subdir returns the directory of that name in dir. It chooses another name if an earlier rm has
// put something else there: a file, a symbolic link, or a directory that the user may not change.
func (t *trashCan) subdir(ctx context.Context, dir, name string) (string, error) {
	const writeAndSearch = 0o3
	for attempt := range trashAttempts {
		p := dir + "/" + t.name(name, attempt, attempt > 0)
		info, err := lstatOrMkdir(ctx, t.sh, p, 0o700)
		if err != nil || info.Mode.IsDir() && t.sh.FS.May(&info, writeAndSearch) {
			return p, err
		}
	}
	return "", refusef("%q has no free name for the directory %q", dir, name)
}

// name returns the name for an entry of the trash. If the original is taken, it appends the time in
// milliseconds, as HDFS does, and shortens a name that would become too long.
func (t *trashCan) name(original string, attempt int, taken bool) string {
	if !taken {
		return original
	}
	suffix := strconv.FormatInt(t.sh.Env.Now().UnixMilli()+int64(attempt-1), 10)
	for len(original)+len(suffix) > dfs.NameMax {
		_, size := utf8.DecodeLastRuneInString(original)
		original = original[:len(original)-size]
	}
	return original + suffix
}

// realPath resolves the symbolic links and ".." in an absolute path, as realpath(3) does.
func realPath(ctx context.Context, sh *shell.Shell, p string) (string, error) {
	resolved, links := "/", 0
	for p != "" {
		var name string
		name, p, _ = strings.Cut(p, "/")
		next := path.Join(resolved, name)
		if len(next) <= len(resolved) { // "", "." or ".."
			resolved = next
			continue
		}
		info, err := sh.FS.Lstat(ctx, next)
		if err != nil {
			return "", err
		}
		if info.Mode&fs.ModeSymlink == 0 {
			resolved = next
			continue
		}
		if links++; links > dfs.SymlinkDepth {
			return "", dfserr.ErrLoop
		}
		if p = info.Target + "/" + p; path.IsAbs(p) {
			resolved = "/"
		}
	}
	return resolved, nil
}
