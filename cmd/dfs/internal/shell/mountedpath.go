package shell

import (
	"context"
	"errors"
	"os"
	"path"
	"path/filepath"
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

	real     string // the local path without symbolic links
	top, dir string // the mount shows the cluster's directory top on the local directory dir
}

func (p MountedPath) isTop() bool { return p.real == p.dir }

// url returns the path in a form that has no second meaning, for a message.
func (p MountedPath) url() string { return cli.Printable(cli.Scheme + p.Masters + p.Path) }

// OnMount translates a local path. The path, its parents and the working directory may have been
// removed. A final symbolic link is not followed. ok is false unless the path is on a dfs mount.
func (sh *Shell) OnMount(ctx context.Context, name string) (p MountedPath, ok bool) {
	if p, ok = sh.translate(name); !ok || p.Masters != "" {
		return p, ok
	}
	if p.Certain = p.top == "/"; !p.Certain {
		_, p.Certain = sh.ShownAt(ctx, p.top, p.dir)
	}
	return p, true
}

// translate is like OnMount, but does not ask the cluster, and so leaves Certain false.
func (sh *Shell) translate(name string) (_ MountedPath, ok bool) {
	table := sh.mountTable()
	if len(table) == 0 {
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
	p := MountedPath{Path: path.Join(top, rest), real: real, top: top, dir: m.Dir}
	if cluster, known := sh.ClusterOf(m); !known || cluster != sh.FS.ClusterID() {
		p.Masters = masters
	}
	return p, true
}

// ClusterOf asks a mount for its cluster. If the mount does not answer, only an address of the
// command's cluster proves anything.
func (sh *Shell) ClusterOf(m cli.Mount) (_ client.ClusterID, known bool) {
	if cluster, err := fusefs.ClusterOf(m.Dir); err == nil {
		return cluster, true
	}
	return sh.FS.ClusterID(), m.Names(sh.FS.Masters()[0])
}

// ShownAt looks up a directory of the cluster. ok says that a local path, which is on a mount of
// the command's cluster, leads to it.
func (sh *Shell) ShownAt(ctx context.Context, dir, local string) (info FileInfo, ok bool) {
	shown, localErr := os.Stat(local)
	info, err := sh.FS.Stat(ctx, dir)
	if localErr != nil || err != nil {
		return info, false
	}
	// Each client numbers the inodes of snapshots by itself.
	return info, client.InSnapshot(info.Inode) || shown.Sys().(*syscall.Stat_t).Ino == uint64(info.Inode)
}

// OriginOf returns the masters of a cluster's mount, and the path that its top directory had in the
// cluster when it was mounted.
func OriginOf(m cli.Mount) (masters, top string, known bool) {
	origin, err := fusefs.OriginOf(m.Dir)
	if errors.Is(err, dfserr.ErrUnsupported) { // A mount from before 0.8.0 gives paths two meanings too.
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
