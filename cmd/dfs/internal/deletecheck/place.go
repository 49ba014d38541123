package deletecheck

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/dfserr"
	"dfs/internal/onclient/trashcan"
)

// Symbolic links, mounts and snapshots lead to one directory under many paths, so overlaps are
// found by comparing inodes.

// Place is an operand together with the directories that contain it.
type Place struct {
	Shown   string
	ID      ID          // zero if it does not exist
	Lineage map[ID]bool // the directories at and above it

	system         fileSystem
	partial        bool   // Lineage may lack directories of that file system
	mount          string // the mount point of a local path
	clusterPath    string // its path in a cluster; empty if it has none, or that is unknown
	isSnapshotList bool
}

// InCluster locates an operand, whose last name may be missing. The lineage of a path in a snapshot
// is that of its live path, without that path itself, which is the destination of a rollback.
func (g *Guard) InCluster(ctx context.Context, o shell.Operand) (Place, error) {
	p := Place{Shown: o.Shown, Lineage: map[ID]bool{}, system: g.system, clusterPath: o.Path}
	if o.Exists() {
		p.ID = g.InodeID(o.Info.Inode)
	}
	if o.Exists() && client.InSnapshot(o.Info.Inode) {
		return p, cli.WithPath(o.Shown, g.addSnapshotLineage(ctx, &p, o.Path))
	}
	return p, cli.WithPath(o.Shown, g.addLineage(ctx, &p, o.Path))
}

func (g *Guard) addLineage(ctx context.Context, p *Place, dir string) error {
	inodes, err := Ancestors(ctx, g.sh, dir)
	for inode := range inodes {
		p.Lineage[g.InodeID(client.InodeID(inode))] = true
	}
	if errors.Is(err, dfserr.ErrNameTooLong) {
		p.partial, err = true, nil
	}
	return err
}

func (g *Guard) addSnapshotLineage(ctx context.Context, p *Place, name string) error {
	real, err := g.RealPath(ctx, name)
	if err != nil {
		return err
	}
	in, ok, err := g.sh.FS.LocateSnapshot(ctx, real)
	if err != nil {
		return err
	}
	above := in.Live()
	if !ok {
		p.isSnapshotList = path.Base(real) == client.SnapshotDirName
		above, p.partial = real, !p.isSnapshotList
	}
	for above != "/" {
		above = path.Dir(above)
		// The live directories may be gone or out of reach, and then hold no destination.
		err := g.addLineage(ctx, p, above)
		if !errors.Is(err, fs.ErrPermission) && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, dfserr.ErrNotDir) {
			return err
		}
	}
	return nil
}

// Ancestors returns the inodes of the directories above p, which need not exist, and p's own inode
// if p is a directory. In a very deep tree it returns the nearest ones and ErrNameTooLong.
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
	return inodes, err
}

// Local locates a local path, whose last name may be missing.
func (g *Guard) Local(ctx context.Context, name string) Place {
	p := Place{Shown: name, Lineage: map[ID]bool{}}
	if dir, err := unix.Getwd(); err == nil && !filepath.IsAbs(name) { // unlike $PWD, it has no symbolic links
		name = dir + "/" + name
	}
	real, err := filepath.EvalSymlinks(name)
	missing := ""
	if err != nil {
		dir, base := filepath.Split(name)
		real, err = filepath.EvalSymlinks(dir)
		missing = base
	}
	if info, err := os.Stat(p.Shown); err == nil {
		p.ID = g.LocalID(info)
		p.system = p.ID.system
	}
	if err != nil {
		p.partial = true
		return p
	}
	p.system = g.addLocalLineage(&p, real).system
	p.isSnapshotList = missing == "" && filepath.Base(real) == client.SnapshotDirName
	g.addHiddenLineage(ctx, &p, filepath.Join(real, missing))
	return p
}

// addLocalLineage adds a path without symbolic links and what is above it, and returns its ID.
func (g *Guard) addLocalLineage(p *Place, real string) (id ID) {
	if real != filepath.Dir(real) {
		g.addLocalLineage(p, filepath.Dir(real))
	}
	if info, err := os.Stat(real); err == nil {
		id = g.LocalID(info)
		p.Lineage[id] = true
	} else {
		p.partial = true
	}
	return id
}

// addHiddenLineage adds the directories above the top of the path's mount, which may show only a
// part of its file system.
func (g *Guard) addHiddenLineage(ctx context.Context, p *Place, real string) {
	table, err := cli.MountTable()
	m := cli.MountWith(table, real)
	p.partial, p.mount = p.partial || err != nil, m.Dir
	for _, wider := range table {
		if rest, ok := cli.Below(wider.Root, m.Root); ok && rest != "" && wider.Device == m.Device {
			g.addLocalLineage(p, filepath.Join(wider.Dir, filepath.Dir(rest)))
		}
	}
	if !m.IsCluster() {
		return
	}
	_, top, known := shell.OriginOf(m)
	if !known {
		p.partial = true
		return
	}
	rest, _ := cli.Below(m.Dir, real)
	p.clusterPath = path.Join(top, rest)
	switch {
	case top == "/":
	case p.system != ownCluster():
		p.partial = true
	case !g.addMountedLineage(ctx, p, top, m.Dir):
		p.partial, p.clusterPath = true, ""
	}
}

// addMountedLineage adds the lineage of the cluster's directory top. It returns false unless that
// is still what the mount on dir shows.
func (g *Guard) addMountedLineage(ctx context.Context, p *Place, top, dir string) bool {
	switch info, shown := g.sh.ShownAt(ctx, top, dir); {
	case !shown:
		return false
	case client.InSnapshot(info.Inode):
		return g.addSnapshotLineage(ctx, p, top) == nil
	}
	return g.addLineage(ctx, p, top) == nil
}

// RealPath resolves the symbolic links and ".." in an absolute path of the cluster. It keeps the
// names that are missing, and those above the directory to which the client is confined.
func (g *Guard) RealPath(ctx context.Context, p string) (string, error) {
	return trashcan.RealPath(ctx, g.sh.FS.Client, p, fs.ErrNotExist, client.ErrOutside)
}
