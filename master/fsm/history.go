package fsm

import (
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/internal/permission"
	"dfs/master/chunks"
)

// This file has what the state knows of history (docs/design/history.md).

// hasContent reports whether history keeps an inode from users other than its owner. Directories
// and symbolic links have only names.
func hasContent(n *namespace.Inode) bool { return !n.IsDir() && !n.IsSymlink() }

// ownerOnly returns an inode as history shows it. A mount shares its caches among users, and lets
// the kernel check the permissions, so the attributes themselves must keep other users out. The
// owner can always read, because no one can run chmod there.
func ownerOnly(n *namespace.Inode) *namespace.Inode {
	if !hasContent(n) {
		return n
	}
	shown := *n
	shown.Mode, shown.ACL = n.Mode&^(0o077|namespace.SetUID|namespace.SetGID)|0o400, ""
	return &shown
}

// Recorded returns an inode of the snapshot that v shows, with the permissions that it had then. It
// returns ErrPermission for what the caller may not restore from history: another user's file, or a
// directory that the caller would take from its owner by creating it.
func (v *View) Recorded(c permission.Caller, id dfs.InodeID) (namespace.Inode, error) {
	recorded := View{txn: v.txn, reader: v.reader}
	recorded.past = &past{present: v.past.present, index: v.past.index}
	n, err := recorded.GetInode(id)
	switch {
	case err != nil || !v.past.private || c.UID == n.UID:
	case hasContent(&n) && namespace.Check(c, id, ownerOnly(&n), permission.Read) != nil:
		return namespace.Inode{}, dfserr.Errorf(dfserr.ErrPermission, "only a file's owner and root can read it in history")
	case n.IsDir() && namespace.Check(c, id, &n, permission.Write) != nil:
		return namespace.Inode{}, dfserr.Errorf(dfserr.ErrPermission, "only those who could write in a directory can restore it from history")
	}
	return n, err
}

// History returns the cluster's snapshots that are history, oldest first.
func (v *View) History() (all []Snapshot, err error) {
	err = v.AllSnapshots(0, func(s Snapshot) bool {
		if s.GetHistory() {
			all = append(all, s)
		}
		return true
	})
	return all, err
}

// OnlyHistoryHas reports whether neither a file nor an ordinary snapshot can need a chunk. It may
// answer false because of a snapshot of another directory.
func (v *View) OnlyHistoryHas(r *chunks.Record) (only bool) {
	if r.Inode != 0 || len(r.Pins) == 0 {
		return false
	}
	last := slices.Max(r.Pins)
	err := v.AllSnapshots(r.Birth, func(s Snapshot) bool {
		if s.Index > last {
			return false
		}
		only = s.GetHistory()
		return only
	})
	return only && err == nil
}
