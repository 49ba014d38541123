package guard

import (
	"context"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"dfs/cmd/dfs/internal/cli"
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
func (g *Guard) OnMount(ctx context.Context, name string) (_ MountedPath, ok bool) {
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
	m := mountWith(table, real)
	if !m.IsCluster() {
		return MountedPath{}, false
	}
	masters, top, known := originOf(m)
	if !known {
		return MountedPath{}, false
	}
	rest, _ := below(m.Dir, real)
	p := MountedPath{Path: path.Join(top, rest)}
	if g.identify(m.Device) == ownCluster() {
		p.Certain = g.Local(ctx, m.Dir).clusterPath == top
	} else {
		p.Masters = masters
	}
	return p, true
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
