package namespace

import (
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/permission"
)

// Check returns ErrPermission unless the caller has all the wanted permissions on n.
func Check(c permission.Caller, id dfs.InodeID, n *Inode, want permission.Access) error {
	if allowed(c, n, want) {
		return nil
	}
	return dfserr.Errorf(dfserr.ErrPermission, "inode %d", id)
}

func allowed(c permission.Caller, n *Inode, want permission.Access) bool {
	return n.permissions().Allows(c, want)
}

func (n *Inode) permissions() permission.File {
	return permission.File{UID: n.UID, GID: n.GID, Mode: n.Mode, IsDir: n.IsDir(), ACL: n.ACL}
}

// mayAdd checks that the caller may add a name to a directory.
func mayAdd(tx Txn, env Env, dir dfs.InodeID, n *Inode) error {
	if err := CheckPlace(tx, env, dir, n); err != nil {
		return err
	}
	return mayChange(env.Caller, dir, n)
}

func mayChange(c permission.Caller, dir dfs.InodeID, n *Inode) error {
	if err := CheckFlags(dir, n, Immutable); err != nil {
		return err
	}
	if !allowed(c, n, permission.Write|permission.Exec) {
		return dfserr.Errorf(dfserr.ErrPermission, "change directory %d", dir)
	}
	return nil
}

// mayDelete checks that the caller may remove the name of n from a directory.
func mayDelete(c permission.Caller, dir dfs.InodeID, parent, n *Inode) error {
	if err := mayChange(c, dir, parent); err != nil {
		return err
	}
	if parent.Mode&Sticky != 0 && c.UID != n.UID && c.UID != parent.UID && !c.Capable(permission.CapFowner, n.permissions()) {
		return dfserr.Errorf(dfserr.ErrNotPermitted, "directory %d is sticky", dir)
	}
	if n.Flags&protectionFlags != 0 {
		return dfserr.Errorf(dfserr.ErrNotPermitted, "the entry to remove or rename in directory %d is immutable or append-only", dir)
	}
	return CheckFlags(dir, parent, AppendOnly)
}
