package namespace

import (
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// Reclaim controls how many entries ReclaimEntries removes from an orphaned directory, and what
// happens to their inodes.
type Reclaim struct {
	After string // names up to this one are already removed
	Limit int    // maximum number of names
	// Full, if not nil, is called with the inode of the next entry and returns true if that would
	// be too much work for this command. The first entry is always removed.
	Full func(n *Inode) bool
	// Drop deletes an inode that has lost its last name. If Drop is nil or returns false, the inode
	// becomes an orphan instead.
	Drop func(id dfs.InodeID, n *Inode) (bool, error)
}

// Reclaimed is the result of ReclaimEntries.
type Reclaimed struct {
	Names int
	Last  string // the last name removed
	Empty bool   // the directory is now empty
}

// ReclaimEntries removes entries from an orphaned directory, in byte order.
func ReclaimEntries(tx Txn, env Env, dir dfs.InodeID, r Reclaim) (Reclaimed, error) {
	n, err := Get(tx, dir)
	if err != nil {
		return Reclaimed{}, err
	}
	type entry struct {
		name string
		d    Dentry
	}
	var entries []entry
	err = tx.Dentries(dir, []byte(r.After), func(name []byte, d Dentry) bool {
		if len(entries) >= r.Limit {
			return false
		}
		entries = append(entries, entry{string(name), d})
		return true
	})
	if err != nil {
		return Reclaimed{}, err
	}
	done := Reclaimed{Last: r.After}
	for _, e := range entries {
		c, err := child(tx, e.d)
		if err != nil {
			return Reclaimed{}, err
		}
		if r.Full != nil && r.Full(&c) && done.Names > 0 {
			break
		}
		linkOut(tx, env, dir, &n, []byte(e.name), c.Type())
		done.Names, done.Last = done.Names+1, e.name
		dropped := false
		if r.Drop != nil && (c.Nlink <= 1 || c.IsDir()) {
			if dropped, err = r.Drop(e.d.Inode, &c); err != nil {
				return Reclaimed{}, err
			}
		}
		if !dropped {
			if err := unlinked(tx, env, e.d.Inode, c); err != nil {
				return Reclaimed{}, err
			}
		}
	}
	tx.SetInode(dir, n)
	done.Empty = n.Entries == 0
	return done, nil
}

// Drop permanently deletes an orphan: the inode, its extended attributes and its orphan record. The
// caller must have deleted a file's chunks, and a directory must be empty. Drop returns the number
// of values deleted.
func Drop(tx Txn, id dfs.InodeID) (int, error) {
	n, err := Get(tx, id)
	if err != nil {
		return 0, err
	}
	o, ok, err := tx.Orphan(id)
	if err != nil {
		return 0, err
	}
	if !ok || n.Nlink != 0 || n.Entries != 0 {
		return 0, dfserr.Errorf(dfserr.ErrBusy, "inode %d is not an empty orphan", id)
	}
	dropped, _, err := DropXattrs(tx, id, &n, int(n.Xattrs))
	if err != nil {
		return 0, err
	}
	tx.DeleteOrphan(id)
	t, err := tx.Totals()
	if err != nil {
		return 0, err
	}
	t.Orphans--
	if o.Subtree {
		t.Subtrees--
	}
	tx.SetTotals(t)
	return dropped + 2, Delete(tx, id, &n)
}

// Delete deletes an inode that has no name, entries, chunks, extended attributes or orphan record.
func Delete(tx Txn, id dfs.InodeID, n *Inode) error {
	tx.DeleteInode(id)
	t, err := tx.Totals()
	if err != nil {
		return err
	}
	t.Inodes--
	if n.IsDir() {
		t.Directories--
	}
	t.Bytes -= fileBytes(n)
	t.Protected -= n.Flags.protected()
	tx.SetTotals(t)
	return nil
}

// DropXattrs deletes up to limit extended attributes and updates the counts in n, which the caller
// must store or delete. It returns the number deleted, and whether none remain.
func DropXattrs(tx Txn, id dfs.InodeID, n *Inode, limit int) (int, bool, error) {
	if n.Xattrs == 0 {
		return 0, true, nil
	}
	var names [][]byte
	err := tx.XattrNames(id, func(name []byte) bool {
		names = append(names, append([]byte(nil), name...))
		return len(names) < limit
	})
	if err != nil {
		return 0, false, err
	}
	for _, name := range names {
		value, _, err := tx.Xattr(id, name)
		if err != nil {
			return 0, false, err
		}
		dropXattr(tx, id, n, name, value)
	}
	return len(names), n.Xattrs == 0, nil
}
