package meta

import (
	"time"

	"dfs/internal/dfs"
	"dfs/internal/namespace"
	"dfs/internal/permission"
	"dfs/master/fsm"
	dfsv1 "dfs/proto/dfs/v1"
)

// A program that removes a tree needs a delegation on each directory, and would wait for one commit
// for each. So the leader grants the directories that it is likely to visit next along with the
// current one (docs/design/delegations.md). This is a heuristic: any failure here only means
// fewer delegations.

const (
	// treeEntries bounds the entries that are scanned for one command.
	treeEntries = 4096
	// treeClimb is how many levels above the current directory the last removal may have been.
	treeClimb = 64
)

// offerTree extends a remove command that grants a delegation to the directories that follow the
// last removed one. Other sessions get no leases on them until done is called.
func (s *Service) offerTree(cmd *dfsv1.Command, last *dfsv1.Removed) (done func()) {
	h := cmd.GetHeader()
	if last == nil || !h.GetNames() {
		return func() {}
	}
	v, err := s.View()
	if err != nil {
		return func() {}
	}
	session, here := dfs.SessionID(h.GetSession()), dfs.InodeID(cmd.GetRemove().GetParent().GetInode())
	w := treeWalk{svc: s, v: v, session: session, caller: fsm.CallerOf(h.GetCaller()), left: treeEntries}
	if top := dfs.InodeID(last.GetParent()); w.isAbove(top, here) {
		w.visit(top, last.GetName())
	}
	v.Close()
	done = s.Coherence.Withhold(w.dirs, session)
	now := time.Now()
	for _, dir := range w.dirs {
		if dir != here && s.onlyUser(session, dir, now) {
			cmd.Grants = append(cmd.Grants, uint64(dir))
		}
	}
	return done
}

// treeWalk collects directories in the order in which rm -r visits them.
type treeWalk struct {
	svc     *Service
	v       *fsm.View
	session dfs.SessionID
	caller  permission.Caller
	left    int64 // remaining budget of entries
	dirs    []dfs.InodeID
}

// isAbove reports whether top is dir, or an ancestor that the caller can reach within treeClimb
// levels.
func (w *treeWalk) isAbove(top, dir dfs.InodeID) bool {
	for range treeClimb {
		n, err := w.v.GetInode(dir)
		if dir == top || err != nil {
			return err == nil
		}
		if namespace.Check(w.caller, dir, &n, permission.Exec) != nil {
			return false
		}
		dir = n.Parent
	}
	return false
}

// visit collects a directory that the caller may empty, and its subdirectories whose names follow
// after.
func (w *treeWalk) visit(dir dfs.InodeID, after []byte) {
	n, err := w.v.GetInode(dir)
	if err != nil || namespace.Check(w.caller, dir, &n, permission.Read|permission.Write|permission.Exec) != nil {
		return
	}
	if n.DelegatedTo != w.session {
		if n.DelegatedTo != 0 && w.svc.sessions.Alive(n.DelegatedTo) {
			return
		}
		w.dirs, w.left = append(w.dirs, dir), w.left-n.Entries
	}
	if n.Subdirs == 0 {
		return
	}
	var below []dfs.InodeID
	looked := 0
	_ = w.v.Dentries(dir, after, func(_ []byte, d namespace.Dentry) bool {
		if d.Type == namespace.TypeDir {
			below = append(below, d.Inode)
		}
		looked++
		return len(below) < fsm.MaxGrants && looked < treeEntries/4
	})
	w.left -= int64(looked)
	for _, id := range below {
		if w.left > 0 && len(w.dirs) < fsm.MaxGrants {
			w.visit(id, nil)
		}
	}
}

// grantedDirs builds the reply about newly delegated directories, with the files in them that no
// other session uses.
func (s *Service) grantedDirs(session dfs.SessionID, dirs []uint64) (list []*dfsv1.GrantedDir) {
	if len(dirs) == 0 {
		return nil
	}
	v, err := s.View()
	if err != nil {
		return nil
	}
	defer v.Close()
	left := treeEntries
	for _, dir := range dirs {
		var files []uint64
		_ = v.Dentries(dfs.InodeID(dir), nil, func(_ []byte, d namespace.Dentry) bool {
			if d.Type != namespace.TypeDir {
				files = append(files, uint64(d.Inode))
			}
			left--
			return left > 0
		})
		list = append(list, &dfsv1.GrantedDir{Inode: dir, Unused: s.unused(session, files)})
	}
	return list
}
