package namespace

import (
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/permission"
)

// AttrChange lists the attributes that SetAttr changes. Fields that are nil or false change
// nothing.
type AttrChange struct {
	Mode        *uint32 // permission bits with setuid, setgid and sticky; type bits are ignored
	UID, GID    *uint32
	Atime       *int64
	Mtime       *int64
	AtimeNow    bool
	MtimeNow    bool
	Replication *uint32 // regular files only
	Flags       *Flags
}

// SetAttr changes attributes atomically and sets ctime to the command's time. The record of an S3
// object follows a new mtime. A caller with the relevant capability counts as root in these rules:
//
//   - Mode: the owner or root. Setgid is dropped unless the caller is root or in the file's group.
//   - UID: root. GID: root, or the owner if it is a member of the new group. Except on a directory,
//     either change drops file capabilities, and setuid and setgid unless Mode is also given.
//   - Times: the owner or root. Write permission suffices to set them to the current time.
//   - Replication: the owner or a caller with write permission. The calling code must update the
//     chunk records.
//   - Flags: the owner, but only root may change Immutable and AppendOnly. These two flags forbid
//     changes of mode, ownership and times, except that AppendOnly allows the current time.
//
// Errors: those of Resolve; ErrNotPermitted; ErrPermission; ErrUnsupported for the mode of a
// symbolic link; ErrIsDir or ErrInvalid for the replication.
func SetAttr(tx Txn, env Env, ref Ref, a AttrChange) (dfs.InodeID, Inode, error) {
	id, n, err := resolve(tx, env, ref)
	if err != nil {
		return 0, Inode{}, err
	}
	if err := maySetAttr(env.Caller, id, &n, a); err != nil {
		return 0, Inode{}, err
	}
	if a == (AttrChange{}) {
		return id, n, nil
	}
	if a.UID != nil {
		n.UID = *a.UID
	}
	if a.UID != nil || a.GID != nil {
		if !n.IsDir() {
			dropPrivileges(env.Caller, &n)
			if err := DropCapabilities(tx, env, id, &n); err != nil {
				return 0, Inode{}, err
			}
		}
	}
	if a.GID != nil {
		n.GID = *a.GID
	}
	if a.Mode != nil {
		n.chmod(&env.Caller, *a.Mode)
	}
	if a.Flags != nil {
		if err := setFlags(tx, &n, *a.Flags); err != nil {
			return 0, Inode{}, err
		}
	}
	if a.Atime != nil {
		n.Atime = *a.Atime
	}
	mtime := n.Mtime
	if a.Mtime != nil {
		n.Mtime = *a.Mtime
	}
	if a.AtimeNow {
		n.Atime = env.Now
	}
	if a.MtimeNow {
		n.Mtime = env.Now
	}
	if err := retimeObject(tx, env, id, &n, mtime); err != nil {
		return 0, Inode{}, err
	}
	if a.Replication != nil {
		n.Replication = *a.Replication
	}
	if a.onlyTimes() {
		n.changedStayingIdle(env)
	} else {
		n.changed(env)
	}
	tx.SetInode(id, n)
	return id, n, nil
}

// chmod sets the permission bits. It drops setgid if the caller is not in the inode's group and
// lacks the privilege to keep it.
func (n *Inode) chmod(c *permission.Caller, mode uint32) {
	n.Mode = n.Type() | mode&PermMask
	if !c.InGroup(n.GID) && !c.MayAssignGroup(permission.CapFsetid, n.permissions(), n.GID) {
		n.Mode &^= SetGID
	}
}

func (a *AttrChange) onlyTimes() bool {
	return *a == AttrChange{Atime: a.Atime, Mtime: a.Mtime, AtimeNow: a.AtimeNow, MtimeNow: a.MtimeNow}
}

// forbiddenBy returns the inode flags that forbid the change.
func (a *AttrChange) forbiddenBy() Flags {
	switch {
	case a.Mode != nil || a.UID != nil || a.GID != nil || a.Atime != nil || a.Mtime != nil:
		return protectionFlags
	case a.AtimeNow || a.MtimeNow:
		return Immutable
	}
	return 0
}

