package namespace

import (
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/permission"
)

// Flags are the chattr(1) flags that dfs stores for regular files and directories.
type Flags uint32

// The flags, with the values of linux/fs.h.
const (
	// Immutable forbids changes to the inode, to its names and to the entries of a directory.
	Immutable Flags = 0x10
	// AppendOnly is like Immutable, except that a file may be appended to and a directory may get
	// new entries.
	AppendOnly Flags = 0x20
	// NoDump is a hint for backup programs.
	NoDump Flags = 0x40
	// NoAtime means that reads do not update the access time.
	NoAtime Flags = 0x80

	protectionFlags = Immutable | AppendOnly // only root may set these, and they restrict root too
	inherited       = NoDump | NoAtime
)

// CheckFlags returns ErrNotPermitted if the inode has any of the flags in against.
func CheckFlags(id dfs.InodeID, n *Inode, against Flags) error {
	switch found := n.Flags & against; {
	case found&Immutable != 0:
		return dfserr.Errorf(dfserr.ErrNotPermitted, "inode %d is immutable", id)
	case found != 0:
		return dfserr.Errorf(dfserr.ErrNotPermitted, "inode %d is append-only", id)
	}
	return nil
}

// CheckOpen returns an error unless the caller may open the inode for the wanted access. appends
// means that the caller only writes at the end of the file.
func CheckOpen(c permission.Caller, id dfs.InodeID, n *Inode, want permission.Access, appends bool) error {
	if want&permission.Write == 0 {
		return Check(c, id, n, want)
	}
	if err := CheckFlags(id, n, Immutable); err != nil {
		return err
	}
	if err := Check(c, id, n, want); err != nil || appends {
		return err
	}
	return CheckFlags(id, n, AppendOnly)
}

func maySetFlags(c permission.Caller, id dfs.InodeID, n *Inode, flags Flags) error {
	switch {
	case flags&^(protectionFlags|inherited) != 0, !n.IsRegular() && !n.IsDir():
		return dfserr.Errorf(dfserr.ErrUnsupported,
			"flags %#x for inode %d: only i, a, d and A are supported, on regular files and directories", flags, id)
	case c.UID != n.UID && !c.Capable(permission.CapFowner, n.permissions()), (flags^n.Flags)&protectionFlags != 0 && !c.MayAsRoot(permission.CapImmutable),
		flags != n.Flags && flags&n.Flags&Immutable != 0:
		return dfserr.Errorf(dfserr.ErrNotPermitted, "change flags of inode %d", id)
	}
	return nil
}

// protected returns the contribution of an inode with these flags to Totals.Protected.
func (f Flags) protected() int64 {
	if f&protectionFlags != 0 {
		return 1
	}
	return 0
}

// setFlags changes the flags of n and updates the totals. The caller must store n.
func setFlags(tx Txn, n *Inode, flags Flags) error {
	t, err := tx.Totals()
	if err != nil {
		return err
	}
	t.Protected += flags.protected() - n.Flags.protected()
	tx.SetTotals(t)
	n.Flags = flags
	return nil
}
