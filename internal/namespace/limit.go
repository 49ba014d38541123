package namespace

import (
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/permission"
)

// A caller can be confined to one directory (Caller.Within; docs/design/security.md).
// The path walk enforces this with two rules. A walk must start inside that directory or at one of
// its ancestors, and in an ancestor it can look up only the next name on the path to the directory.
// ".." and symbolic links need no extra rule, because they can only lead to such places.

// Limit is a caller's confinement, resolved against one state of the tree. The zero value allows
// everything.
type Limit struct {
	path  string
	names [][]byte // the components of path
	// dirs holds the root, followed by the directory for each of names as far as those exist. A
	// symbolic link does not count as a directory.
	dirs []dfs.InodeID
}

// LimitOf resolves the directory that the caller is confined to, which need not exist. Errors:
// those of dfs.SplitPath.
func LimitOf(r Reader, c permission.Caller) (Limit, error) {
	if c.Within == "" {
		return Limit{}, nil
	}
	names, err := dfs.SplitPath([]byte(c.Within))
	if err != nil {
		return Limit{}, err
	}
	l := Limit{path: c.Within, names: names, dirs: append(make([]dfs.InodeID, 0, len(names)+1), dfs.RootInode)}
	for i, name := range names {
		d, ok, err := r.Dentry(l.dirs[i], name)
		if err != nil || !ok || d.Type != TypeDir {
			return l, err
		}
		l.dirs = append(l.dirs, d.Inode)
	}
	return l, nil
}

// exists reports whether the caller's directory exists.
func (l *Limit) exists() bool { return len(l.dirs) > len(l.names) }

// Dir returns the caller's directory, which is the root if it is not confined, or 0 if it does not
// exist.
func (l *Limit) Dir() dfs.InodeID {
	switch {
	case len(l.names) == 0:
		return dfs.RootInode
	case l.exists():
		return l.dirs[len(l.dirs)-1]
	}
	return 0
}

// level returns the depth of id if it is an ancestor of the caller's directory, and -1 otherwise.
func (l *Limit) level(id dfs.InodeID) int {
	return slices.Index(l.dirs[:min(len(l.dirs), len(l.names))], id)
}

// Above reports whether id is an ancestor of the caller's directory, which the caller may only pass
// through.
func (l *Limit) Above(id dfs.InodeID) bool { return l.level(id) >= 0 }

// refusal returns the same error for everything outside the limit, so that it reveals nothing about
// what is there.
func (l *Limit) refusal() error {
	if !l.exists() {
		return dfserr.Errorf(dfserr.ErrOutside, "access is limited to %q, which does not exist: ask an administrator to create it", l.path)
	}
	return dfserr.Errorf(dfserr.ErrOutside, "access is limited to the contents of %q", l.path)
}

// CheckUse returns ErrOutside for an ancestor of the caller's directory. It is only valid for an
// inode that a walk has reached.
func (l *Limit) CheckUse(id dfs.InodeID) error {
	if l.Above(id) {
		return l.refusal()
	}
	return nil
}

// checkName returns ErrOutside unless the caller may look up name in dir, which a walk has reached.
func (l *Limit) checkName(dir dfs.InodeID, name []byte) error {
	if i := l.level(dir); i >= 0 && (i+1 == len(l.dirs) || string(name) != string(l.names[i])) {
		return l.refusal()
	}
	return nil
}

// checkStart returns ErrOutside unless a walk may start at the inode. A directory must currently be
// inside the limit or an ancestor of it. A removed directory is judged by its last location, and
// gives ErrStaleInode once that is gone. Other inodes have no unique location, so a caller needs a
// permit to name them.
func (l *Limit) checkStart(r Reader, id dfs.InodeID, n *Inode) error {
	if len(l.names) == 0 || !n.IsDir() || slices.Contains(l.dirs, id) {
		return nil
	}
	at := n.Parent
	for range maxParents {
		switch {
		case at == 0:
			return dfserr.Errorf(dfserr.ErrStaleInode, "directory %d has been removed", id)
		case l.Above(at):
			return l.refusal()
		case at == l.dirs[len(l.dirs)-1]:
			return nil
		}
		var err error
		if at, _, err = r.Parent(at); err != nil {
			return err
		}
	}
	return l.refusal()
}

// Shown returns the inode as the caller sees it. An ancestor of the caller's directory appears to
// have no extended attributes, and only the entry that leads to that directory.
func (l *Limit) Shown(id dfs.InodeID, n *Inode) *Inode {
	i := l.level(id)
	if i < 0 {
		return n
	}
	shown := *n
	shown.Entries = int64(min(1, len(l.dirs)-i-1))
	shown.Subdirs, shown.Nlink, shown.Xattrs, shown.XattrBytes = shown.Entries, uint32(shown.Entries)+2, 0, 0
	return &shown
}

// Dentries is Reader.Dentries restricted to the entries that the caller can see. A walk must have
// reached dir.
func (l *Limit) Dentries(r Reader, dir dfs.InodeID, after []byte, fn func(name []byte, d Dentry) bool) error {
	i := l.level(dir)
	if i < 0 {
		return r.Dentries(dir, after, fn)
	}
	if i+1 < len(l.dirs) && string(l.names[i]) > string(after) {
		fn(l.names[i], Dentry{Inode: l.dirs[i+1], Type: TypeDir})
	}
	return nil
}
