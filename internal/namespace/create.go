package namespace

import (
	"math/bits"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/permission"
)

// CreateArgs describes the inode that Create makes. Data, ChunkSize and Replication apply to
// regular files only.
type CreateArgs struct {
	ID          dfs.InodeID // an id obtained from Reserve, or 0 for the next free id
	Parent      Ref
	Name        []byte
	Mode        uint32 // type (regular if absent) and permission bits, after the umask
	Masked      uint32 // permission bits that the umask removed from Mode
	Unnamed     bool   // create a nameless regular file, as if in Parent; Env.Session may Link it later
	Rdev        uint32 // for a device
	Target      []byte // for a symlink
	Exclusive   bool   // fail with ErrExist if the name exists; implied except for regular files
	MakeParents bool   // create missing directories of Parent.Path; an existing directory is no error
	Truncate    bool   // truncate an existing regular file to length 0
	Writing     bool   // an existing regular file is being opened for writing
	Data        []byte // inline content, at most dfs.InlineMax
	Awaits      bool   // sets Inode.Awaits of a new file
	NoFollow    bool   // fail with ErrLoop if the name is a symbolic link

	ChunkSize      int64 // 0 means the default
	Replication    uint32
	ReplicationSet bool // use Replication even if it is 0
}

// Created is the result of Create.
type Created struct {
	ID      dfs.InodeID
	Inode   Inode
	Created bool        // false if the name already existed
	Dir     dfs.InodeID // with Created: the directory in which the inode was made
	// Truncate tells the caller to truncate the existing file and its chunks to length 0, and then
	// to store Data. The inode's times are already updated.
	Truncate bool
}

// Create makes an inode and its dentry. Without Exclusive it returns an existing regular file,
// which needs write permission if Truncate or Writing is set. It follows a final symbolic link, and
// creates the target of a dangling one. Data is not written to an existing file unless Truncate is
// set.
//
// With MakeParents, missing directories get the owner and group that mkdir would give them. Their
// permissions are those of Mode, plus search wherever Mode has read, plus u+wx.
//
// Errors: those of Resolve; ErrExist; ErrLoop; ErrIsDir if a regular file is requested and a
// directory exists; ErrPermission; ErrNotPermitted if an unprivileged caller creates a device;
// ErrNotExist in a removed directory; ErrInvalid for an invalid mode, chunk size, replication or
// link target; ErrFileTooLarge for too much data.
func Create(tx Txn, env Env, a CreateArgs) (Created, error) {
	log2, err := a.check()
	if err != nil {
		return Created{}, err
	}
	w := newWalker(tx, env)
	var p Place
	switch {
	case a.Unnamed:
		if p.Dir, p.Parent, err = w.resolve(a.Parent, true); err == nil && !p.Parent.IsDir() {
			err = dfserr.Errorf(dfserr.ErrNotDir, "inode %d", p.Dir)
		}
	case a.MakeParents:
		p, err = makeParents(tx, env, &w, a)
	default:
		p, err = w.place(a.Parent, a.Name)
	}
	if err != nil {
		return Created{}, err
	}
	if p.Child != 0 && p.Inode.IsSymlink() && a.regular() && !a.Exclusive {
		if a.NoFollow {
			return Created{}, dfserr.Errorf(dfserr.ErrLoop, "%q is a symbolic link", a.Name)
		}
		if p, err = w.chase(p); err != nil {
			return Created{}, err
		}
	}
	if p.Child != 0 {
		if env.MaxDepth > 0 && a.Writing {
			if err := checkAttached(tx, env, p.Dir); err != nil {
				return Created{}, err
			}
		}
		return existing(tx, env, &w, a, p)
	}
	if err := w.limit.CheckUse(p.Dir); err != nil { // can fail only for an unnamed file
		return Created{}, err
	}
	if err := mayAdd(tx, env, p.Dir, &p.Parent); err != nil {
		return Created{}, err
	}
	if t := a.Mode & TypeMask; (t == TypeBlock || t == TypeChar) && !env.Caller.MayAsRoot(permission.CapMknod) {
		return Created{}, dfserr.Errorf(dfserr.ErrNotPermitted, "make device %q", a.Name)
	}
	n := newInode(env, a.Mode, a.Masked, &p.Parent)
	n.Rdev, n.Target, n.Inline, n.Awaits = a.Rdev, a.Target, a.Data, a.Awaits
	n.Length = int64(len(a.Target) + len(a.Data))
	if a.regular() {
		n.ChunkSizeLog2, n.Replication = log2, a.Replication
		if !a.ReplicationSet && a.Replication == 0 {
			n.Replication = dfs.DefaultReplication
		}
	}
	id, n, err := add(tx, env, a.ID, p.Dir, p.Parent, p.Name, n)
	return Created{ID: id, Inode: n, Created: true, Dir: p.Dir}, err
}

