package fsm

import (
	"bytes"
	"cmp"
	"context"
	"maps"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	dfsv1 "dfs/proto/dfs/v1"
)

// The w/ keys between two snapshots name every inode of the older one that has changed. A diff
// compares those inodes, and the entries of those directories (docs/design/snapshots.md).

// Diff returns the differences below a directory between two snapshots that contain it, in either
// order of age. Index 0 stands for the live tree. The changes are sorted by their new paths, or by
// their old ones if they have none. Errors: those of Snapshot; ErrNotExist if a snapshot does not
// contain the directory; ErrPermission if the caller may not list a directory in which something
// differs; ErrNamesHeld as for CheckDelegationsFor; that of ctx, which ends the work.
func (v *View) Diff(ctx context.Context, c namespace.Caller, dir dfs.InodeID, from, to dfs.Index) ([]*dfsv1.SnapshotChange, error) {
	d := differ{ctx: ctx, touched: map[dfs.InodeID]bool{}}
	var err error
	if d.from, err = v.diffSide(c, dir, from); err != nil {
		return nil, err
	}
	if d.to, err = v.diffSide(c, dir, to); err != nil {
		return nil, err
	}
	if from != to {
		d.readLists(v, min(d.from.index, d.to.index), max(d.from.index, d.to.index))
		d.compare(v)
	}
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if err := v.checkDelegations(cmp.Or(v.err, d.from.err, d.to.err, d.denied)); err != nil {
		return nil, err
	}
	path := func(c *dfsv1.SnapshotChange) []byte {
		if c.GetKind() == dfsv1.SnapshotChange_DELETED {
			return c.GetOldPath()
		}
		return c.GetNewPath()
	}
	slices.SortFunc(d.changes, func(a, b *dfsv1.SnapshotChange) int {
		return cmp.Or(bytes.Compare(path(a), path(b)), cmp.Compare(b.GetKind(), a.GetKind())) // a name is deleted before it is created
	})
	return d.changes, nil
}

// differ is one call of Diff.
type differ struct {
	ctx      context.Context
	from, to *diffSide
	// touched holds the inodes that have changed. The value says that data or extended attributes
	// were replaced, which the inode need not show.
	touched map[dfs.InodeID]bool
	changes []*dfsv1.SnapshotChange
	denied  error
}

// readLists fills touched.
func (d *differ) readLists(v *View, older, newer dfs.Index) {
	for _, list := range v.listsFrom(v.snapshot(older)) {
		if list >= newer {
			continue
		}
		v.references(list, nil, func(oldKey []byte, first dfs.Index) bool {
			if key, until := splitOldKey(oldKey); first <= older && until <= newer {
				d.touched[inodeOfKey(key)] = d.touched[inodeOfKey(key)] || key[0] == kindFile || key[0] == kindXattr
			}
			return d.ctx.Err() == nil
		})
	}
}

// compare finds the names that only one side has, and then reports the changes of each inode.
func (d *differ) compare(v *View) {
	modified := map[dfs.InodeID]*namespace.Inode{} // as they are in d.to
	for _, id := range slices.Sorted(maps.Keys(d.touched)) {
		if d.ctx.Err() != nil {
			return
		}
		a, b := d.from.peek(id), d.to.peek(id)
		if a == nil || b == nil || a.IsDir() && (d.from.place(id) == nil || d.to.place(id) == nil) {
			continue
		}
		if entriesDiffer := a.IsDir() && d.compareEntries(id); entriesDiffer || d.differs(id, a, b) {
			modified[id] = b
		}
	}
	files := maps.Clone(modified)
	maps.DeleteFunc(files, func(_ dfs.InodeID, n *namespace.Inode) bool { return n.IsDir() })
	names := d.to.namesOf(files, &v.reader)
	for id, n := range modified {
		if !n.IsDir() {
			d.reportKeptNames(id, names[id])
		} else if len(d.to.only[id]) == 0 { // otherwise reportNames reports it with its rename
			d.report(dfsv1.SnapshotChange_MODIFIED, id, &d.from.place(id).link, &d.to.place(id).link)
		}
	}
	for id := range d.from.only {
		d.reportNames(id, modified[id] != nil)
	}
	for id := range d.to.only {
		if len(d.from.only[id]) == 0 {
			d.reportNames(id, false)
		}
	}
}

