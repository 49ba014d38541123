package namespace

import (
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/permission"
)

// Ref names the inode that Path leads to from Inode, where 0 means the root. Leading slashes in
// Path are ignored. A trailing slash, "." or ".." requires a directory. A final symbolic link is
// followed unless NoFollow is set.
type Ref struct {
	Inode    dfs.InodeID
	Path     []byte
	NoFollow bool
}

// maxParents bounds walks towards the root when Env.MaxDepth is 0.
const maxParents = 1 << 20

// Resolve walks a reference and returns the inode that it names, as the caller sees it
// (Limit.Shown). Each directory on the path needs search permission. Errors: ErrNotExist;
// ErrNotDir; ErrPermission; ErrLoop after dfs.SymlinkDepth links; ErrInvalid or ErrNameTooLong for
// a malformed path; ErrStaleInode if ref.Inode is gone; ErrOutside.
func Resolve(r Reader, c permission.Caller, ref Ref) (dfs.InodeID, Inode, error) {
	w := newWalker(r, Env{Caller: c, Guards: AllGuards()})
	id, n, err := w.resolve(ref, true)
	return id, *w.limit.Shown(id, &n), err
}

// IsPathError reports whether err is an error with which Resolve says that the caller cannot
// resolve a path. Such an error is a fact about the tree, unlike a failure to read the state.
func IsPathError(err error) bool {
	switch dfserr.Sentinel(err) {
	case dfserr.ErrNotExist, dfserr.ErrNotDir, dfserr.ErrPermission, dfserr.ErrOutside, dfserr.ErrLoop, dfserr.ErrNameTooLong, dfserr.ErrStaleInode:
		return true
	}
	return false
}

// ResolveToUse is Resolve for operations that do more than look at the inode. It returns ErrOutside
// for an ancestor of the directory that the caller is confined to.
func ResolveToUse(r Reader, c permission.Caller, ref Ref) (dfs.InodeID, Inode, error) {
	return resolve(r, Env{Caller: c, Guards: AllGuards()}, ref)
}

// resolve is ResolveToUse with the guards of a command.
func resolve(r Reader, env Env, ref Ref) (dfs.InodeID, Inode, error) {
	w := newWalker(r, env)
	id, n, err := w.resolve(ref, true)
	if err == nil {
		err = w.limit.CheckUse(id)
	}
	return id, n, err
}

// Place is a name in a directory, together with its current inode if the name exists.
type Place struct {
	Dir    dfs.InodeID
	Parent Inode
	Name   []byte
	Child  dfs.InodeID // 0 if the name does not exist
	Inode  Inode       // the inode of Child
}

// LookupPlace resolves dir and looks up a name in it that is about to change, without following a
// link at that name. The name need not exist. Errors: those of ResolveToUse and dfs.CheckName.
func LookupPlace(r Reader, c permission.Caller, dir Ref, name []byte) (Place, error) {
	w := newWalker(r, Env{Caller: c}) // no guards are needed, because no final link is followed
	p, err := w.place(dir, name)
	if err == nil {
		err = w.limit.CheckUse(p.Dir)
	}
	return p, err
}

// walker holds the state of one path walk, including the count of all symbolic links followed.
type walker struct {
	r       Reader
	caller  permission.Caller
	guarded bool // Guards.Symlinks
	links   int
	limit   Limit // set by resolve, which starts every walk
}

func newWalker(r Reader, env Env) walker {
	return walker{r: r, caller: env.Caller, guarded: env.Guards.Symlinks}
}

// need holds the requirements on the last component of a path.
type need struct {
	dir      bool // a directory, or a link to one
	noFollow bool
	end      bool // the component ends the caller's whole path, directly or as the target of a final link
}

// resolve walks a reference. end is false if another name follows the path.
func (w *walker) resolve(ref Ref, end bool) (dfs.InodeID, Inode, error) {
	start := ref.Inode
	if start == 0 {
		start = dfs.RootInode
	}
	n, err := Get(w.r, start)
	if err == nil && w.caller.Within != "" {
		if w.limit, err = LimitOf(w.r, w.caller); err == nil {
			err = w.limit.checkStart(w.r, start, &n)
		}
	}
	if err != nil {
		return 0, Inode{}, err
	}
	if len(ref.Path) == 0 {
		return start, n, nil
	}
	return w.walk(start, n, ref.Path, need{noFollow: ref.NoFollow, end: end})
}

