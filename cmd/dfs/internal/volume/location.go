// Package volume finds out what lies below a server's directories: which file system, which device,
// and whether the kernel encrypts it. It remembers the file systems, so that a server never takes
// the bare mount point of an absent disk for an empty disk.
//
// Its calls can wait for as long as a disk hangs, unless they say otherwise.
package volume

import (
	"os"
	"path/filepath"
	"strings"

	"dfs/cmd/dfs/internal/cli"
)

// A location says where a directory lies. It is the same in a service's own mount namespace as
// outside.
type location struct {
	mountPoint string // where its file system was mounted
	inner      string // the directory's path within that file system
}

// uncovers reports whether a directory has moved from was to the file system beneath it.
//
// A container sees a mount in both cases, because its volume is a bind mount. But the bare mount
// point lies deeper in its file system: /dfs on the disk becomes /mnt/disk1/dfs on the host's root.
func (l location) uncovers(was location) bool {
	if l.mountPoint != was.mountPoint {
		return Within(was.mountPoint, l.mountPoint)
	}
	return l.inner != was.inner && strings.HasSuffix(l.inner, strings.TrimSuffix(was.inner, "/"))
}

// Within reports whether a clean, absolute path is dir or lies below it.
func Within(path, dir string) bool {
	return path == dir || strings.HasPrefix(path, strings.TrimSuffix(dir, "/")+"/")
}

// Resolve returns the absolute path of a directory without symbolic links. It need not exist.
func Resolve(dir string) string {
	path, _ := resolve(dir)
	return path
}

// resolve returns the absolute path of a directory without symbolic links, and its longest part
// that exists.
func resolve(dir string) (path, existing string) {
	dir, _ = filepath.Abs(dir) // Without a working directory, no relative path can be opened either.
	if resolved, err := filepath.EvalSymlinks(dir); err == nil {
		_, _ = os.Stat(resolved + "/.") // This triggers an automount.
		return resolved, resolved
	}
	if parent := filepath.Dir(dir); parent != dir {
		path, existing = resolve(parent)
		return filepath.Join(path, filepath.Base(dir)), existing
	}
	return dir, dir
}

// locate returns the location of a resolved path, and the mount that shows it. Both are zero if the
// table is empty.
func locate(table []cli.Mount, path string) (location, cli.Mount) {
	byID := map[string]cli.Mount{}
	var top cli.Mount
	for _, m := range table {
		byID[m.ID] = m
		if Within(path, m.Dir) && len(m.Dir) >= len(top.Dir) && m.Type != "autofs" {
			top = m
		}
	}
	if top.Dir == "" {
		return location{}, top
	}
	// systemd binds a directory onto itself to make it writable for a service. That adds no disk.
	m := top
	for parent, ok := byID[m.Parent]; ok && parent.ID != m.ID; parent, ok = byID[m.Parent] {
		if parent.Device != m.Device || innerPath(parent, m.Dir) != m.Root {
			break
		}
		m = parent
	}
	return location{m.Dir, innerPath(m, path)}, top
}

func innerPath(m cli.Mount, path string) string {
	return filepath.Join(m.Root, strings.TrimPrefix(path, m.Dir))
}