func (a *CreateArgs) regular() bool { return a.Mode&TypeMask == TypeRegular }

// check fills in defaults, validates the arguments and returns log2 of the chunk size.
func (a *CreateArgs) check() (uint32, error) {
	if a.Mode&TypeMask == 0 {
		a.Mode |= TypeRegular
	}
	if a.Mode&^(TypeMask|PermMask) != 0 {
		return 0, dfserr.Errorf(dfserr.ErrInvalid, "create %q: mode %#o", a.Name, a.Mode)
	}
	switch a.Mode & TypeMask {
	case TypeRegular, TypeDir, TypeFifo, TypeSocket:
		a.Rdev = 0
	case TypeSymlink:
		a.Rdev = 0
		a.Mode |= 0o777
		switch {
		case len(a.Target) == 0:
			return 0, dfserr.Errorf(dfserr.ErrNotExist, "create %q: a symbolic link to nothing", a.Name)
		case len(a.Target) > dfs.SymlinkMax:
			return 0, dfserr.Errorf(dfserr.ErrNameTooLong, "create %q: the link's target is %d bytes long, the limit is %d",
				a.Name, len(a.Target), dfs.SymlinkMax)
		}
		if slices.Contains(a.Target, 0) {
			return 0, dfserr.Errorf(dfserr.ErrInvalid, "create %q: the link's target contains a NUL byte", a.Name)
		}
	case TypeBlock, TypeChar:
	default:
		return 0, dfserr.Errorf(dfserr.ErrInvalid, "create %q: mode %#o has no known type", a.Name, a.Mode)
	}
	if a.Mode&TypeMask != TypeSymlink && len(a.Target) > 0 {
		return 0, dfserr.Errorf(dfserr.ErrInvalid, "create %q: a link target, but not a symbolic link", a.Name)
	}
	if !a.regular() {
		if len(a.Data) > 0 || a.Truncate || a.Unnamed {
			return 0, dfserr.Errorf(dfserr.ErrInvalid, "create %q: data is for regular files", a.Name)
		}
		return 0, nil
	}
	if a.ChunkSize == 0 {
		a.ChunkSize = dfs.DefaultChunkSize
	}
	switch {
	case len(a.Data) > dfs.InlineMax:
		return 0, dfserr.Errorf(dfserr.ErrFileTooLarge, "create %q: %d inline bytes, the limit is %d", a.Name, len(a.Data), dfs.InlineMax)
	case !dfs.ValidChunkSize(a.ChunkSize):
		return 0, dfserr.Errorf(dfserr.ErrInvalid, "create %q: chunk size %d", a.Name, a.ChunkSize)
	case a.Replication > dfs.MaxReplication:
		return 0, dfserr.Errorf(dfserr.ErrInvalid, "create %q: replication %d, the limit is %d", a.Name, a.Replication, dfs.MaxReplication)
	}
	return uint32(bits.TrailingZeros64(uint64(a.ChunkSize))), nil
}

