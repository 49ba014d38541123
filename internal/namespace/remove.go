package namespace

import (
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/permission"
)

// What selects the kinds of inode that Remove accepts.
type What int

// The kinds.
const (
	Any       What = iota // a file or an empty directory
	File                  // anything but a directory, as unlink(2)
	Directory             // an empty directory, as rmdir(2)
	Tree                  // anything, including a directory with its contents
)

// Remove removes a name. An inode that loses its last name becomes an orphan, and keeps its
// contents for clients that have it open until it is reclaimed.
//
// Tree detaches a directory of any size in one step; its contents are reclaimed later in bounded
// batches. A caller other than root needs the permissions of rmdir for the name, and those of rm -r
// for the contents (mayEmpty). Without Guards.Trees, a non-empty directory needs only read, write
// and search permission on itself.
//
// Errors: those of Resolve; ErrNotExist; ErrPermission; ErrNotPermitted in a sticky directory;
// ErrIsDir or ErrNotDir for the wrong kind; ErrNotEmpty; ErrTooBig for a tree that must be removed
// in parts.
func Remove(tx Txn, env Env, parent Ref, name []byte, what What) error {
	p, err := LookupPlace(tx, env.Caller, parent, name)
	if err != nil {
		return err
	}
	if p.Child == 0 {
		return dfserr.Errorf(dfserr.ErrNotExist, "%q", name)
	}
	if err := mayDelete(env.Caller, p.Dir, &p.Parent, &p.Inode); err != nil {
		return err
	}
	n := p.Inode
	if n.IsDir() {
		switch {
		case what == File:
			return dfserr.Errorf(dfserr.ErrIsDir, "%q", name)
		case n.Entries > 0 && what != Tree:
			return dfserr.Errorf(dfserr.ErrNotEmpty, "%q", name)
		case n.Entries > 0 && !allowed(env.Caller, &n, permission.Read|permission.Write|permission.Exec):
			return dfserr.Errorf(dfserr.ErrPermission, "remove the tree %q", name)
		case n.Entries > 0 && env.Guards.Trees:
			if err := mayEmpty(tx, env.Caller, p.Child, n); err != nil {
				return err
			}
		}
	} else if what == Directory {
		return dfserr.Errorf(dfserr.ErrNotDir, "%q", name)
	}
	if err := env.checkDir(&p, 0); err != nil {
		return err
	}
	linkOut(tx, env, p.Dir, &p.Parent, name, n.Type())
	tx.SetInode(p.Dir, p.Parent)
	return unlinked(tx, env, p.Child, n)
}

// CheckRemove returns the error with which Remove would refuse the caller a name of n in dir.
func CheckRemove(c permission.Caller, dir dfs.InodeID, parent, n *Inode) error {
	return mayDelete(c, dir, parent, n)
}

// MaxTreeNames bounds the entries that one removal examines, because other commands wait for it.
const MaxTreeNames = 1024

// mayEmpty returns an error unless the caller could remove everything in a directory name by name.
// It skips the entries of a directory that has no subdirectories and whose sticky bit does not
// restrict the caller, because the directory's own permissions then decide. For root it examines
// nothing. While any immutable or append-only inode exists, however, it examines every entry for
// every caller.
func mayEmpty(tx Txn, c permission.Caller, dir dfs.InodeID, n Inode) error {
	t, err := tx.Totals()
	if err != nil || c.IsRoot() && t.Protected == 0 {
		return err
	}
	type place struct {
		id dfs.InodeID
		n  Inode
	}
	looked := int64(0)
	for todo := []place{{dir, n}}; len(todo) > 0; {
		at := todo[len(todo)-1]
		todo = todo[:len(todo)-1]
		if err := Check(c, at.id, &at.n, permission.Read|permission.Write|permission.Exec); err != nil {
			return err
		}
		each := t.Protected > 0 || at.n.Mode&Sticky != 0 && c.UID != at.n.UID
		if at.n.Subdirs == 0 && !each {
			continue
		}
		if looked += at.n.Entries; looked > MaxTreeNames {
			return dfserr.Errorf(dfserr.ErrTooBig,
				"the directory has too many entries to check in one step whether all of them can be removed: "+
					"remove its contents first, or use a newer dfs")
		}
		var entries []Dentry
		err := tx.Dentries(at.id, nil, func(_ []byte, d Dentry) bool {
			if each || d.Type == TypeDir {
				entries = append(entries, d)
			}
			return true
		})
		if err != nil {
			return err
		}
		for _, d := range entries {
			below, err := child(tx, d)
			if err == nil {
				err = mayDelete(c, at.id, &at.n, &below)
			}
			if err != nil {
				return err
			}
			if below.Entries > 0 {
				todo = append(todo, place{d.Inode, below})
			}
		}
	}
	return nil
}

// unlinked decrements the link count of an inode whose dentry was removed, and makes it an orphan
// if that was its last name.
func unlinked(tx Txn, env Env, id dfs.InodeID, n Inode) error {
	n.changedStayingIdle(env)
	if !n.IsDir() && n.Nlink > 1 {
		n.Nlink--
		tx.SetInode(id, n)
		return nil
	}
	n.Nlink = 0
	tx.SetInode(id, n)
	o := Orphan{UnlinkedAt: env.Now, Subtree: n.Entries > 0}
	tx.SetOrphan(id, o)
	t, err := tx.Totals()
	if err != nil {
		return err
	}
	t.Orphans++
	if o.Subtree {
		t.Subtrees++
	}
	tx.SetTotals(t)
	return nil
}
