package shell

import (
	"context"
	"errors"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/fusefs"
	"dfs/internal/dfserr"
)

// MountedPath is what a local path on a mount is called in the mount's cluster.
type MountedPath struct {
	Path    string
	Masters string // of the mount, as for --masters; empty if it is known to be of the command's cluster
	// Certain says that the mount is of the command's cluster, and that the directory which it
	// shows has not been moved or replaced.
	Certain bool
}

// OnMount translates a local path. The path, its parents and the working directory may have been
// removed. A final symbolic link is not followed. ok is false unless the path is on a dfs mount.
func (sh *Shell) OnMount(ctx context.Context, name string) (_ MountedPath, ok bool) {
	table, _ := cli.MountTable() // on error the list is empty
	if !slices.ContainsFunc(table, cli.Mount.IsCluster) {
		return MountedPath{}, false
	}
	if !filepath.IsAbs(name) {
		dir, err := workingDir()
		if err != nil {
			return MountedPath{}, false
		}
		name = dir + "/" + name
	}
	real := resolveParents(name)
	m := cli.MountWith(table, real)
	if !m.IsCluster() {
		return MountedPath{}, false
	}
	masters, top, known := OriginOf(m)
	if !known {
		return MountedPath{}, false
	}
	rest, _ := cli.Below(m.Dir, real)
	p := MountedPath{Path: path.Join(top, rest)}
	if cluster, err := fusefs.ClusterOf(m.Dir); cluster == sh.FS.ClusterID() || err != nil && m.Names(sh.FS.Masters()[0]) {
		p.Certain = top == "/" || sh.isShownAt(ctx, top, m.Dir)
	} else {
		p.Masters = masters
	}
	return p, true
}

// isShownAt reports whether a local path on a mount of the command's cluster leads to dir.
func (sh *Shell) isShownAt(ctx context.Context, dir, local string) bool {
	shown, localErr := os.Stat(local)
	info, err := sh.FS.Stat(ctx, dir)
	if localErr != nil || err != nil {
		return false
	}
	// Each client numbers the inodes of snapshots by itself.
	return client.InSnapshot(info.Inode) || shown.Sys().(*syscall.Stat_t).Ino == uint64(info.Inode)
}

// OriginOf returns the masters of a cluster's mount, and the path that its top directory had in the
// cluster when it was mounted.
func OriginOf(m cli.Mount) (masters, top string, known bool) {
	origin, err := fusefs.OriginOf(m.Dir)
	if errors.Is(err, dfserr.ErrUnsupported) {
		origin = m.Source
	}
	masters, subdir, known := strings.Cut(origin, ":/")
	return masters, path.Join("/", subdir, m.Root), known
}

// workingDir returns the path of the working directory, or the last one that it had.
func workingDir() (string, error) {
	if dir, err := unix.Getwd(); err == nil {
		return dir, nil
	}
	dir, err := os.Readlink("/proc/self/cwd")
	return strings.TrimSuffix(dir, " (deleted)"), err
}

// resolveParents resolves the symbolic links and ".." in an absolute local path, except for a final
// link. It keeps the names that are missing.
func resolveParents(name string) string {
	dir, base := filepath.Split(strings.TrimRight(name, "/"))
	if dir == "" {
		return "/"
	}
	dir = resolveParents(dir)
	if real, err := filepath.EvalSymlinks(dir); err == nil {
		dir = real
	}
	return filepath.Join(dir, base)
}