// chase follows the symbolic links at p until it reaches a name that is free or is not a link.
func (w *walker) chase(p Place) (Place, error) {
	for p.Child != 0 && p.Inode.IsSymlink() {
		if err := w.mayFollow(p.Dir, &p.Parent, &p.Inode, true); err != nil {
			return Place{}, err
		}
		target := p.Inode.Target
		dir, n, err := w.base(p.Dir, p.Parent, target)
		if err != nil {
			return Place{}, err
		}
		names, err := dfs.SplitPath(target)
		if err != nil {
			return Place{}, err
		}
		if len(names) == 0 || trailing(target) {
			id, _, err := w.walkNames(dir, n, names, need{dir: true})
			if err == nil {
				err = dfserr.Errorf(dfserr.ErrIsDir, "inode %d", id)
			}
			return Place{}, err
		}
		dir, n, err = w.walkNames(dir, n, names[:len(names)-1], need{dir: true})
		if err != nil {
			return Place{}, err
		}
		if p, err = w.placeIn(dir, n, names[len(names)-1]); err != nil {
			return Place{}, err
		}
	}
	return p, nil
}

// checkAttached returns ErrNotExist if dir is in a detached subtree. Such a subtree may be
// reclaimed at any moment, so only files that were already open remain usable.
func checkAttached(tx Txn, env Env, dir dfs.InodeID) error {
	t, err := tx.Totals()
	if err != nil || t.Subtrees == 0 {
		return err
	}
	at, _, err := climb(tx, env, dir, 0)
	if err == nil && at == atOrphan {
		err = dfserr.Errorf(dfserr.ErrNotExist, "directory %d has been removed", dir)
	}
	return err
}

// existing handles a Create whose name already exists.
func existing(tx Txn, env Env, w *walker, a CreateArgs, p Place) (Created, error) {
	if a.MakeParents && a.Mode&TypeMask == TypeDir && p.Inode.IsSymlink() {
		w.links = 0
		if id, n, err := w.follow(p.Dir, p.Parent, &p.Inode, true); err == nil {
			p.Child, p.Inode = id, n
		}
	}
	switch {
	case a.MakeParents && a.Mode&TypeMask == TypeDir && p.Inode.IsDir() && !a.Exclusive:
		return Created{ID: p.Child, Inode: *w.limit.Shown(p.Child, &p.Inode)}, nil
	case a.Exclusive || !a.regular():
		return Created{}, dfserr.Errorf(dfserr.ErrExist, "%q", a.Name)
	case p.Inode.IsDir():
		return Created{}, dfserr.Errorf(dfserr.ErrIsDir, "%q", a.Name)
	}
	if a.Truncate || a.Writing {
		if err := CheckOpen(env.Caller, p.Child, &p.Inode, permission.Write, false); err != nil {
			return Created{}, err
		}
	}
	c := Created{ID: p.Child, Inode: p.Inode}
	if a.Truncate && p.Inode.IsRegular() {
		c.Truncate = true
		if err := Modified(tx, env, c.ID, &c.Inode); err != nil {
			return Created{}, err
		}
	}
	return c, nil
}

// makeParents walks to the parent directory, creates the missing directories on the way, and looks
// up the new name.
func makeParents(tx Txn, env Env, w *walker, a CreateArgs) (Place, error) {
	if err := dfs.CheckName(a.Name); err != nil {
		return Place{}, err
	}
	names, err := dfs.SplitPath(a.Parent.Path)
	if err != nil {
		return Place{}, err
	}
	at, n, err := w.resolve(Ref{Inode: a.Parent.Inode}, false)
	if err != nil {
		return Place{}, err
	}
	perm := a.Mode & 0o777
	mode := TypeDir | perm | perm&0o444>>2 | 0o300
	depth := -1 // depth of at, or -1 if unknown; tracked so that a long path does not climb to the root for every name
	for _, name := range names {
		if string(name) != ".." {
			_, ok, err := w.lookup(at, &n, name)
			if err != nil {
				return Place{}, err
			}
			if !ok {
				if depth, err = mayDeepen(tx, env, at, &n, depth); err != nil {
					return Place{}, err
				}
				if at, n, err = add(tx, env, 0, at, n, name, newInode(env, mode, a.Masked|a.Masked&0o444>>2, &n)); err != nil {
					return Place{}, err
				}
				continue
			}
		}
		from, up := at, n.Parent
		if at, n, err = w.walkNames(at, n, [][]byte{name}, need{dir: true}); err != nil {
			return Place{}, err
		}
		switch {
		case depth < 0:
		case string(name) == ".." && at == up:
			depth = max(depth-1, 0)
		case n.Parent == from:
			depth++
		default: // the walk followed a symbolic link
			depth = -1
		}
	}
	return w.placeIn(at, n, a.Name)
}