func maySetAttr(c permission.Caller, id dfs.InodeID, n *Inode, a AttrChange) error {
	if err := CheckFlags(id, n, a.forbiddenBy()); err != nil {
		return err
	}
	if a.Flags != nil {
		if err := maySetFlags(c, id, n, *a.Flags); err != nil {
			return err
		}
	}
	owner := c.UID == n.UID || c.Capable(permission.CapFowner, n.permissions())
	if a.UID != nil && (c.UID != n.UID || *a.UID != n.UID) && !c.MayAssignOwner(n.permissions(), *a.UID) {
		return dfserr.Errorf(dfserr.ErrNotPermitted, "change owner of inode %d", id)
	}
	if a.GID != nil && (c.UID != n.UID || *a.GID != n.GID && !c.InGroup(*a.GID)) && !c.MayAssignGroup(permission.CapChown, n.permissions(), *a.GID) {
		return dfserr.Errorf(dfserr.ErrNotPermitted, "change group of inode %d", id)
	}
	if a.Mode != nil {
		if !owner {
			return dfserr.Errorf(dfserr.ErrNotPermitted, "change mode of inode %d", id)
		}
		if n.IsSymlink() {
			return dfserr.Errorf(dfserr.ErrUnsupported, "change mode of symbolic link %d", id)
		}
	}
	if (a.Atime != nil || a.Mtime != nil) && !owner {
		return dfserr.Errorf(dfserr.ErrNotPermitted, "set times of inode %d", id)
	}
	if (a.AtimeNow || a.MtimeNow) && !owner {
		if err := Check(c, id, n, permission.Write); err != nil {
			return err
		}
	}
	if a.Replication != nil {
		if err := checkRegular(id, n); err != nil {
			return err
		}
		if !owner {
			if err := Check(c, id, n, permission.Write); err != nil {
				return err
			}
		}
		if *a.Replication > dfs.MaxReplication {
			return dfserr.Errorf(dfserr.ErrInvalid, "replication %d of inode %d, the limit is %d", *a.Replication, id, dfs.MaxReplication)
		}
	}
	return nil
}

// ForTruncate finds the file to truncate and checks the request. It uses handle, an inode id whose
// write permission was checked at open, or ref if handle is 0. old is the stored inode. n is a copy
// with its times updated and its privileges dropped; the caller sets its length and stores it with
// SetFile. Errors: those of Resolve; ErrPermission; ErrIsDir; ErrInvalid; ErrFileTooLarge.
func ForTruncate(tx Txn, env Env, ref Ref, handle dfs.InodeID, length int64) (id dfs.InodeID, old, n Inode, err error) {
	return forResize(tx, env, ref, handle, length, protectionFlags)
}

// ForGrow is ForTruncate for fallocate(2). That call never shortens a file, so it is allowed on an
// AppendOnly file through a handle.
func ForGrow(tx Txn, env Env, ref Ref, handle dfs.InodeID, length int64) (id dfs.InodeID, old, n Inode, err error) {
	return forResize(tx, env, ref, handle, length, Immutable)
}

func forResize(tx Txn, env Env, ref Ref, handle dfs.InodeID, length int64, against Flags) (id dfs.InodeID, old, n Inode, err error) {
	if handle != 0 {
		id = handle
		old, err = Get(tx, handle)
	} else {
		id, old, err = resolve(tx, env, ref)
	}
	if err != nil {
		return 0, Inode{}, Inode{}, err
	}
	if err := checkRegular(id, &old); err != nil {
		return 0, Inode{}, Inode{}, err
	}
	if handle == 0 {
		err = CheckOpen(env.Caller, id, &old, permission.Write, false)
	} else {
		err = CheckFlags(id, &old, against)
	}
	switch {
	case err != nil:
		return 0, Inode{}, Inode{}, err
	case length < 0:
		return 0, Inode{}, Inode{}, dfserr.Errorf(dfserr.ErrInvalid, "truncate inode %d to %d", id, length)
	case length > dfs.MaxFileLength:
		return 0, Inode{}, Inode{}, dfserr.Errorf(dfserr.ErrFileTooLarge, "truncate inode %d to %d", id, length)
	}
	n = old
	return id, old, n, Modified(tx, env, id, &n)
}