// place resolves a directory and looks up one name in it.
func (w *walker) place(dir Ref, name []byte) (Place, error) {
	if err := dfs.CheckName(name); err != nil {
		return Place{}, err
	}
	id, n, err := w.resolve(dir, false)
	if err != nil {
		return Place{}, err
	}
	return w.placeIn(id, n, name)
}

func (w *walker) placeIn(dir dfs.InodeID, n Inode, name []byte) (Place, error) {
	p := Place{Dir: dir, Parent: n, Name: name}
	d, ok, err := w.lookup(dir, &n, name)
	if err != nil || !ok {
		return p, err
	}
	p.Child = d.Inode
	p.Inode, err = child(w.r, d)
	return p, err
}

// lookup looks up one name in a directory, which needs search permission.
func (w *walker) lookup(dir dfs.InodeID, n *Inode, name []byte) (Dentry, bool, error) {
	if !n.IsDir() {
		return Dentry{}, false, dfserr.Errorf(dfserr.ErrNotDir, "inode %d", dir)
	}
	if err := w.limit.checkName(dir, name); err != nil {
		return Dentry{}, false, err
	}
	if !allowed(w.caller, n, permission.Exec) {
		return Dentry{}, false, dfserr.Errorf(dfserr.ErrPermission, "search directory %d", dir)
	}
	return w.r.Dentry(dir, name)
}

// child reads the inode of a dentry. A missing inode violates an invariant, and gives ErrCorrupt.
func child(r Reader, d Dentry) (Inode, error) {
	n, ok, err := r.Inode(d.Inode)
	if err == nil && !ok {
		err = dfserr.Errorf(dfserr.ErrCorrupt, "a directory entry points to inode %d, which does not exist", d.Inode)
	}
	return n, err
}

// trailing reports whether a path ends in a slash, "." or "..", and so requires a directory.
func trailing(path []byte) bool {
	end := len(path)
	start := end
	for start > 0 && path[start-1] != '/' {
		start--
	}
	last := string(path[start:end])
	return last == "" || last == "." || last == ".."
}

func (w *walker) walk(at dfs.InodeID, n Inode, path []byte, last need) (dfs.InodeID, Inode, error) {
	names, err := dfs.SplitPath(path)
	if err != nil {
		return 0, Inode{}, err
	}
	last.dir = trailing(path)
	return w.walkNames(at, n, names, last)
}

// walkNames follows names from a directory.
func (w *walker) walkNames(at dfs.InodeID, n Inode, names [][]byte, last need) (dfs.InodeID, Inode, error) {
	for i, name := range names {
		if string(name) == ".." {
			if !n.IsDir() {
				return 0, Inode{}, dfserr.Errorf(dfserr.ErrNotDir, "%q", name)
			}
			if !allowed(w.caller, &n, permission.Exec) {
				return 0, Inode{}, dfserr.Errorf(dfserr.ErrPermission, "search directory %d", at)
			}
			at = n.Parent
			next, err := Get(w.r, at)
			if err != nil {
				return 0, Inode{}, err
			}
			n = next
			continue
		}
		d, ok, err := w.lookup(at, &n, name)
		if err != nil {
			return 0, Inode{}, err
		}
		if !ok {
			return 0, Inode{}, dfserr.Errorf(dfserr.ErrNotExist, "%q", name)
		}
		next, err := child(w.r, d)
		if err != nil {
			return 0, Inode{}, err
		}
		isLast := i == len(names)-1
		if next.IsSymlink() && (!isLast || last.dir || !last.noFollow) {
			at, n, err = w.follow(at, n, &next, isLast && last.end)
			if err != nil {
				return 0, Inode{}, err
			}
			continue
		}
		at, n = d.Inode, next
	}
	if last.dir && !n.IsDir() {
		return 0, Inode{}, dfserr.Errorf(dfserr.ErrNotDir, "inode %d", at)
	}
	return at, n, nil
}

// follow walks a symbolic link's target from the directory that holds the link. end is true if the
// link is the last component of the path.
func (w *walker) follow(dir dfs.InodeID, n Inode, link *Inode, end bool) (dfs.InodeID, Inode, error) {
	if err := w.mayFollow(dir, &n, link, end); err != nil {
		return 0, Inode{}, err
	}
	dir, n, err := w.base(dir, n, link.Target)
	if err != nil {
		return 0, Inode{}, err
	}
	return w.walk(dir, n, link.Target, need{end: end})
}

