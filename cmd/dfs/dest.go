package main

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"

	"dfs/internal/dfserr"
)

// destination resolves the last argument of mv, cp, put and ln by the rules of HDFS. Several
// sources need an existing directory. A single source needs an existing directory, an unused name
// in one, or overwrite.
func (sh *shell) destination(ctx context.Context, arg string, sources int, overwrite bool) (operand, error) {
	items, err := sh.expand(ctx, arg, true)
	if err != nil {
		return operand{}, err
	}
	if len(items) > 1 {
		return operand{}, failuref(arg, "Too many matches")
	}
	dst := items[0]
	switch {
	case sources > 1 && !dst.exists():
		return dst, failure(dst.shown, fs.ErrNotExist)
	case sources > 1 && !dst.isDir():
		return dst, failure(dst.shown, dfserr.ErrNotDir)
	case dst.exists() && !dst.isDir() && dst.asDir:
		return dst, failure(dst.shown, dfserr.ErrNotDir)
	case dst.exists() && !dst.isDir() && !overwrite:
		return dst, failure(dst.shown, fs.ErrExist)
	case !dst.exists():
		there, err := sh.exists(ctx, parentOf(dst.path))
		if err != nil {
			return dst, err
		}
		if !there || dst.asDir {
			return dst, &operandError{
				path: dst.shown, text: describe(fs.ErrNotExist), full: sh.qualified(dst.path), err: fs.ErrNotExist,
			}
		}
	}
	return dst, nil
}

// targetIn returns the target for a source named base: an entry of dst if dst is a directory, and
// otherwise dst itself.
func (sh *shell) targetIn(ctx context.Context, dst operand, base string) (operand, error) {
	if !dst.isDir() {
		return dst, nil
	}
	if base == "" || base == "." || base == ".." {
		return operand{}, failuref(dst.shown, "the source has no name of its own; give the full destination")
	}
	target := dst.within(base)
	return target, sh.fill(ctx, &target, false)
}

// A directory must not be copied or moved into itself. Symbolic links and mounts can lead into it
// under another path, so the check compares inodes.

// intoItselfError returns the error for a source that contains its target.
func intoItselfError(src, target string) error {
	return &operandError{path: src, to: target, text: "is a subdirectory of itself", err: dfserr.ErrInvalid}
}

// ancestors returns the inodes of the directories above p, which need not exist, and p's own inode
// if p is a directory.
func (sh *shell) ancestors(ctx context.Context, p string) (map[uint64]bool, error) {
	info, err := sh.fs.Stat(ctx, p)
	if errors.Is(err, fs.ErrNotExist) || err == nil && !info.Mode.IsDir() {
		p = parentOf(p)
		info, err = sh.fs.Stat(ctx, p)
	}
	inodes := map[uint64]bool{}
	for err == nil && !inodes[uint64(info.Inode)] { // the root is its own parent
		inodes[uint64(info.Inode)] = true
		p = strings.TrimRight(p, "/") + "/.."
		info, err = sh.fs.Stat(ctx, p)
	}
	if errors.Is(err, dfserr.ErrNameTooLong) {
		err = nil // the tree is too deep for anything more to be created in it
	}
	return inodes, err
}

// isInside reports whether target is, or will be, at or below the directory with this inode.
func (c *copyJob) isInside(ctx context.Context, inode uint64, target operand) (bool, error) {
	at := target.path
	if !target.exists() {
		at = parentOf(at) // many targets share a parent, so the cached result applies
	}
	if c.lastAncestors.path != at {
		inodes, err := c.sh.ancestors(ctx, at)
		if err != nil {
			return false, withPath(target.shown, err)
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
		own = mountOf(st.Dev, m.master)
		m.own[st.Dev] = own
	}
	if !own {
		return 0
	}
	return st.Ino
}

// ancestors is shell.ancestors for a local path.
func (m *mounts) ancestors(path string) map[uint64]bool {
	inodes := map[uint64]bool{}
	real, err := filepath.EvalSymlinks(path)
	if err != nil {
		real, err = filepath.EvalSymlinks(filepath.Dir(path))
	}
	if err == nil {
		real, err = filepath.Abs(real)
	}
	for ; err == nil; real = filepath.Dir(real) {
		if info, statErr := os.Stat(real); statErr == nil {
			inodes[m.inode(info)] = true
		}
		if real == "/" {
			break
		}
	}
	delete(inodes, 0)
	return inodes
}