// mayDeepen is mayAdd for a directory at the given depth, which is negative if unknown. It returns
// the depth of the new entry.
func mayDeepen(tx Txn, env Env, dir dfs.InodeID, n *Inode, depth int) (int, error) {
	switch {
	case env.MaxDepth == 0:
		return -1, mayAdd(tx, env, dir, n)
	case depth >= env.MaxDepth:
		return 0, errTooDeep(env, dir)
	case depth < 0:
		var err error
		if depth, err = depthOf(tx, env, dir, n); err != nil {
			return 0, err
		}
	}
	return depth + 1, mayChange(env.Caller, dir, n)
}

// newInode returns an inode owned by the caller, with what it inherits from its parent.
func newInode(env Env, mode, masked uint32, parent *Inode) Inode {
	n := Inode{
		Mode: mode, UID: env.Caller.UID, GID: env.Caller.GID, Nlink: 1,
		Atime: env.Now, Mtime: env.Now, Ctime: env.Now, Btime: env.Now, Version: env.Index,
	}
	n.inherit(parent.DefaultACL, masked)
	if n.IsRegular() || n.IsDir() {
		n.Flags = parent.Flags & inherited
	}
	if parent.Mode&SetGID != 0 {
		n.GID = parent.GID
		switch {
		case mode&TypeMask == TypeDir:
			n.Mode |= SetGID
		case (mode|n.Mode)&(SetGID|0o010) == SetGID|0o010 && !env.Caller.InGroup(n.GID) && !env.Caller.MayAssignGroup(permission.CapFsetid, parent.permissions(), n.GID):
			n.Mode &^= SetGID
		}
	}
	return n
}

// Reserve sets aside the next count inode ids for later use in CreateArgs.ID, and returns the
// first.
func Reserve(tx Txn, count int) (dfs.InodeID, error) {
	t, err := tx.Totals()
	if err != nil {
		return 0, err
	}
	first := t.NextInode
	t.NextInode += dfs.InodeID(count)
	tx.SetTotals(t)
	return first, nil
}

// add stores a new inode and its dentry, and allocates an id if id is 0. An inode without a name
// becomes an orphan. parent is the stored inode of dir.
func add(tx Txn, env Env, id, dir dfs.InodeID, parent Inode, name []byte, n Inode) (dfs.InodeID, Inode, error) {
	t, err := tx.Totals()
	if err != nil {
		return 0, Inode{}, err
	}
	if id == 0 {
		id = t.NextInode
		t.NextInode++
	}
	t.Inodes++
	t.Bytes += fileBytes(&n)
	if n.IsDir() {
		t.Directories++
		n.Nlink, n.Parent = 2, dir
	}
	if len(name) == 0 {
		t.Orphans++
		n.Nlink = 0
	}
	tx.SetTotals(t)
	tx.SetInode(id, n)
	if len(name) == 0 {
		tx.SetOrphan(id, Orphan{UnlinkedAt: env.Now, Linkable: env.Session})
		return id, n, nil
	}
	linkIn(tx, env, dir, &parent, name, id, n.Type())
	tx.SetInode(dir, parent)
	return id, n, nil
}

// fileBytes returns the inode's contribution to Totals.Bytes.
func fileBytes(n *Inode) int64 {
	if n.IsRegular() {
		return n.Length
	}
	return 0
}

// linkIn adds a dentry and updates the counts and times of parent, which the caller must store.
func linkIn(tx Txn, env Env, dir dfs.InodeID, parent *Inode, name []byte, id dfs.InodeID, typ uint32) {
	tx.SetDentry(dir, name, Dentry{Inode: id, Type: typ})
	parent.Entries++
	if typ == TypeDir {
		parent.Subdirs++
		parent.Nlink++
	}
	parent.Mtime, parent.Ctime, parent.Version = env.Now, env.Now, env.Index
}