// mayFollow counts a link and checks that the caller may follow it. In a directory like /tmp, any
// user can plant a link under a name that another user is about to use.
func (w *walker) mayFollow(dir dfs.InodeID, n, link *Inode, end bool) error {
	if err := w.countLink(); err != nil {
		return err
	}
	const shared = Sticky | 0o002
	if w.guarded && end && n.Mode&shared == shared && link.UID != w.caller.UID && link.UID != n.UID {
		return dfserr.Errorf(dfserr.ErrPermission, "a symbolic link in sticky directory %d belongs to user %d", dir, link.UID)
	}
	return nil
}

// base returns the directory where a link's target starts: the root if it is absolute, else dir.
func (w *walker) base(dir dfs.InodeID, n Inode, target []byte) (dfs.InodeID, Inode, error) {
	if len(target) == 0 || target[0] != '/' {
		return dir, n, nil
	}
	root, err := Get(w.r, dfs.RootInode)
	return dfs.RootInode, root, err
}

func (w *walker) countLink() error {
	w.links++
	if w.links > dfs.SymlinkDepth {
		return dfserr.Errorf(dfserr.ErrLoop, "after %d symbolic links", dfs.SymlinkDepth)
	}
	return nil
}

// end is the reason why a walk towards the root stopped.
type end int

const (
	atRoot   end = iota
	atTop        // it reached the directory that it was looking for
	atOrphan     // it reached a removed directory
	tooDeep      // it hit the depth limit
)

// climb walks from dir towards the root and stops early at top, unless top is 0. It returns why it
// stopped and how many levels it climbed.
func climb(tx Txn, env Env, dir, top dfs.InodeID) (at end, levels int, err error) {
	limit := env.MaxDepth
	if limit == 0 {
		limit = maxParents
	}
	for ; levels < limit; levels++ {
		switch dir {
		case top:
			return atTop, levels, nil
		case dfs.RootInode:
			return atRoot, levels, nil
		}
		parent, named, err := parentOf(tx, env, dir)
		if err != nil {
			return 0, 0, err
		}
		if !named {
			return atOrphan, levels, nil
		}
		dir = parent
	}
	return tooDeep, levels, nil
}

func parentOf(tx Txn, env Env, dir dfs.InodeID) (parent dfs.InodeID, named bool, err error) {
	if env.MaxDepth > 0 {
		parent, named, err = tx.Parent(dir)
		if named || err != nil {
			return parent, named, err
		}
	}
	n, ok, err := tx.Inode(dir) // unlike Parent, this counts as a read: the command has seen the removal
	return n.Parent, ok && n.Nlink != 0, err
}

func errTooDeep(env Env, dir dfs.InodeID) error {
	if env.MaxDepth == 0 {
		return dfserr.Errorf(dfserr.ErrNameTooLong, "directory %d is more than %d levels below the root", dir, maxParents)
	}
	return dfserr.Errorf(dfserr.ErrNameTooLong,
		"directory %d is at least %d levels below the root, and the depth limit for new entries is %d",
		dir, env.MaxDepth, env.MaxDepth)
}

// CheckPlace returns an error if no name can be added to a directory: ErrNotExist if it has been
// removed or is in a detached subtree, and ErrNameTooLong if it is too deep.
func CheckPlace(tx Txn, env Env, dir dfs.InodeID, n *Inode) error {
	_, err := depthOf(tx, env, dir, n)
	return err
}

// depthOf is CheckPlace that also returns the directory's depth, which is only valid if
// Env.MaxDepth is set.
func depthOf(tx Txn, env Env, dir dfs.InodeID, n *Inode) (int, error) {
	if n.Nlink == 0 {
		return 0, dfserr.Errorf(dfserr.ErrNotExist, "directory %d has been removed", dir)
	}
	if env.MaxDepth == 0 {
		if t, err := tx.Totals(); err != nil || t.Subtrees == 0 {
			return 0, err
		}
	}
	at, levels, err := climb(tx, env, dir, 0)
	switch {
	case err != nil:
		return 0, err
	case at == atOrphan:
		return 0, dfserr.Errorf(dfserr.ErrNotExist, "directory %d is part of a removed tree", dir)
	case at == tooDeep && !env.Deep:
		return 0, errTooDeep(env, dir)
	}
	return levels, nil
}
