// Package snapdiff compares the tree below a directory in two snapshots, or in a snapshot and now,
// and finds the paths that files have in such a tree. It only reads, on the caller's goroutine, and
// shows a caller only the names that it could find by listing directories.
package snapdiff

import (
	"bytes"
	"cmp"
	"context"
	"iter"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/internal/permission"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// The w/ keys between two snapshots name every inode of the older one that has changed. A diff
// compares those inodes, and the entries of those directories (docs/design/snapshots.md).

// Query says what Diff compares: the tree below a directory in two snapshots that contain it,
// in either order of age. Index 0 stands for the live tree.
type Query struct {
	Caller   permission.Caller
	Dir      dfs.InodeID
	From, To dfs.Index
	MaxBytes int  // bounds what the diff holds in memory, before compression; 0: no limit
	Links    bool // report the further names of files that From has as LINKED
}

// Diff returns the changes, sorted by their new paths, or by their old ones if they have none. The
// sequence can be read once, also after the view is closed. Errors: those of Snapshot; ErrNotExist
// if a snapshot does not contain the directory; ErrPermission if the caller may not list a
// directory in which something differs; ErrNamesHeld as for View.CheckDelegationsFor; ErrTooBig
// beyond MaxBytes; that of ctx, which ends the work.
func Diff(ctx context.Context, v schema.Records, q Query) (iter.Seq[*dfsv1.SnapshotChange], error) {
	// A diff reads most values once. They would only displace those that other calls need.
	v.BypassCache()
	d := differ{ctx: ctx, maxBytes: q.MaxBytes, changes: &sorter{}, links: q.Links}
	var err error
	if d.from, err = newSide(v, q.Caller, q.Dir, q.From); err != nil {
		return nil, err
	}
	if d.to, err = newSide(v, q.Caller, q.Dir, q.To); err != nil {
		return nil, err
	}
	if q.From != q.To {
		d.readLists(v, min(d.from.index, d.to.index), max(d.from.index, d.to.index))
		d.compare(v)
		d.reportFindings()
		d.reportLinks(v)
	}
	if !d.goesOn() {
		return nil, d.stopped
	}
	if err := v.CheckDelegations(cmp.Or(v.Err(), d.from.Err(), d.to.Err(), d.denied)); err != nil {
		return nil, err
	}
	return changesIn(d.changes), nil
}

// differ is one call of Diff.
type differ struct {
	ctx      context.Context
	maxBytes int
	from, to *diffSide
	touched  idSet // the inodes that have changed
	replaced idSet // those whose data or extended attributes were replaced, which the inode need not show
	findings sorter
	changes  *sorter
	record   []byte // a buffer
	denied   error
	stopped  error

	links        bool   // as in Query
	linked       idSet  // the files that have more names than before, in ascending order
	newLinks     sorter // those names, as findings
	oldNameBytes int    // about how much memory reportLinks needs for their old names
}

// idSet is a set of inodes. It must be sorted after the last add.
type idSet []dfs.InodeID

func (s *idSet) add(id dfs.InodeID) {
	if n := len(*s); n == 0 || (*s)[n-1] != id {
		*s = append(*s, id)
	}
}

func (s *idSet) sort() {
	slices.Sort(*s)
	*s = slices.Compact(*s)
}

func (s *idSet) has(id dfs.InodeID) bool {
	_, ok := slices.BinarySearch(*s, id)
	return ok
}

// goesOn reports whether the work may continue. Otherwise stopped says why not.
func (d *differ) goesOn() bool {
	held := 8*(len(d.touched)+len(d.replaced)) + d.findings.bytes + d.changes.bytes + d.from.subdirBytes + d.to.subdirBytes +
		d.newLinks.bytes + d.oldNameBytes
	if d.stopped == nil && d.maxBytes > 0 && held > d.maxBytes {
		d.stopped = dfserr.Errorf(dfserr.ErrTooBig, "the diff needs more than %d bytes", d.maxBytes)
	}
	d.stopped = cmp.Or(d.stopped, d.ctx.Err())
	return d.stopped == nil
}

// readLists fills touched and replaced.
func (d *differ) readLists(v schema.Records, older, newer dfs.Index) {
	s, _ := v.Snapshot(older) // newSide has found it
	for _, list := range v.ListsFrom(s) {
		if list >= newer {
			continue
		}
		v.References(list, nil, func(oldKey []byte, first dfs.Index) bool {
			if key, until := schema.SplitOldKey(oldKey); first <= older && until <= newer {
				if d.touched.add(schema.InodeOfKey(key)); key[0] == schema.KindFile || key[0] == schema.KindXattr {
					d.replaced.add(schema.InodeOfKey(key))
				}
			}
			return d.goesOn()
		})
	}
	d.touched.sort()
	d.replaced.sort()
}

// compare finds the modified inodes, and the names that only one side has. It reports the modified
// files under the names that both sides have.
func (d *differ) compare(v schema.Records) {
	files := nameSearch{side: d.to, live: v}
	for _, id := range d.touched {
		if !d.goesOn() {
			return
		}
		a, b := d.from.peek(id), d.to.peek(id)
		if a == nil || b == nil || a.IsDir() && (d.from.place(id) == nil || d.to.place(id) == nil) {
			continue
		}
		if entriesDiffer := a.IsDir() && d.compareEntries(id); entriesDiffer || d.differs(id, a, b) {
			d.found(foundModified, link{Dentry: namespace.Dentry{Inode: id, Type: b.Mode & namespace.TypeMask}})
			if !b.IsDir() {
				files.add(id, b)
			}
		}
	}
	files.run(d.goesOn, d.reportKeptName)
}

func (d *differ) found(kind findingKind, l link) {
	d.record = appendFinding(d.record[:0], kind, &l)
	d.findings.add(d.record)
}

// differs reports whether an inode has changed in more than its names and its access time.
func (d *differ) differs(id dfs.InodeID, a, b *namespace.Inode) bool {
	return d.replaced.has(id) || a.Mode != b.Mode || a.UID != b.UID || a.GID != b.GID || a.Mtime != b.Mtime || a.Length != b.Length ||
		a.Flags != b.Flags || a.ACL != b.ACL || a.DefaultACL != b.DefaultACL || a.Replication != b.Replication || a.Xattrs != b.Xattrs ||
		!bytes.Equal(a.Inline, b.Inline) || a.Chunks != b.Chunks || a.Chunks > 0 && d.from.countChunks(id) != d.to.countChunks(id)
}

// compareEntries records the names that a directory has on only one side, and reports whether there
// are any.
func (d *differ) compareEntries(dir dfs.InodeID) (differ bool) {
	next, stop := iter.Pull(d.from.links(dir))
	defer stop()
	old, more := next()
	for l := range d.to.links(dir) {
		for ; more && old.name <= l.name && old != l && d.goesOn(); old, more = next() {
			differ = true
			d.recordOnly(foundLost, old)
		}
		if more && old == l {
			old, more = next()
		} else {
			differ = true
			d.recordOnly(foundGained, l)
		}
		if !d.goesOn() {
			break
		}
	}
	for ; more && d.goesOn(); old, more = next() {
		differ = true
		d.recordOnly(foundLost, old)
	}
	return differ
}

// recordOnly records a name that the other side lacks. If the other side also lacks the directory
// that it names, the names in there are recorded too, because some may be the ends of renames.
func (d *differ) recordOnly(kind findingKind, first link) {
	side, other := d.from, d.to
	if kind == foundGained {
		side, other = other, side
	}
	var todo []dfs.InodeID
	visit := func(l link) {
		// A directory that is moved in can bring a further name of a file without touching the
		// file.
		if !l.implied || d.touched.has(l.Inode) || kind == foundGained && d.mayBeLink(&l) {
			d.found(kind, l)
		}
		if l.Type == namespace.TypeDir && other.place(l.Inode) == nil {
			todo = append(todo, l.Inode)
		}
	}
	for visit(first); len(todo) > 0 && d.goesOn(); {
		dir := todo[len(todo)-1]
		todo = todo[:len(todo)-1]
		for l := range side.links(dir) {
			l.implied = true
			if visit(l); !d.goesOn() {
				break
			}
		}
	}
}

// reportKeptName reports a modified file under a name, if both sides have that.
func (d *differ) reportKeptName(l link) {
	if d.from.place(l.dir) == nil {
		return
	}
	if e, _, _ := d.from.Dentry(l.dir, []byte(l.name)); e == l.Dentry {
		d.report(dfsv1.SnapshotChange_MODIFIED, l.Inode, &l, &l)
	}
}

// inodeFindings is what compare has found out about one inode.
type inodeFindings struct {
	namespace.Dentry
	modified     bool
	lost, gained []link
}

// reportFindings reports the remaining changes, inode by inode.
func (d *differ) reportFindings() {
	var f inodeFindings
	for record := range d.findings.drain() {
		if !d.goesOn() {
			return
		}
		kind, l := decodeFinding(record)
		if l.Inode != f.Inode {
			d.reportInode(&f)
			f = inodeFindings{Dentry: l.Dentry}
		}
		switch kind {
		case foundModified:
			f.modified = true
		case foundLost:
			f.lost = append(f.lost, l)
		case foundGained:
			f.gained = append(f.gained, l)
		}
	}
	d.reportInode(&f)
}

// reportInode pairs the names that an inode has lost with those that it has gained.
func (d *differ) reportInode(f *inodeFindings) {
	id, lost, gained := f.Inode, f.lost, f.gained
	if f.modified && f.Type == namespace.TypeDir && len(gained) == 0 { // otherwise it is reported with its rename
		if from, to := d.from.place(id), d.to.place(id); from != nil && to != nil { // nil after an error of the store
			d.report(dfsv1.SnapshotChange_MODIFIED, id, &from.link, &to.link)
		}
	}
	for i := range max(len(lost), len(gained)) {
		switch {
		case i < len(lost) && i < len(gained):
			d.report(dfsv1.SnapshotChange_RENAMED, id, &lost[i], &gained[i])
			if f.modified {
				d.report(dfsv1.SnapshotChange_MODIFIED, id, &lost[i], &gained[i])
			}
		case i < len(lost) && !lost[i].implied:
			d.report(dfsv1.SnapshotChange_DELETED, id, &lost[i], nil)
		case i < len(gained) && d.mayBeLink(&gained[i]):
			d.linked.add(id)
			d.record = appendFinding(d.record[:0], foundGained, &gained[i])
			d.newLinks.add(d.record)
		case i < len(gained) && !gained[i].implied:
			d.report(dfsv1.SnapshotChange_CREATED, id, nil, &gained[i])
		}
	}
}

// mayBeLink reports whether reportLinks should look for an old name to go with a gained one.
func (d *differ) mayBeLink(l *link) bool {
	if !d.links || l.Type == namespace.TypeDir {
		return false
	}
	n := d.to.peek(l.Inode)
	return n != nil && n.Nlink > 1 && d.from.peek(l.Inode) != nil
}

// reportLinks reports each of newLinks with an old name of its file. If the caller could not find
// any, the name counts as created.
func (d *differ) reportLinks(v schema.Records) {
	old := map[dfs.InodeID]link{}
	d.from.findNames(v, d.linked, d.goesOn, func(_ *dirPlace, l link) {
		old[l.Inode] = l
		d.oldNameBytes += 96 + len(l.name)
	})
	for record := range d.newLinks.drain() {
		if !d.goesOn() {
			return
		}
		_, l := decodeFinding(record)
		if from, ok := old[l.Inode]; ok {
			d.report(dfsv1.SnapshotChange_LINKED, l.Inode, &from, &l)
		} else if !l.implied {
			d.report(dfsv1.SnapshotChange_CREATED, l.Inode, nil, &l)
		}
	}
}

// report adds a change. One of the names may be nil.
func (d *differ) report(kind dfsv1.SnapshotChange_Kind, id dfs.InodeID, from, to *link) {
	d.record = appendChange(d.record[:0], &dfsv1.SnapshotChange{
		Kind: kind, Inode: uint64(id), Type: cmp.Or(from, to).Type, OldPath: d.pathOf(d.from, from), NewPath: d.pathOf(d.to, to),
	})
	d.changes.add(d.record)
}

// pathOf returns the path of a name, and checks that the caller could have found it.
func (d *differ) pathOf(side *diffSide, l *link) []byte {
	if l == nil || l.dir == 0 {
		return nil
	}
	dir := side.place(l.dir)
	if dir == nil { // the side has kept the error of the store
		return nil
	}
	if !dir.listable && d.denied == nil {
		d.denied = dfserr.Errorf(dfserr.ErrPermission, "something differs in directory %d, which the caller may not list", l.dir)
	}
	return []byte(side.path(dir, l))
}
