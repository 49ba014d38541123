// Package snapdir resolves paths that lead through DIR/.snapshot (docs/design/snapshots.md). It is
// implementation.
//
// It shows package namespace a tree in which each .snapshot is an ordinary directory, so symbolic
// links, "..", permissions and a caller's confinement follow the usual rules. The way to .snapshot
// is checked with the present permissions, and the way below it with those of the snapshot. Whoever
// enters a snapshot below its top must also be able to get there from the top. A real entry called
// .snapshot hides the directory.
//
// The package only reads a view. It has no locks and starts no goroutines.
package snapdir

import (
	"errors"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/internal/permission"
	"dfs/master/fsm"
	dfsv1 "dfs/proto/dfs/v1"
)

// ID identifies an inode in the live tree (Snapshot is 0), in a snapshot, or the directory
// .snapshot in a live directory (Snapshot is dfs.SnapshotList).
type ID struct {
	Inode    dfs.InodeID
	Snapshot dfs.Index
}

// IsList reports whether id is a directory .snapshot.
func (id ID) IsList() bool { return id.Snapshot == dfs.SnapshotList }

// Found is the result of resolving a reference.
type Found struct {
	ID
	Node   namespace.Inode
	Parent ID        // for a directory
	View   *fsm.View // of the snapshot; for the live tree and for .snapshot, the view that was given
}

// Attr returns the inode's attributes. The length of a file with an open tail is a lower bound.
func (f *Found) Attr() *dfsv1.Attr {
	a := fsm.AttrOf(f.Inode, &f.Node)
	a.Snapshot = uint64(f.Snapshot)
	return a
}

// Resolve is fsm.View.Resolve for a reference that may start in a snapshot or lead through
// .snapshot. It returns ErrStaleInode for a start in a snapshot that has been deleted.
func Resolve(v *fsm.View, c *dfsv1.Caller, ref *dfsv1.Ref) (Found, error) {
	t := tree{View: v, caller: fsm.CallerOf(c)}
	found, err := t.resolve(ref)
	if held := v.Conflicts(); len(held) > 0 {
		return Found{}, dfserr.Errorf(dfserr.ErrNamesHeld, "directory %d", held[0].GetInode())
	}
	return found, err
}

// Enters reports whether resolving a reference reaches a .snapshot, whether or not the rest exists.
func Enters(v *fsm.View, c *dfsv1.Caller, ref *dfsv1.Ref) bool {
	if ref.GetSnapshot() != 0 {
		return true
	}
	if totals, _ := v.SnapshotTotals(); totals == nil {
		return false
	}
	t := tree{View: v, caller: fsm.CallerOf(c)}
	_, _ = t.resolve(ref) // the caller gets the error from the live tree, or from Resolve
	return len(t.nodes) > 0
}

// Inside returns the caller for calls on Found.View that name the found inode. Resolve has enforced
// the confinement, whose path belongs to the live tree.
func Inside(c *dfsv1.Caller) *dfsv1.Caller {
	if len(c.GetWithin()) == 0 {
		return c
	}
	return &dfsv1.Caller{Uid: c.GetUid(), Gid: c.GetGid(), Groups: c.GetGroups(), Capabilities: c.GetCapabilities()}
}

// A walk gives each inode that it reaches outside the live tree an alias, which is firstAlias plus
// its position in tree.nodes. No real inode has such a number.
const (
	firstAlias dfs.InodeID = 1 << 63
	// beyond is the parent of a start in a snapshot. The master does not know how the caller got
	// there, and so cannot tell whether it may see the directory above.
	beyond = firstAlias - 1
)

// tree is the namespace.Reader of one walk. It implements only what a walk needs for the aliases.
type tree struct {
	*fsm.View
	caller permission.Caller
	nodes  []node
}

type node struct {
	ID
	parent dfs.InodeID // a live directory, an alias, or beyond
	view   *fsm.View
}

func (t *tree) add(n node) dfs.InodeID {
	t.nodes = append(t.nodes, n)
	return firstAlias + dfs.InodeID(len(t.nodes)-1)
}

// node returns what a number in the walk stands for.
func (t *tree) node(id dfs.InodeID) node {
	if i := id - firstAlias; i < dfs.InodeID(len(t.nodes)) {
		return t.nodes[i]
	}
	return node{ID: ID{Inode: id}, view: t.View}
}

