package namespace

import (
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// AttrChange says which attributes SetAttr changes; nil and false leave them.
type AttrChange struct {
	Mode        *uint32 // permission bits with setuid, setgid and sticky; type bits are ignored
	UID, GID    *uint32
	Atime       *int64
	Mtime       *int64
	AtimeNow    bool
	MtimeNow    bool
	Replication *uint32 // of a regular file
	Flags       *Flags
}

// SetAttr changes attributes, all of them or none.
//
// Mode: the owner and root; setgid is dropped when the caller is neither root nor in the file's
// group. UID: root. GID: root, and the owner to a group of its own. (Who has the capability for it
// counts as root here.) A change of owner or group of anything but a directory drops capabilities,
// and setuid and setgid unless Mode is given too. Times: the owner and root, and for the present
// time whoever may write. Replication: whoever may write; the caller of this function changes the
// chunk records. Flags: the owner, and those that protect root alone; these keep all but flags and
// replication as they are. ctime becomes the command's time.
//
// Errors: of Resolve; ErrNotPermitted; ErrPermission; ErrUnsupported for the mode of a symbolic
// link; ErrIsDir, ErrInvalid for the replication.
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
	if a.Mtime != nil {
		n.Mtime = *a.Mtime
	}
	if a.AtimeNow {
		n.Atime = env.Now
	}
	if a.MtimeNow {
		n.Mtime = env.Now
	}
	if a.Replication != nil {
		n.Replication = *a.Replication
	}
	n.Ctime, n.Version = env.Now, env.Index
	tx.SetInode(id, n)
	return id, n, nil
}

// chmod sets the permission bits, without setgid for a stranger to the group.
func (n *Inode) chmod(c *Caller, mode uint32) {
	n.Mode = n.Type() | mode&PermMask
	if !c.InGroup(n.GID) && !c.mayAssignGroup(capFsetid, n, n.GID) {
		n.Mode &^= SetGID
	}
}

// forbiddenBy returns the flags that forbid a change.
func (a *AttrChange) forbiddenBy() Flags {
	switch {
	case a.Mode != nil || a.UID != nil || a.GID != nil || a.Atime != nil || a.Mtime != nil:
		return protectionFlags
	case a.AtimeNow || a.MtimeNow:
		return Immutable
	}
	return 0
}

func maySetAttr(c Caller, id dfs.InodeID, n *Inode, a AttrChange) error {
	if err := CheckFlags(id, n, a.forbiddenBy()); err != nil {
		return err
	}
	if a.Flags != nil {
		if err := maySetFlags(c, id, n, *a.Flags); err != nil {
			return err
		}
	}
	owner := c.UID == n.UID || c.capable(capFowner, n)
	if a.UID != nil && (c.UID != n.UID || *a.UID != n.UID) && !c.mayAssignOwner(n, *a.UID) {
		return dfserr.Errorf(dfserr.ErrNotPermitted, "change owner of inode %d", id)
	}
	if a.GID != nil && (c.UID != n.UID || *a.GID != n.GID && !c.InGroup(*a.GID)) && !c.mayAssignGroup(capChown, n, *a.GID) {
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
		if err := Check(c, id, n, Write); err != nil {
			return err
		}
	}
	if a.Replication != nil {
		if err := checkRegular(id, n); err != nil {
			return err
		}
		if !owner {
			if err := Check(c, id, n, Write); err != nil {
				return err
			}
		}
		if *a.Replication > dfs.MaxReplication {
			return dfserr.Errorf(dfserr.ErrInvalid, "replication %d of inode %d, the limit is %d", *a.Replication, id, dfs.MaxReplication)
		}
	}
	return nil
}

// ForTruncate finds the file that a truncation to length names, and checks it: through a handle (an
// inode id; write permission was checked at open) or, when that is 0, through a reference. The
// inode returned has its times set and privileges dropped; the caller sets its length and stores it
// with SetFile. old is as it is in the state. Errors: of Resolve; ErrPermission; ErrIsDir;
// ErrInvalid; ErrFileTooLarge.
func ForTruncate(tx Txn, env Env, ref Ref, handle dfs.InodeID, length int64) (id dfs.InodeID, old, n Inode, err error) {
	return forResize(tx, env, ref, handle, length, protectionFlags)
}

// ForGrow is ForTruncate for fallocate(2), which never shortens a file: through a handle it is
// allowed for one that is AppendOnly.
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
		err = CheckOpen(env.Caller, id, &old, Write, false)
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
