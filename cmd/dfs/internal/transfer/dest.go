package transfer

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/dfserr"
)

// Destination resolves the last argument of mv, cp, put and ln by the rules of HDFS. Several
// sources need an existing directory. A single source needs an existing directory, an unused name
// in one, or overwrite.
func Destination(ctx context.Context, sh *shell.Shell, arg string, sources int, overwrite bool) (shell.Operand, error) {
	items, err := sh.Expand(ctx, arg, true)
	if err != nil {
		return shell.Operand{}, err
	}
	if len(items) > 1 {
		return shell.Operand{}, cli.Failuref(arg, "Too many matches")
	}
	dst := items[0]
	switch {
	case sources > 1 && !dst.Exists():
		return dst, cli.Failure(dst.Shown, fs.ErrNotExist)
	case sources > 1 && !dst.IsDir():
		return dst, cli.Failure(dst.Shown, dfserr.ErrNotDir)
	case dst.Exists() && !dst.IsDir() && dst.AsDir:
		return dst, cli.Failure(dst.Shown, dfserr.ErrNotDir)
	case dst.Exists() && !dst.IsDir() && !overwrite:
		return dst, cli.Failure(dst.Shown, fs.ErrExist)
	case !dst.Exists():
		there, err := sh.Exists(ctx, shell.ParentOf(dst.Path))
		if err != nil {
			return dst, err
		}
		if !there || dst.AsDir {
			return dst, &cli.OperandError{
				Path: dst.Shown, Text: cli.Describe(fs.ErrNotExist), Full: sh.Qualified(dst.Path), Err: fs.ErrNotExist,
			}
		}
	}
	return dst, nil
}

// TargetIn returns the target for a source named base: an entry of dst if dst is a directory, and
// otherwise dst itself.
func TargetIn(ctx context.Context, sh *shell.Shell, dst shell.Operand, base string) (shell.Operand, error) {
	if !dst.IsDir() {
		return dst, nil
	}
	if base == "" || base == "." || base == ".." {
		return shell.Operand{}, cli.Failuref(dst.Shown, "cannot derive a file name from the source; specify the full destination path")
	}
	target := dst.Within(base)
	return target, sh.Fill(ctx, &target, false)
}

// A directory must not be copied or moved into itself. Symbolic links and mounts can lead into it
// under another path, so the check compares inodes.

// IntoItselfError returns the error for a source that contains its target.
func IntoItselfError(src, target string) error {
	return &cli.OperandError{Path: src, To: target, Text: "is a subdirectory of itself", Err: dfserr.ErrInvalid}
}

// Ancestors returns the inodes of the directories above p, which need not exist, and p's own inode
// if p is a directory.
func Ancestors(ctx context.Context, sh *shell.Shell, p string) (map[uint64]bool, error) {
	info, err := sh.FS.Stat(ctx, p)
	if errors.Is(err, fs.ErrNotExist) || err == nil && !info.Mode.IsDir() {
		p = shell.ParentOf(p)
		info, err = sh.FS.Stat(ctx, p)
	}
	inodes := map[uint64]bool{}
	for err == nil && !inodes[uint64(info.Inode)] { // the root is its own parent
		inodes[uint64(info.Inode)] = true
		p = strings.TrimRight(p, "/") + "/.."
		info, err = sh.FS.Stat(ctx, p)
	}
	if errors.Is(err, dfserr.ErrNameTooLong) {
		err = nil // the tree is too deep for anything more to be created in it
	}
	return inodes, err
}

// isInside reports whether target is, or will be, at or below the directory with this inode.
func (c *copyJob) isInside(ctx context.Context, inode uint64, target shell.Operand) (bool, error) {
	at := target.Path
	if !target.Exists() {
		at = shell.ParentOf(at) // many targets share a parent, so the cached result applies
	}
	if c.lastAncestors.path != at {
		inodes, err := Ancestors(ctx, c.sh, at)
		if err != nil {
			return false, cli.WithPath(target.Shown, err)
		}
		c.lastAncestors.path, c.lastAncestors.inodes = at, inodes
	}
	return c.lastAncestors.inodes[inode], nil
}

// mounts recognizes local files that belong to the cluster, because they are on a mount of it. It
// is safe for concurrent use.
type mounts struct {
	master string // host:port

	mu  sync.Mutex
	own map[uint64]bool // guarded by mu: by device
}

// inode returns a local file's inode number in the cluster, or 0 if the file is not on a mount of
// the cluster.
func (m *mounts) inode(info fs.FileInfo) uint64 {
	st, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return 0
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	own, known := m.own[st.Dev]
	if !known {
		own = cli.MountOf(st.Dev, m.master)
		m.own[st.Dev] = own
	}
	if !own {
		return 0
	}
	return st.Ino
}

// ancestors is Ancestors for a local path.
func (m *mounts) ancestors(path string) map[uint64]bool {
	inodes := map[uint64]bool{}
	for _, info := range localAncestors(path) {
		inodes[m.inode(info)] = true
	}
	delete(inodes, 0)
	return inodes
}

// localAncestors describes a local path, if it exists, and the directories above it.
func localAncestors(path string) (all []fs.FileInfo) {
	if dir, err := unix.Getwd(); err == nil && !filepath.IsAbs(path) { // unlike $PWD, it has no symbolic links
		path = dir + "/" + path
	}
	real, err := filepath.EvalSymlinks(path)
	if err != nil {
		real, err = filepath.EvalSymlinks(filepath.Dir(path))
	}
	for ; err == nil; real = filepath.Dir(real) {
		if info, statErr := os.Stat(real); statErr == nil {
			all = append(all, info)
		}
		if real == filepath.Dir(real) {
			break
		}
	}
	return all
}