func (t *tree) resolve(ref *dfsv1.Ref) (Found, error) {
	from := fsm.RefOf(ref)
	if from.Inode >= beyond || from.Inode == 0 && ref.GetSnapshot() != 0 {
		return Found{}, dfserr.Errorf(dfserr.ErrStaleInode, "inode %d", from.Inode)
	}
	switch start := (ID{from.Inode, dfs.Index(ref.GetSnapshot())}); {
	case start.IsList():
		from.Inode = t.add(node{ID: start, parent: start.Inode, view: t.View})
	case start.Snapshot != 0:
		past, err := t.AsOf(start.Snapshot)
		if err != nil {
			return Found{}, err
		}
		from.Inode = t.add(node{ID: start, parent: beyond, view: past})
	}
	id, n, err := namespace.Resolve(t, t.caller, from)
	if err != nil {
		return Found{}, err
	}
	at := t.node(id)
	found := Found{ID: at.ID, Node: n, Parent: t.node(n.Parent).ID, View: at.view}
	if n.Parent == beyond {
		found.Parent, err = t.parentOfStart()
	}
	return found, err
}

// parentOfStart returns the parent of the directory in a snapshot at which the walk began.
func (t *tree) parentOfStart() (ID, error) {
	start := t.nodes[0]
	s, err := t.Snapshot(start.Snapshot)
	if err != nil || s.Dir() == start.Inode {
		return ID{start.Inode, dfs.SnapshotList}, err
	}
	parent, _, err := start.view.Parent(start.Inode)
	return ID{parent, start.Snapshot}, err
}

// Inode implements namespace.Reader.
func (t *tree) Inode(id dfs.InodeID) (namespace.Inode, bool, error) {
	if id == beyond {
		return namespace.Inode{}, false, dfserr.Errorf(dfserr.ErrOutside, "a path that starts in a snapshot cannot lead above its start")
	}
	at := t.node(id)
	n, ok, err := at.view.Inode(at.Inode)
	if at.IsList() { // it has the permissions of its parent, so that it reveals no more than a listing
		ok = ok && n.IsDir() && n.Nlink > 0
		n = namespace.Inode{
			Mode: n.Mode &^ (0o222 | namespace.SetUID | namespace.SetGID | namespace.Sticky), UID: n.UID, GID: n.GID, ACL: n.ACL,
			Atime: n.Atime, Mtime: n.Mtime, Ctime: n.Ctime, Btime: n.Btime, Version: t.Index(),
			Nlink: 1, // programs take this to mean that the number of subdirectories is unknown
		}
	}
	if at.Snapshot != 0 && n.IsDir() {
		n.Parent = at.parent
	}
	return n, ok, err
}

// Dentry implements namespace.Reader.
func (t *tree) Dentry(dir dfs.InodeID, name []byte) (namespace.Dentry, bool, error) {
	at := t.node(dir)
	if at.IsList() {
		return t.snapshotEntry(dir, at.Inode, name)
	}
	d, ok, err := at.view.Dentry(at.Inode, name)
	switch {
	case err != nil:
	case ok && at.Snapshot != 0:
		d.Inode = t.add(node{ID: ID{d.Inode, at.Snapshot}, parent: dir, view: at.view})
	case !ok && at.Snapshot == 0 && string(name) == dfs.SnapshotDir:
		if ok, err = exists(t.View, dir); ok {
			d = namespace.Dentry{Inode: t.add(node{ID: ID{dir, dfs.SnapshotList}, parent: dir, view: t.View}), Type: namespace.TypeDir}
		}
	}
	return d, ok, err
}

// snapshotEntry looks up a name in list, which is the .snapshot of dir.
func (t *tree) snapshotEntry(list, dir dfs.InodeID, name []byte) (namespace.Dentry, bool, error) {
	s, err := Lookup(t.View, t.caller, dir, name)
	if err != nil {
		return namespace.Dentry{}, false, err
	}
	past, err := t.AsOf(s.Index)
	if err != nil {
		return namespace.Dentry{}, false, err
	}
	return namespace.Dentry{Inode: t.add(node{ID: ID{dir, s.Index}, parent: list, view: past}), Type: namespace.TypeDir}, true, nil
}

// Parent implements namespace.Reader. A walk calls it to check that a confined caller may use its
// start. A directory in a snapshot passes if the caller can reach it through some .snapshot, so
// beyond leads to such a live directory if there is one, and otherwise to the root.
func (t *tree) Parent(dir dfs.InodeID) (dfs.InodeID, bool, error) {
	if dir != beyond {
		return t.View.Parent(dir)
	}
	start := t.nodes[0]
	s, err := t.Snapshot(start.Snapshot)
	for at := start.Inode; err == nil && at != 0; at, _, err = start.view.Parent(at) {
		_, _, outside := namespace.ResolveToUse(t.View, t.caller, namespace.Ref{Inode: at})
		if outside == nil {
			outside = checkEntry(t.View, t.caller, at, s)
		}
		if outside == nil || !namespace.IsPathError(outside) {
			return at, true, outside
		}
		if at == s.Dir() || at == dfs.RootInode {
			break
		}
	}
	if errors.Is(err, dfserr.ErrNotExist) { // the start is not in the snapshot
		err = nil
	}
	return dfs.RootInode, true, err
}
