package snapdir

import (
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/internal/permission"
	"dfs/master/fsm"
)

// checkEntry returns ErrPermission unless a caller that has reached a live directory may enter it
// in a snapshot that contains it. That is a shortcut for the path through the .snapshot of the
// snapshot's own directory, and must not get the caller further than that path would. Otherwise
// opening or moving a live directory would reveal what it once contained.
func checkEntry(v *fsm.View, c permission.Caller, dir dfs.InodeID, s fsm.Snapshot) error {
	if dir == s.Dir() || c.IsRoot() && c.Within == "" {
		return nil
	}
	past, err := v.AsOf(s.Index)
	if err != nil {
		return err
	}
	then, err := climb(past, dir, s.Dir())
	if err != nil {
		return err
	}
	passed, err := climb(v, dir, dfs.RootInode)
	if err != nil {
		return err
	}
	aboveTop, err := climb(v, s.Dir(), dfs.RootInode)
	if err != nil {
		return err
	}
	limit, err := namespace.LimitOf(v, c)
	if err != nil {
		return err
	}
	if !then[limit.Dir()] && !aboveTop[limit.Dir()] {
		return dfserr.Errorf(dfserr.ErrPermission, "in snapshot %q, the directory was outside %q", s.GetName(), c.Within)
	}
	delete(then, dir) // the walk checks it when it goes on
	for id := range passed {
		delete(aboveTop, id) // some remain only if dir has been moved out
	}
	if err := checkSearch(past, c, then, s); err != nil {
		return err
	}
	return checkSearch(v, c, aboveTop, s)
}

// climb returns a directory and those above it, up to top.
func climb(v *fsm.View, dir, top dfs.InodeID) (dirs map[dfs.InodeID]bool, err error) {
	dirs = map[dfs.InodeID]bool{top: true}
	for named := true; named && !dirs[dir]; {
		dirs[dir] = true
		dir, named, err = v.Parent(dir)
	}
	return dirs, err
}

// checkSearch returns ErrPermission unless the caller may search all the directories.
func checkSearch(v *fsm.View, c permission.Caller, dirs map[dfs.InodeID]bool, s fsm.Snapshot) error {
	for id := range dirs {
		n, _, err := v.Inode(id)
		if err != nil {
			return err
		}
		if namespace.Check(c, id, &n, permission.Exec) != nil {
			return dfserr.Errorf(dfserr.ErrPermission, "search the directories above this one in snapshot %q", s.GetName())
		}
	}
	return nil
}
