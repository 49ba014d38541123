package fsm

import (
	"cmp"
	"reflect"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file reads the records of mirrors, and protects the trees of copies and of demoted
// directories (docs/adr/0101-mirrors.md). It follows the inodes, because a restore drops the sums.

// Mirror is a directory and its record, which is shared. The zero value stands for none.
type Mirror struct {
	Dir dfs.InodeID
	*dfsv1.MirrorRecord
}

// IsCopy reports whether rounds maintain the tree.
func (m Mirror) IsCopy() bool { return m.GetState() == dfsv1.MirrorRecord_COPY }

// Protected reports whether the tree is closed to ordinary clients.
func (m Mirror) Protected() bool { return m.IsCopy() || m.GetState() == dfsv1.MirrorRecord_DEMOTED }

// partialSnapshot returns the snapshot of the partial round, or 0.
func (m Mirror) partialSnapshot() uint64 { return m.GetPartial().GetPair().GetOwn() }

// uses reports whether a snapshot is that of the last complete round or of the partial one.
func (m Mirror) uses(snapshot uint64) bool {
	return snapshot == m.GetPair().GetOwn() || snapshot == m.partialSnapshot()
}

// active reports whether the tree is protected or about to be. No two such trees overlap.
func (m Mirror) active() bool { return m.Protected() || m.GetDraining() }

func (m Mirror) errProtected() error {
	if m.IsCopy() {
		return dfserr.Errorf(dfserr.ErrReadOnly, "only a round of its mirror can change this copy: change the source instead, "+
			"to which 'dfs sync -p --checksum' can bring files back from the copy's snapshots")
	}
	return dfserr.Errorf(dfserr.ErrReadOnly, "the directory is demoted, until an administrator runs 'dfs mirror promote'")
}

func (r *reader) mirror(dir dfs.InodeID) Mirror { return Mirror{dir, r.dirSnapshots(dir).GetMirror()} }

// Mirror returns a directory's own record, which may be nil.
func (v *View) Mirror(dir dfs.InodeID) (Mirror, error) { return v.mirror(dir), v.err }

// Mirrors returns the directories that have a record, by inode number.
func (v *View) Mirrors() (list []Mirror, _ error) {
	for _, dir := range v.snapshotTotals().GetMirrors() {
		list = append(list, v.mirror(dfs.InodeID(dir)))
	}
	return list, v.err
}

// mirrorAbove returns the active mirror at or above a directory.
func (r *reader) mirrorAbove(dir dfs.InodeID) Mirror {
	all := r.snapshotTotals().GetMirrors()
	if len(all) == 0 {
		return Mirror{}
	}
	for at := range r.ancestors(dir) {
		if _, found := slices.BinarySearch(all, uint64(at)); found && r.mirror(at).active() {
			return r.mirror(at)
		}
	}
	return Mirror{}
}

// MirrorAbove returns the directory at or above dir that is protected or about to be.
func (v *View) MirrorAbove(dir dfs.InodeID) (Mirror, error) { return v.mirrorAbove(dir), v.err }

// InCopy reports whether a chunk belongs to a live file of a copy.
func (v *View) InCopy(id dfs.ChunkID) (bool, error) {
	c, _, err := v.Chunk(id)
	if err != nil || c.Inode == 0 {
		return false, err
	}
	inCopy := slices.ContainsFunc(v.placesOf(c.Inode), func(dir dfs.InodeID) bool { return v.mirrorAbove(dir).IsCopy() })
	return inCopy, v.err
}

// hasMirrors reports whether any directory had a record when the command began. It reads nothing.
func (t *txn) hasMirrors() bool { return len(t.snapshots.GetMirrors()) > 0 }

// placesOf returns the directories that decide whether an inode is protected. There are none for a
// file without a name, and for an unprotected one that the count after a restore has not reached.
func (r *reader) placesOf(id dfs.InodeID) []dfs.InodeID {
	n := schema.Record[*namespace.Inode](r.load, schema.AppendInodeKey(nil, id))
	switch {
	case n != nil && n.IsDir():
		return []dfs.InodeID{id}
	case n != nil && n.RestoredIn != 0 && !r.count().GetComplete():
		return []dfs.InodeID{n.RestoredIn}
	case n == nil || n.Home == 0:
		return nil
	}
	dirs, _ := r.dirsWithNames(id, n, maxMirrorPlaces)
	return dirs
}

// checkMirror returns ErrReadOnly if a mirror keeps a session from changing an inode. bound is the
// session's SessionRecord.mirror.
func (r *reader) checkMirror(session dfs.SessionID, bound, id dfs.InodeID) error {
	if bound != 0 && r.mirror(bound).GetSession() != uint64(session) {
		return dfserr.Errorf(dfserr.ErrReadOnly, "this client's round of the mirror is over")
	}
	places, inside, outside := r.placesOf(id), false, false
	for _, dir := range places {
		switch m := r.mirrorAbove(dir); {
		case bound == 0 && m.Protected():
			return m.errProtected()
		case bound == 0:
		case m.Dir == bound:
			inside = true
		case r.isWithin(dir, dfs.RootInode): // a name in a removed tree does not count
			outside = true
		}
	}
	switch {
	case inside && outside:
		return dfserr.Errorf(dfserr.ErrReadOnly, "inode %d has a hard link outside the mirror's copy: remove that link", id)
	case bound != 0 && !inside && len(places) > 0:
		return dfserr.Errorf(dfserr.ErrReadOnly, "inode %d is outside the mirror's copy", id)
	}
	return nil
}

// mayChange is checkMirror for the leader, which hands out chunks for writing without a command.
func (v *View) mayChange(session dfs.SessionID, id dfs.InodeID) error {
	totals := v.snapshotTotals()
	if totals == nil { // the cluster has never had a mirror
		return v.err
	}
	s, err := v.Session(session)
	if err != nil || s.GetMirror() == 0 && len(totals.GetMirrors()) == 0 {
		return err
	}
	err = v.checkMirror(session, dfs.InodeID(s.GetMirror()), id)
	return cmp.Or(v.err, err)
}

// MayWrite is reader.MayWrite, and also returns ErrReadOnly if a mirror forbids the write.
func (v *View) MayWrite(session dfs.SessionID, id dfs.InodeID, n *namespace.Inode) error {
	return cmp.Or(v.mayChange(session, id), v.reader.MayWrite(session, id, n))
}

// mayChange is checkMirror for the running command. It judges by the state before the command, so
// an inode that the command has created passes. The check of its directory covers that one.
func (t *txn) mayChange(id dfs.InodeID) error {
	if t.bound == 0 && !t.hasMirrors() {
		return nil
	}
	before := reader{kv: t.kv, cache: t.cache, at: t.at}
	err := before.checkMirror(t.requester, t.bound, id)
	return cmp.Or(t.fail(before.err), err)
}

// checkChanges runs after a command, and refuses it if a client has changed what a mirror protects.
// It looks at the changed keys, so no operation needs to know about mirrors. Write-back changes are
// checked one by one instead, because a refusal must not lose the others.
func (t *txn) checkChanges(cmd *dfsv1.Command) error {
	if t.bound == 0 && !t.hasMirrors() || cmd.GetHeader() == nil || cmd.GetChangeNames() != nil || cmd.GetMirror() != nil {
		return nil
	}
	renames := slices.ContainsFunc(t.dirty.list, func(c change) bool { return c.key[0] == schema.KindDentry })
	checked := dfs.InodeID(0)
	for _, c := range t.dirty.list {
		switch key := []byte(c.key); key[0] {
		case schema.KindInode, schema.KindDentry, schema.KindXattr, schema.KindFile:
			n, _ := c.value.(*namespace.Inode)
			if schema.InodeOfKey(key) == checked || n != nil && renames && onlyNamesDiffer(schema.Record[*namespace.Inode](t.stored, key), *n) {
				continue
			}
			checked = schema.InodeOfKey(key)
			if err := t.mayChange(checked); err != nil {
				return err
			}
		}
	}
	return nil
}

// onlyNamesDiffer reports whether one of a file's several names was removed or moved, and nothing
// else. A link that crossed the border before the tree was protected can thus be removed.
func onlyNamesDiffer(was *namespace.Inode, n namespace.Inode) bool {
	if was == nil || was.IsDir() || was.Nlink < 2 || n.Nlink > was.Nlink {
		return false
	}
	n.Nlink, n.Atime, n.Ctime, n.ActiveAt, n.Version = was.Nlink, was.Atime, was.Ctime, was.ActiveAt, was.Version
	return reflect.DeepEqual(*was, n)
}

// CheckFrozen returns ErrReadOnly if no session at all may write a file. A request for a write
// lease names no session, so during a round the chunk's version must keep the others out.
func (r *reader) CheckFrozen(id dfs.InodeID) error {
	if len(r.snapshotTotals().GetMirrors()) == 0 {
		return r.err
	}
	for _, dir := range r.placesOf(id) {
		if m := r.mirrorAbove(dir); m.Protected() && m.GetSession() == 0 {
			return m.errProtected()
		}
	}
	return r.err
}

// checkMirrorDir is the part of namespace.Env.CheckDir that concerns mirrors. A directory that
// entered a draining tree could bring delegations that the leader has not seen.
func (t *txn) checkMirrorDir(dir, parent dfs.InodeID) error {
	if m := t.mirrorAbove(parent); m.GetDraining() && !t.isWithin(dir, m.Dir) {
		return dfserr.Errorf(dfserr.ErrReadOnly, "the destination is being demoted, or made a mirror's copy")
	}
	contains := func(top uint64) bool { return t.isWithin(dfs.InodeID(top), dir) }
	if (parent == 0 || t.isInTrash(parent)) && slices.ContainsFunc(t.snapshots.GetMirrors(), contains) {
		return dfserr.Errorf(dfserr.ErrNotEmpty, "the directory or one below it belongs to a mirror, which 'dfs mirror rm' must end first")
	}
	return nil
}

// DelegationsBelow returns the delegations that live sessions hold on the directories of a tree.
func (v *View) DelegationsBelow(top dfs.InodeID) ([]*dfsv1.BehindRight, error) {
	r := reader{kv: v.kv, at: v.at, checkHeld: true} // without the cache, which the walk would flush
	for left := []dfs.InodeID{top}; len(left) > 0 && r.err == nil; {
		dir := left[len(left)-1]
		left = left[:len(left)-1]
		if n, _ := r.inode(dir); n != nil && n.Subdirs > 0 {
			all := len(left) + int(n.Subdirs)
			_ = r.Dentries(dir, nil, func(_ []byte, d namespace.Dentry) bool {
				if d.Type == namespace.TypeDir {
					left = append(left, d.Inode)
				}
				return len(left) < all
			})
		}
	}
	return r.held, r.err
}
