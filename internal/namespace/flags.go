package namespace

import (
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// Flags are those of chattr(1) that are kept, of regular files and directories.
type Flags uint32

// The flags, with the values of linux/fs.h.
const (
	// Immutable: nothing of the inode changes, nor its names, nor the names in it.
	Immutable Flags = 0x10
	// AppendOnly: the same, but that a file grows at its end and a directory gets new names.
	AppendOnly Flags = 0x20
	// NoDump is for programs that make backups.
	NoDump Flags = 0x40
	// NoAtime: reading does not change the access time.
	NoAtime Flags = 0x80

	protectionFlags = Immutable | AppendOnly // bind root, too, who alone sets them
	inherited       = NoDump | NoAtime
)

// CheckFlags returns ErrNotPermitted if an inode has one of some flags.
func CheckFlags(id dfs.InodeID, n *Inode, against Flags) error {
	switch found := n.Flags & against; {
	case found&Immutable != 0:
		return dfserr.Errorf(dfserr.ErrNotPermitted, "inode %d is immutable", id)
	case found != 0:
		return dfserr.Errorf(dfserr.ErrNotPermitted, "inode %d is append-only", id)
	}
	return nil
}

// CheckOpen returns why the caller may not open an inode for some access, and with appends for
// writing at its end alone.
func CheckOpen(c Caller, id dfs.InodeID, n *Inode, want Access, appends bool) error {
	if want&Write == 0 {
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

func maySetFlags(c Caller, id dfs.InodeID, n *Inode, flags Flags) error {
	switch {
	case flags&^(protectionFlags|inherited) != 0, !n.IsRegular() && !n.IsDir():
		return dfserr.Errorf(dfserr.ErrUnsupported, "flags %#x for inode %d: regular files and directories have i, a, d and A", flags, id)
	case c.UID != n.UID && !c.capable(capFowner, n), (flags^n.Flags)&protectionFlags != 0 && !c.mayAsRoot(capImmutable),
		flags != n.Flags && flags&n.Flags&Immutable != 0:
		return dfserr.Errorf(dfserr.ErrNotPermitted, "change flags of inode %d", id)
	}
	return nil
}

// protected is what an inode counts for in Totals.Protected.
func (f Flags) protected() int64 {
	if f&protectionFlags != 0 {
		return 1
	}
	return 0
}

// setFlags changes those of n, which the caller stores.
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
