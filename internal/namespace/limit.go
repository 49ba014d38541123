package namespace

import (
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// A caller may be kept within one directory (Caller.Within; docs/adr/0040-users-and-permits.md).
// The walk holds it there by two rules: it begins inside or on the way down from the root, and in a
// directory on that way it finds no name but the next. Neither ".." nor a symbolic link needs a
// rule of its own, as both lead only to such places.

// Limit is where a caller may go in one state of the tree. The zero value lets it go everywhere.
type Limit struct {
	path  string
	names [][]byte // of path
	// dirs has the root, and the directory for each of names as far as there is one. A symbolic link
	// is none.
	dirs []dfs.InodeID
}

// LimitOf finds the directory that a caller may not leave, which need not exist. Errors: of
// dfs.SplitPath.
func LimitOf(r Reader, c Caller) (Limit, error) {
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

// exists reports whether the caller's directory is there.
func (l *Limit) exists() bool { return len(l.dirs) > len(l.names) }

// level returns how far below the root a directory is that is above the caller's, and of all else
// -1.
func (l *Limit) level(id dfs.InodeID) int {
	return slices.Index(l.dirs[:min(len(l.dirs), len(l.names))], id)
}

// Above reports whether a directory is above the caller's: the caller only passes through it.
func (l *Limit) Above(id dfs.InodeID) bool { return l.level(id) >= 0 }

// refusal is the same for all that is outside, so that it tells nothing of it.
func (l *Limit) refusal() error {
	if !l.exists() {
		return dfserr.Errorf(dfserr.ErrOutside, "access is limited to %q, and there is no such directory: an administrator has to make it", l.path)
	}
	return dfserr.Errorf(dfserr.ErrOutside, "access is limited to what is in %q", l.path)
}

// CheckUse returns ErrOutside of a directory above the caller's. It is for inodes that a walk has
// come to.
func (l *Limit) CheckUse(id dfs.InodeID) error {
	if l.Above(id) {
		return l.refusal()
	}
	return nil
}

// checkName returns ErrOutside unless the caller may look for a name in a directory that a walk has
// come to.
func (l *Limit) checkName(dir dfs.InodeID, name []byte) error {
	if i := l.level(dir); i >= 0 && (i+1 == len(l.dirs) || string(name) != string(l.names[i])) {
		return l.refusal()
	}
	return nil
}

// checkStart returns ErrOutside unless a walk may begin at an inode: a directory must be within the
// limit now, or above it. One that has been removed is where it was, and ErrStaleInode once that
// place has gone. Other inodes have no one place: who names them must have a permit.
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

// Shown returns an inode as the caller sees it: a directory above its own has nothing in it but the
// way down, and no extended attributes.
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

// Dentries is Reader.Dentries for the names that the caller sees in a directory that a walk has
// come to.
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
