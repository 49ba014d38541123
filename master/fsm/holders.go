package fsm

import (
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/namespace"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file finds the snapshots that contain an inode. It reads the state before the running
// command. The result may have snapshots too many, which costs space, but never lacks one.

// holders are ranges of snapshots, at most one per directory. They may include deleted snapshots.
type holders []namespace.SnapshotRange

// with returns h widened to include those of the ranges' snapshots that are not older than since.
// It modifies h.
func (h holders) with(ranges holders, since dfs.Index) holders {
	for _, r := range ranges {
		if r.First = max(r.First, since); r.First > r.Last {
			continue
		}
		if i := slices.IndexFunc(h, func(o namespace.SnapshotRange) bool { return o.Dir == r.Dir }); i >= 0 {
			h[i].First, h[i].Last = min(h[i].First, r.First), max(h[i].Last, r.Last)
		} else {
			h = append(h, r)
		}
	}
	return h
}

// ownSnapshots returns the range of all snapshots of a directory, if it has any.
func ownSnapshots(dir dfs.InodeID, d *dfsv1.DirectorySnapshots) holders {
	list := d.GetSnapshots()
	if len(list) == 0 {
		return nil
	}
	return holders{{Dir: dir, Last: dfs.Index(list[len(list)-1])}}
}

// holdersOf returns the snapshots that contain an inode. The result is shared.
func (r *reader) holdersOf(id dfs.InodeID) holders {
	n := schema.Record[*namespace.Inode](r.stored, schema.AppendInodeKey(nil, id))
	if n == nil {
		return nil
	}
	if n.IsDir() {
		return r.holdersOfDir(id)
	}
	h, placedAt := formerHolders(n)
	totals := r.snapshotTotals()
	if uint64(placedAt) > totals.GetNewest() {
		return h
	}
	// For a file with very many names it is cheaper to assume that every snapshot contains it.
	dirs, known := r.dirsWithNames(id, n, max(maxHolderDirs, int(totals.GetDirectories())))
	if !known {
		return h.with(r.everySnapshot(), placedAt)
	}
	for _, dir := range dirs {
		h = h.with(r.holdersOfDir(dir), placedAt)
	}
	return h
}

// holdersOfDir is holdersOf for a directory.
func (r *reader) holdersOfDir(dir dfs.InodeID) holders {
	if h, ok := r.holdersOfDirs[dir]; ok {
		return h
	}
	n := schema.Record[*namespace.Inode](r.stored, schema.AppendInodeKey(nil, dir))
	if n == nil {
		return nil
	}
	h, placedAt := formerHolders(n)
	h = h.with(ownSnapshots(dir, r.dirSnapshots(dir)), 0)
	if n.Nlink > 0 && dir != dfs.RootInode {
		h = h.with(r.holdersOfDir(n.Parent), placedAt)
	}
	if r.holdersOfDirs == nil {
		r.holdersOfDirs = map[dfs.InodeID]holders{}
	}
	r.holdersOfDirs[dir] = h
	return h
}

// formerHolders returns a copy of the ranges that an inode has left, and the index since which it
// has had its names.
func formerHolders(n *namespace.Inode) (h holders, placedAt dfs.Index) {
	if n.Moves == nil {
		return nil, 0
	}
	return slices.Clone(n.Moves.Left), n.Moves.PlacedAt
}

// dirsWithNames returns the directories in which a file has names. known is false if there are more
// than limit, or if the count that follows a restore has not found them all yet.
func (r *reader) dirsWithNames(id dfs.InodeID, n *namespace.Inode, limit int) (dirs []dfs.InodeID, known bool) {
	if n.Nlink == 0 {
		return nil, true
	}
	dirs = []dfs.InodeID{n.Home}
	if n.Nlink == 1 {
		return dirs, n.Home != 0
	}
	_ = r.scanIDs(schema.AppendID(nil, schema.KindFurther, uint64(id)), 0, func(dir uint64, _ any) bool {
		if dfs.InodeID(dir) != n.Home {
			dirs = append(dirs, dfs.InodeID(dir))
		}
		return len(dirs) <= limit
	})
	return dirs, len(dirs) <= limit && r.count().GetComplete()
}

// everySnapshot returns the ranges of all snapshots in the cluster.
func (r *reader) everySnapshot() (h holders) {
	_ = r.scanIDs([]byte{schema.KindDirSnaps, '/'}, 0, func(dir uint64, value any) bool {
		h = append(h, ownSnapshots(dfs.InodeID(dir), value.(*dfsv1.DirectorySnapshots))...)
		return true
	})
	return h
}

// holdersSince returns the existing snapshots that contain an inode and are not older than since.
// The Last of each range is an existing snapshot.
func (r *reader) holdersSince(id dfs.InodeID, since dfs.Index) (h holders) {
	if uint64(since) > r.snapshotTotals().GetNewest() {
		return nil
	}
	for _, s := range r.holdersOf(id) {
		s.First = max(s.First, since)
		if s.Last = r.previous(s.Dir, s.First, s.Last+1); s.Last != 0 {
			h = append(h, s)
		}
	}
	return h
}

// recordMoves runs after a command. In each inode that has gained or lost a name, it records the
// snapshots that contained the inode until then.
func (t *txn) recordMoves() {
	if !t.hasSnapshots() {
		return
	}
	for _, c := range t.dirty.list {
		if c.key[0] != schema.KindDentry {
			continue
		}
		t.buf = append(t.buf[:0], c.key...)
		old, _ := t.stored(t.buf)
		for _, entry := range []any{old, c.value} {
			if d, ok := entry.(namespace.Dentry); ok && old != c.value {
				t.recordMove(d.Inode)
			}
		}
	}
}

func (t *txn) recordMove(id dfs.InodeID) {
	key := schema.AppendInodeKey(nil, id)
	n := schema.Record[*namespace.Inode](t.load, key)
	if n == nil || n.Moves != nil && n.Moves.PlacedAt == t.index {
		return
	}
	moved := *n
	moved.Moves = &namespace.Moves{PlacedAt: t.index}
	for _, s := range t.holdersSince(id, 0) {
		if s.Dir != id {
			moved.Moves.Left = append(moved.Moves.Left, s)
		}
	}
	t.dirty.set(key, &moved)
}