// linkOut removes a dentry and updates the counts and times of parent, which the caller must store.
func linkOut(tx Txn, env Env, dir dfs.InodeID, parent *Inode, name []byte, typ uint32) {
	tx.DeleteDentry(dir, name)
	parent.Entries--
	if typ == TypeDir {
		parent.Subdirs--
		if parent.Nlink > 0 { // 0 in the root of a detached subtree
			parent.Nlink--
		}
	}
	parent.Mtime, parent.Ctime, parent.Version = env.Now, env.Now, env.Index
}

// Link creates a hard link to an inode that is not a directory. Unlike link(2), it follows a final
// symbolic link in target unless target.NoFollow is set. Errors: those of Resolve; ErrExist;
// ErrPermission; ErrNotPermitted for a directory or under Guards.Hardlinks; ErrNotExist for an
// orphan, unless this session created it unnamed; ErrTooManyLinks.
func Link(tx Txn, env Env, target, parent Ref, name []byte) (dfs.InodeID, Inode, error) {
	id, n, err := resolve(tx, env, target)
	if err != nil {
		return 0, Inode{}, err
	}
	p, err := LookupPlace(tx, env.Caller, parent, name)
	if err != nil {
		return 0, Inode{}, err
	}
	if p.Child != 0 {
		return 0, Inode{}, dfserr.Errorf(dfserr.ErrExist, "%q", name)
	}
	if env.Guards.Hardlinks && !MayLink(env.Caller, &n) {
		return 0, Inode{}, dfserr.Errorf(dfserr.ErrNotPermitted, "hard link to inode %d, which belongs to user %d", id, n.UID)
	}
	if err := mayAdd(tx, env, p.Dir, &p.Parent); err != nil {
		return 0, Inode{}, err
	}
	switch {
	case n.IsDir():
		return 0, Inode{}, dfserr.Errorf(dfserr.ErrNotPermitted, "hard link to directory %d", id)
	case n.Flags&protectionFlags != 0:
		return 0, Inode{}, CheckFlags(id, &n, protectionFlags)
	case n.Nlink == 0:
		if err := adopt(tx, env, id); err != nil {
			return 0, Inode{}, err
		}
	case n.Nlink >= dfs.LinkMax:
		return 0, Inode{}, dfserr.Errorf(dfserr.ErrTooManyLinks, "inode %d", id)
	}
	n.Nlink++
	n.changedStayingIdle(env)
	tx.SetInode(id, n)
	linkIn(tx, env, p.Dir, &p.Parent, name, id, n.Type())
	tx.SetInode(p.Dir, p.Parent)
	return id, n, nil
}

// adopt removes the orphan record of an unnamed file that is about to get its first name.
func adopt(tx Txn, env Env, id dfs.InodeID) error {
	o, _, err := tx.Orphan(id)
	if err != nil {
		return err
	}
	if o.Linkable == 0 || o.Linkable != env.Session || o.ChunksGone > 0 {
		return dfserr.Errorf(dfserr.ErrNotExist, "inode %d has been removed", id)
	}
	t, err := tx.Totals()
	if err != nil {
		return err
	}
	t.Orphans--
	tx.SetTotals(t)
	tx.DeleteOrphan(id)
	return nil
}

// MayLink reports whether Guards.Hardlinks lets the caller create a hard link to the inode.
// Administrators rely on this rule when they change the owner of everything in a directory, or
// remove a privileged program by removing its name.
func MayLink(c permission.Caller, n *Inode) bool {
	if c.UID == n.UID || c.Capable(permission.CapFowner, n.permissions()) {
		return true
	}
	const groupRuns = SetGID | 0o010
	return n.IsRegular() && n.Mode&SetUID == 0 && n.Mode&groupRuns != groupRuns && allowed(c, n, permission.Read|permission.Write)
}
