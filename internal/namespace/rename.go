package namespace

import (
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/permission"
)

// RenameArgs gives the source and the destination of a rename. At most one of the flags may be set.
type RenameArgs struct {
	OldParent Ref
	OldName   []byte
	NewParent Ref
	NewName   []byte
	NoReplace bool // fail with ErrExist if the new name exists
	Exchange  bool // swap the inodes of the two names
}

// Rename moves a name like renameat2(2) and returns the moved inode. It replaces an existing
// destination, which becomes an orphan if that was its last name. If both names refer to the same
// inode, nothing changes.
//
// The depth of a moved directory's contents is unknown, so they may end up beyond Env.MaxDepth.
//
// Errors: those of Resolve; ErrNotExist; ErrExist; ErrNameTooLong if the destination is too deep;
// ErrInvalid for moving a directory into its own subtree, or for both flags; ErrNotEmpty; ErrIsDir
// or ErrNotDir if the types do not match; ErrPermission; ErrNotPermitted in a sticky directory.
func Rename(tx Txn, env Env, a RenameArgs) (dfs.InodeID, Inode, error) {
	if a.NoReplace && a.Exchange {
		return 0, Inode{}, dfserr.Errorf(dfserr.ErrInvalid, "rename %q: both no-replace and exchange", a.OldName)
	}
	from, err := LookupPlace(tx, env.Caller, a.OldParent, a.OldName)
	if err != nil {
		return 0, Inode{}, err
	}
	to, err := LookupPlace(tx, env.Caller, a.NewParent, a.NewName)
	if err != nil {
		return 0, Inode{}, err
	}
	if err := checkEnds(tx, env, a, &from, &to); err != nil {
		return 0, Inode{}, err
	}
	if from.Child == to.Child {
		return from.Child, from.Inode, nil
	}
	if err := mayRename(tx, env, a, &from, &to); err != nil {
		return 0, Inode{}, err
	}
	moved := from.Inode
	moved.changed(env)
	if moved.IsDir() {
		moved.moveTo(env, to.Dir)
	}
	// If both names are in one directory, both updates must go to the same copy of its inode.
	oldDir, newDir := &from.Parent, &to.Parent
	if from.Dir == to.Dir {
		newDir = oldDir
	}
	linkOut(tx, env, from.Dir, oldDir, a.OldName, moved.Type())
	if to.Child != 0 {
		linkOut(tx, env, to.Dir, newDir, a.NewName, to.Inode.Type())
	}
	linkIn(tx, env, to.Dir, newDir, a.NewName, from.Child, moved.Type())
	if a.Exchange {
		back := to.Inode
		back.changed(env)
		if back.IsDir() {
			back.moveTo(env, from.Dir)
		}
		tx.SetInode(to.Child, back)
		linkIn(tx, env, from.Dir, oldDir, a.OldName, to.Child, back.Type())
	}
	tx.SetInode(from.Dir, *oldDir)
	if from.Dir != to.Dir {
		tx.SetInode(to.Dir, *newDir)
	}
	tx.SetInode(from.Child, moved)
	if to.Child != 0 && !a.Exchange {
		if err := unlinked(tx, env, to.Child, to.Inode); err != nil {
			return 0, Inode{}, err
		}
	}
	return from.Child, moved, nil
}

// moveTo records a directory's move.
func (n *Inode) moveTo(env Env, parent dfs.InodeID) {
	if n.Parent = parent; env.DatesMoves {
		n.MovedAt = env.Now
	}
}

// checkEnds makes the checks of source and destination that do not depend on the caller.
func checkEnds(tx Txn, env Env, a RenameArgs, from, to *Place) error {
	switch {
	case from.Child == 0:
		return dfserr.Errorf(dfserr.ErrNotExist, "%q", a.OldName)
	case a.Exchange && to.Child == 0:
		return dfserr.Errorf(dfserr.ErrNotExist, "%q", a.NewName)
	case a.NoReplace && to.Child != 0:
		return dfserr.Errorf(dfserr.ErrExist, "%q", a.NewName)
	}
	if from.Dir == to.Dir {
		return nil
	}
	if from.Inode.IsDir() {
		at, _, err := climb(tx, env, to.Dir, from.Child)
		switch {
		case err != nil:
			return err
		case at == atTop:
			return dfserr.Errorf(dfserr.ErrInvalid, "move directory %q into itself", a.OldName)
		case at == tooDeep:
			return errTooDeep(env, to.Dir)
		}
	}
	if to.Child == 0 || !to.Inode.IsDir() || env.MaxDepth > 0 && to.Inode.Entries == 0 { // an empty directory cannot contain the source
		return nil
	}
	at, _, err := climb(tx, env, from.Dir, to.Child)
	switch {
	case err != nil:
		return err
	case at == tooDeep && (a.Exchange || env.MaxDepth == 0):
		return errTooDeep(env, from.Dir)
	case at == atTop && a.Exchange:
		return dfserr.Errorf(dfserr.ErrInvalid, "move directory %q into itself", a.NewName)
	case at == atTop, at == tooDeep: // tooDeep: it may contain the source, and is not empty in any case
		return dfserr.Errorf(dfserr.ErrNotEmpty, "%q", a.NewName)
	}
	return nil
}

// mayRename checks permissions and types, in the same order as Linux.
func mayRename(tx Txn, env Env, a RenameArgs, from, to *Place) error {
	c := env.Caller
	env.Deep = env.Deep || from.Dir == to.Dir // a rename within a directory makes nothing deeper
	if err := mayDelete(c, from.Dir, &from.Parent, &from.Inode); err != nil {
		return err
	}
	if to.Child == 0 {
		if err := mayAdd(tx, env, to.Dir, &to.Parent); err != nil {
			return err
		}
	} else {
		if err := mayDelete(c, to.Dir, &to.Parent, &to.Inode); err != nil {
			return err
		}
		if err := CheckPlace(tx, env, to.Dir, &to.Parent); err != nil {
			return err
		}
		if !a.Exchange {
			switch {
			case from.Inode.IsDir() && !to.Inode.IsDir():
				return dfserr.Errorf(dfserr.ErrNotDir, "%q", a.NewName)
			case !from.Inode.IsDir() && to.Inode.IsDir():
				return dfserr.Errorf(dfserr.ErrIsDir, "%q", a.NewName)
			}
		}
	}
	if a.Exchange {
		if err := CheckPlace(tx, env, from.Dir, &from.Parent); err != nil {
			return err
		}
	}
	if from.Dir != to.Dir {
		// Moving a directory to another parent rewrites its "..", which needs write permission.
		if from.Inode.IsDir() && !allowed(c, &from.Inode, permission.Write) {
			return dfserr.Errorf(dfserr.ErrPermission, "move directory %q", a.OldName)
		}
		if a.Exchange && to.Inode.IsDir() && !allowed(c, &to.Inode, permission.Write) {
			return dfserr.Errorf(dfserr.ErrPermission, "move directory %q", a.NewName)
		}
	}
	if to.Child != 0 && !a.Exchange && to.Inode.Entries > 0 {
		return dfserr.Errorf(dfserr.ErrNotEmpty, "%q", a.NewName)
	}
	if err := env.checkDir(from, to.Dir); err != nil {
		return err
	}
	if a.Exchange {
		return env.checkDir(to, from.Dir)
	}
	return env.checkDir(to, 0)
}
