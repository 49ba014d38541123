package fsm

import (
	"cmp"
	"iter"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// A snapshot is a directory and the index of the command that took it (docs/design/snapshots.md).
// This file reads the records of snapshots. Like those of sums.go, the unexported helpers about
// snapshots return no storage errors: the reader keeps the first one, and callers check reader.err.

// Snapshot is a snapshot's index and its record, which is shared.
type Snapshot = schema.Snapshot

func (r *reader) snapshotTotals() *dfsv1.SnapshotTotals {
	return schema.Record[*dfsv1.SnapshotTotals](r.load, schema.KeySnapshots)
}

func (r *reader) dirSnapshots(dir dfs.InodeID) *dfsv1.DirectorySnapshots {
	return schema.Record[*dfsv1.DirectorySnapshots](r.load, schema.AppendDirSnapsKey(nil, dir))
}

func (r *reader) snapshot(index dfs.Index) Snapshot {
	return Snapshot{Index: index, SnapshotRecord: schema.Record[*dfsv1.SnapshotRecord](r.load, schema.AppendSnapshotKey(nil, index))}
}

// snapshotsIn returns the indexes of the existing snapshots in a range, ascending. They are shared.
func (r *reader) snapshotsIn(s namespace.SnapshotRange) []uint64 {
	list := r.dirSnapshots(s.Dir).GetSnapshots()
	from, _ := slices.BinarySearch(list, uint64(s.First))
	to, found := slices.BinarySearch(list, uint64(s.Last))
	if found {
		to++
	}
	return list[from:max(from, to)]
}

// ancestors yields a directory and those above it, up to the root or a removed directory. It leaves
// no trace in the command's dependencies.
func (r *reader) ancestors(dir dfs.InodeID) iter.Seq[dfs.InodeID] {
	return func(yield func(dfs.InodeID) bool) {
		for at := dir; ; {
			n := schema.Record[*namespace.Inode](r.load, schema.AppendInodeKey(nil, at))
			if n == nil || n.Nlink == 0 || !yield(at) || at == dfs.RootInode {
				return
			}
			at = n.Parent
		}
	}
}

// isWithin reports whether dir is top or below it.
func (r *reader) isWithin(dir, top dfs.InodeID) bool {
	for at := range r.ancestors(dir) {
		if at == top {
			return true
		}
	}
	return false
}

// SnapshotTotals returns the cluster's counts of snapshots and schedules. The result is shared, and
// is nil if the cluster has never used snapshots.
func (v *View) SnapshotTotals() (*dfsv1.SnapshotTotals, error) { return v.snapshotTotals(), v.err }

// Snapshot returns the snapshot with an index, or ErrStaleInode if there is none.
func (r *reader) Snapshot(index dfs.Index) (Snapshot, error) {
	s := r.snapshot(index)
	if s.SnapshotRecord == nil && r.err == nil {
		return s, dfserr.Errorf(dfserr.ErrStaleInode, "snapshot %d has been deleted", index)
	}
	return s, r.err
}

// AllSnapshots calls fn with the cluster's snapshots above after, oldest first, until it returns
// false.
func (v *View) AllSnapshots(after dfs.Index, fn func(Snapshot) bool) error {
	return v.scanSnapshots(schema.KindSnapshot, after, fn)
}

// scanSnapshots scans the existing snapshots (kindSnapshot) or the deleted ones (kindDeleted).
func (r *reader) scanSnapshots(kind byte, after dfs.Index, fn func(Snapshot) bool) error {
	return r.scanIDs([]byte{kind, '/'}, uint64(after), func(index uint64, value any) bool {
		return fn(Snapshot{Index: dfs.Index(index), SnapshotRecord: value.(*dfsv1.SnapshotRecord)})
	})
}

// DirSnapshots returns a directory's record, with its schedules and the indexes of its snapshots.
// The result is shared, and may be nil.
func (v *View) DirSnapshots(dir dfs.InodeID) (*dfsv1.DirectorySnapshots, error) {
	return v.dirSnapshots(dir), v.err
}

// SnapshotDirs calls fn with the directories above after that have snapshots or schedules, or whose
// owners may take snapshots, by inode number, until it returns false. It skips removed directories.
func (v *View) SnapshotDirs(after dfs.InodeID, fn func(dfs.InodeID, *dfsv1.DirectorySnapshots) bool) error {
	err := v.scanIDs([]byte{schema.KindDirSnaps, '/'}, uint64(after), func(id uint64, value any) bool {
		d := value.(*dfsv1.DirectorySnapshots)
		if len(d.GetSnapshots())+len(d.GetSchedules()) == 0 && !d.GetAllowed() || !v.isWithin(dfs.InodeID(id), dfs.RootInode) {
			return true
		}
		return fn(dfs.InodeID(id), d)
	})
	return cmp.Or(err, v.err)
}

// DirPath is PathOf, but scans no directory once the first count is complete.
func (v *View) DirPath(dir dfs.InodeID) ([]byte, error) {
	if path, ok := v.pathOf(dir); ok {
		return path, v.err
	}
	return v.PathOf(dir)
}

// SnapshotsOf returns the snapshots that were taken of a directory, oldest first.
func (r *reader) SnapshotsOf(dir dfs.InodeID) ([]Snapshot, error) {
	var list []Snapshot
	for _, index := range r.dirSnapshots(dir).GetSnapshots() {
		list = append(list, r.snapshot(dfs.Index(index)))
	}
	return list, r.err
}

// SnapshotNamed returns the snapshot of that name among SnapshotsOf(dir), or ErrNotExist.
func (r *reader) SnapshotNamed(dir dfs.InodeID, name []byte) (Snapshot, error) {
	for _, index := range r.dirSnapshots(dir).GetSnapshots() {
		if s := r.snapshot(dfs.Index(index)); string(s.GetName()) == string(name) {
			return s, r.err
		}
	}
	return Snapshot{}, cmp.Or(r.err, dfserr.Errorf(dfserr.ErrNotExist, "snapshot %q", name))
}

// SnapshotsAround returns the snapshots that contain a live directory and that want accepts; nil
// accepts all. The directory's own come first, then those of its ancestors from the nearest, then
// those of directories that it has left. Each directory's snapshots are oldest first. want is
// called before the costly check whether a snapshot contains the directory.
func (v *View) SnapshotsAround(dir dfs.InodeID, want func(Snapshot) bool) ([]Snapshot, error) {
	if v.snapshotTotals().GetSnapshots() == 0 {
		return nil, v.err
	}
	above := slices.Collect(v.ancestors(dir))
	distance := func(r namespace.SnapshotRange) uint { return uint(slices.Index(above, r.Dir)) } // the greatest if not found
	ranges := slices.Clone(v.holdersOfDir(dir))
	slices.SortStableFunc(ranges, func(a, b namespace.SnapshotRange) int { return cmp.Compare(distance(a), distance(b)) })
	var list []Snapshot
	for _, r := range ranges {
		for _, index := range v.snapshotsIn(r) {
			s := v.snapshot(dfs.Index(index))
			if want != nil && !want(s) {
				continue
			}
			past := v.pastReader(s)
			if r.Dir == dir || past.isWithin(dir, r.Dir) {
				list = append(list, s)
			}
			v.err = cmp.Or(v.err, past.err)
		}
	}
	return list, v.err
}

// snapshotDirsIn returns how many directories of a tree have snapshots, given the record of its
// top.
func snapshotDirsIn(d *dfsv1.DirectorySnapshots) int64 {
	return d.GetBelow() + int64(min(1, len(d.GetSnapshots())))
}

// IsBelow reports whether a snapshot of dir would now contain an inode. It may answer true for a
// file whose names it cannot find quickly.
func (v *View) IsBelow(id, dir dfs.InodeID) (bool, error) {
	n := schema.Record[*namespace.Inode](v.load, schema.AppendInodeKey(nil, id))
	if n == nil || n.IsDir() {
		return v.isWithin(id, dir), v.err
	}
	dirs, known := v.dirsWithNames(id, n, maxHolderDirs)
	return !known || slices.ContainsFunc(dirs, func(d dfs.InodeID) bool { return v.isWithin(d, dir) }), v.err
}

// references calls fn with a snapshot's w/ keys that follow after, until it returns false. fn gets
// the key of the old value, which it must not keep, and the lowest index that may need the value.
func (r *reader) references(s dfs.Index, after []byte, fn func(oldKey []byte, first dfs.Index) bool) {
	_ = r.scan(schema.AppendReferenceKey(nil, s, nil), after, func(oldKey []byte, value any) bool {
		return fn(oldKey, dfs.Index(value.(*dfsv1.OldValueReference).GetFirst()))
	})
}

// listsFrom returns the indexes whose w/ keys can name values that a snapshot contains: its own,
// and those of its directory's later snapshots, including deleted ones.
func (r *reader) listsFrom(s Snapshot) []dfs.Index {
	lists := dfs.Recast[dfs.Index](r.snapshotsIn(namespace.SnapshotRange{Dir: s.Dir(), First: s.Index, Last: r.at}))
	if r.snapshotTotals().GetDeleting() > 0 {
		_ = r.scanSnapshots(schema.KindDeleted, s.Index, func(deleted Snapshot) bool {
			if deleted.Dir() == s.Dir() {
				lists = append(lists, deleted.Index)
			}
			return true
		})
	}
	return lists
}

// ChangedSince reports whether anything in a snapshot has changed since it was taken, apart from
// access times. Errors: those of Snapshot.
func (r *reader) ChangedSince(index dfs.Index) (changed bool, err error) {
	s, err := r.Snapshot(index)
	if err != nil {
		return false, err
	}
	for _, list := range r.listsFrom(s) {
		if r.references(list, nil, func([]byte, dfs.Index) bool { changed = true; return false }); changed {
			break
		}
	}
	return changed, r.err
}

// Frees returns how many bytes of file data no snapshot would need any more if one were deleted. A
// chunk counts as whole, even if only a part was overwritten. Errors: those of Snapshot.
func (v *View) Frees(index dfs.Index) (bytes int64, err error) {
	s, err := v.Snapshot(index)
	if err != nil {
		return 0, err
	}
	for _, list := range v.listsFrom(s) {
		if v.previous(s.Dir(), 0, list+1) != index { // otherwise it is s, or a deleted one that hands its values to s
			continue
		}
		v.references(list, nil, func(oldKey []byte, first dfs.Index) bool {
			if first <= index && v.previous(s.Dir(), first, index) == 0 {
				if old := schema.Record[*dfsv1.OldValue](v.load, oldKey); old.GetReferences() == 1 {
					bytes += old.GetBytes()
				}
			}
			return v.err == nil
		})
	}
	return bytes, v.err
}

// previous returns a directory's newest snapshot from first on and below before, or 0.
func (r *reader) previous(dir dfs.InodeID, first, before dfs.Index) dfs.Index {
	list := r.snapshotsIn(namespace.SnapshotRange{Dir: dir, First: first, Last: before - 1})
	if len(list) == 0 {
		return 0
	}
	return dfs.Index(list[len(list)-1])
}