// differs reports whether an inode has changed in more than its names and its access time.
func (d *differ) differs(id dfs.InodeID, a, b *namespace.Inode) bool {
	return d.touched[id] || a.Mode != b.Mode || a.UID != b.UID || a.GID != b.GID || a.Mtime != b.Mtime || a.Length != b.Length ||
		a.Flags != b.Flags || a.ACL != b.ACL || a.DefaultACL != b.DefaultACL || a.Replication != b.Replication || a.Xattrs != b.Xattrs ||
		!bytes.Equal(a.Inline, b.Inline) || a.Chunks != b.Chunks || a.Chunks > 0 && d.from.countChunks(id) != d.to.countChunks(id)
}

// compareEntries records the names that a directory has on only one side, and reports whether there
// are any.
func (d *differ) compareEntries(dir dfs.InodeID) bool {
	gone, added := map[string]namespace.Dentry{}, []link(nil)
	_ = d.from.Dentries(dir, nil, func(name []byte, e namespace.Dentry) bool {
		gone[string(name)] = e
		return true
	})
	_ = d.to.Dentries(dir, nil, func(name []byte, e namespace.Dentry) bool {
		if gone[string(name)] == e {
			delete(gone, string(name))
		} else {
			added = append(added, link{dir: dir, name: string(name), Dentry: e})
		}
		return true
	})
	for _, name := range slices.Sorted(maps.Keys(gone)) {
		d.recordOnly(d.from, d.to, link{dir: dir, name: name, Dentry: gone[name]})
	}
	for _, l := range added {
		d.recordOnly(d.to, d.from, l)
	}
	return len(gone)+len(added) > 0
}

// recordOnly records a name that the other side lacks. If the other side also lacks the directory
// that it names, the names in there are recorded too, because some may be the ends of renames.
func (d *differ) recordOnly(side, other *diffSide, first link) {
	for todo := []link{first}; len(todo) > 0 && d.ctx.Err() == nil; {
		l := todo[len(todo)-1]
		todo = todo[:len(todo)-1]
		if _, touched := d.touched[l.Inode]; touched || !l.implied {
			side.only[l.Inode] = append(side.only[l.Inode], l)
		}
		if l.Type != namespace.TypeDir || other.place(l.Inode) != nil {
			continue
		}
		_ = side.Dentries(l.Inode, nil, func(name []byte, e namespace.Dentry) bool {
			if _, touched := d.touched[e.Inode]; touched || e.Type == namespace.TypeDir {
				todo = append(todo, link{dir: l.Inode, name: string(name), Dentry: e, implied: true})
			}
			return true
		})
	}
}

// reportKeptNames reports a modified file under each of its names that both sides have.
func (d *differ) reportKeptNames(id dfs.InodeID, names []link) {
	for _, l := range names {
		if d.from.place(l.dir) == nil {
			continue
		}
		if e, _, _ := d.from.Dentry(l.dir, []byte(l.name)); e == l.Dentry {
			d.report(dfsv1.SnapshotChange_MODIFIED, id, &l, &l)
		}
	}
}

// reportNames pairs the names that an inode has lost with those that it has gained.
func (d *differ) reportNames(id dfs.InodeID, modified bool) {
	lost, gained := d.from.only[id], d.to.only[id]
	for i := range max(len(lost), len(gained)) {
		switch {
		case i < len(lost) && i < len(gained):
			d.report(dfsv1.SnapshotChange_RENAMED, id, &lost[i], &gained[i])
			if modified {
				d.report(dfsv1.SnapshotChange_MODIFIED, id, &lost[i], &gained[i])
			}
		case i < len(lost) && !lost[i].implied:
			d.report(dfsv1.SnapshotChange_DELETED, id, &lost[i], nil)
		case i < len(gained) && !gained[i].implied:
			d.report(dfsv1.SnapshotChange_CREATED, id, nil, &gained[i])
		}
	}
}

// report adds a change. One of the names may be nil.
func (d *differ) report(kind dfsv1.SnapshotChange_Kind, id dfs.InodeID, from, to *link) {
	d.changes = append(d.changes, &dfsv1.SnapshotChange{
		Kind: kind, Inode: uint64(id), Type: cmp.Or(from, to).Type, OldPath: d.pathOf(d.from, from), NewPath: d.pathOf(d.to, to),
	})
}

// pathOf returns the path of a name, and checks that the caller could have found it.
func (d *differ) pathOf(side *diffSide, l *link) []byte {
	if l == nil || l.dir == 0 {
		return nil
	}
	if !side.place(l.dir).listable && d.denied == nil {
		d.denied = dfserr.Errorf(dfserr.ErrPermission, "something differs in directory %d, which the caller may not list", l.dir)
	}
	return []byte(side.path(l))
}
