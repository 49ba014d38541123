// Package namespace is the POSIX tree: inodes, dentries, symbolic and hard links, extended
// attributes, permissions.
//
// Every operation is a function of a Txn (the state), an Env (who asks, when, at which Raft index)
// and its arguments. It is deterministic: no clock, no disk, no randomness, no iteration over Go
// maps. An operation that returns an error may have used its Txn already (Create with MakeParents
// does): the caller discards it.
//
// What it does not do: chunks. It knows that a regular file has a number of them and that its bytes
// may be inline, and leaves what that means to package chunks; Create and Reclaim tell their caller
// when there is something to do there. It knows no sessions either: an inode whose last name has
// gone becomes an orphan (o/<inode>), and the caller decides when to reclaim it.
//
// # Rules
//
// The order in which errors are found is Linux's (search permission, existence, write permission,
// sticky bit, type, emptiness), because programs depend on it. Uid 0 is root: it passes every
// check, except that executing a file needs one x bit. Times are those of the command, taken as
// given: they may go backwards.
//
// # Invariants
//
// A directory's Entries is the number of its dentries, Subdirs that of its directories among them,
// Nlink is Subdirs + 2, or 0 once it has no name. Any other inode's Nlink is the number of dentries
// that name it. An inode with Nlink 0 has an orphan record, and one with an orphan record has Nlink 0.
// A directory has exactly one dentry, in Parent; the parents form no cycle. The one exception is a
// detached subtree (Remove with Tree): its root is an orphan, what lies below is as it was until it
// is reclaimed, and no name can be added anywhere in it.
package namespace

import (
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// Level is the latest level (docs/adr/0035-apply-level.md) that has changed a rule of this package
// for inodes without ACLs and flags: clients that do not know those get no leases on the others.
// A client changes names by itself only where the master's is not higher than its own.
const Level = 6

// Mode bits, as in stat(2).
const (
	TypeMask    = 0o170000
	TypeSocket  = 0o140000
	TypeSymlink = 0o120000
	TypeRegular = 0o100000
	TypeBlock   = 0o060000
	TypeDir     = 0o040000
	TypeChar    = 0o020000
	TypeFifo    = 0o010000

	SetUID   = 0o4000
	SetGID   = 0o2000
	Sticky   = 0o1000
	PermMask = 0o7777 // permission bits with setuid, setgid and sticky
)

// Access is a set of permissions asked for.
type Access uint32

// The permissions, with the values of access(2).
const (
	Exec  Access = 1 // of a directory: search
	Write Access = 2
	Read  Access = 4
)

// Caller is on whose behalf an operation runs.
type Caller struct {
	UID, GID     uint32
	Groups       []uint32      // supplementary
	Capabilities *Capabilities // nil: none
	// Within is the path of the directory that the caller may not leave, root neither (Limit); "":
	// none. Whatever takes a Ref can then fail with ErrOutside.
	Within string
}

// Root is the caller that passes permission checks.
func Root() Caller { return Caller{} }

// IsRoot reports whether the caller passes permission checks.
func (c Caller) IsRoot() bool { return c.UID == 0 }

// InGroup reports whether gid is the caller's group or one of its supplementary groups.
func (c Caller) InGroup(gid uint32) bool {
	if c.GID == gid {
		return true
	}
	for _, g := range c.Groups {
		if g == gid {
			return true
		}
	}
	return false
}

// Env is what an operation knows besides the state and its arguments.
type Env struct {
	Caller Caller
	Now    int64     // the command's time, nanoseconds since the Unix epoch
	Index  dfs.Index // of the command; the new version of every inode it changes
	// MaxDepth is how many levels below the root a new name may be. 0: as many as a walk to the
	// root can pass.
	MaxDepth int
	// Deep lets names be added below MaxDepth all the same.
	Deep    bool
	Session dfs.SessionID // that asks; 0: not known
	ACLs    bool          // may be set
	Guards  Guards
}

// Guards are the rules that Linux has beside POSIX, and that commands of older logs do not know.
// They bind root, too.
type Guards struct {
	Symlinks     bool // in a sticky directory that everybody may write to, a link at the end of a path is followed only if it is the caller's own or the directory owner's (fs.protected_symlinks)
	Hardlinks    bool // nobody but its owner and root makes a hard link to what he may not write (fs.protected_hardlinks)
	Trees        bool // Remove with Tree takes away only what its caller could take away name by name
	Capabilities bool // a write, a truncation or a change of owner takes security.capability away
}

// AllGuards returns the rules for everything that is asked today.
func AllGuards() Guards {
	return Guards{Symlinks: true, Hardlinks: true, Trees: true, Capabilities: true}
}

// Inode is everything the master knows about one inode, except its chunks and extended attributes.
// Values are copied freely; the byte slices in it are shared and never modified in place.
type Inode struct {
	Mode  uint32 // type and permission bits
	UID   uint32
	GID   uint32
	Nlink uint32
	Rdev  uint32 // of a device

	Flags      Flags
	ACL        ACL // none, or Extended; read it by AccessACL
	DefaultACL ACL // of a directory: what is made in it inherits

	Length int64 // bytes, committed; of a file, a lower bound while TailOpen; of a symlink, of its target; of a directory 0
	Atime  int64 // nanoseconds since the Unix epoch, as all times here
	Mtime  int64
	Ctime  int64
	Btime  int64

	Target []byte // of a symlink

	ChunkSizeLog2 uint32 // of a regular file
	Replication   uint32 // wanted replicas per chunk, of a regular file
	Inline        []byte // at most dfs.InlineMax; bytes from here up to Length read as zero; empty when Chunks > 0
	TailOpen      bool   // the last chunk's primary knows the length better; false when Chunks is 0
	Chunks        int64  // index of the last chunk + 1; 0 means that the file is inline
	Holes         int64  // of a file with chunks: bytes below its length that are known to hold nothing

	BehindBy dfs.SessionID // while TailOpen: who was granted the right to write the file behind last; of a directory: who may change names in it behind; 0: nobody
	BehindAt dfs.Index     // number of that right: index of the command that granted it, or that on the parent of a directory made behind
	FencedAt dfs.Index     // of a file with chunks: one with a lower version gets a new one before anybody writes to it; a writer that has vanished may know the old

	Awaits  bool // of a file that a session has made behind: nothing was written to it yet, as far as is known here
	Guarded bool // a lock on the file may be a guard (package locks)

	Parent  dfs.InodeID // of a directory; the root's is itself
	Entries int64       // of a directory: dentries
	Subdirs int64       // of a directory: dentries that are directories

	Xattrs     uint32    // number of extended attributes
	XattrBytes int64     // sum of the lengths of their names and values, and 32 for each
	Version    dfs.Index // of the last command that changed this value
}

// Type returns the type bits.
func (n *Inode) Type() uint32 { return n.Mode & TypeMask }

// IsDir reports whether n is a directory.
func (n *Inode) IsDir() bool { return n.Type() == TypeDir }

// IsRegular reports whether n is a regular file.
func (n *Inode) IsRegular() bool { return n.Type() == TypeRegular }

// IsSymlink reports whether n is a symbolic link.
func (n *Inode) IsSymlink() bool { return n.Type() == TypeSymlink }

// ChunkSize returns the chunk size of a regular file in bytes, 0 of anything else.
func (n *Inode) ChunkSize() int64 {
	if n.ChunkSizeLog2 == 0 {
		return 0
	}
	return 1 << n.ChunkSizeLog2
}

// Dentry is what a name in a directory stands for.
type Dentry struct {
	Inode dfs.InodeID
	Type  uint32 // type bits of the inode's mode
}

// Orphan says that an inode has no name left.
type Orphan struct {
	UnlinkedAt int64
	Subtree    bool          // a directory that was detached with its contents
	NamesGone  string        // of a directory: its removal has come as far as this name
	ChunksGone int64         // of a file: and as far as this chunk; above 0 the file is no file any more (CheckWhole)
	Linkable   dfs.SessionID // of a file that was made without a name: who may give it one
}

// Totals are the counts this package keeps, besides the next inode id.
type Totals struct {
	NextInode   dfs.InodeID
	Inodes      int64 // all, also orphans
	Directories int64
	Bytes       int64 // sum of the Length of regular files
	Orphans     int64
	Subtrees    int64 // orphans that are detached subtrees
	Protected   int64 // inodes that are Immutable or AppendOnly
	ACLs        bool  // some inode has had one
}

// Reader is the state as lookups need it. The bool of a getter says whether there is such a value;
// an error means that the state could not be read, and the operation must fail with it.
type Reader interface {
	Inode(id dfs.InodeID) (Inode, bool, error)
	Dentry(dir dfs.InodeID, name []byte) (Dentry, bool, error)
	// Dentries calls fn for the entries of dir with names strictly above after, in byte order,
	// until it returns false. fn must not keep name. Changes of the running command need not be
	// seen.
	Dentries(dir dfs.InodeID, after []byte, fn func(name []byte, d Dentry) bool) error
	Xattr(id dfs.InodeID, name []byte) ([]byte, bool, error)
	// XattrNames calls fn for each attribute name in byte order until it returns false; as
	// Dentries.
	XattrNames(id dfs.InodeID, fn func(name []byte) bool) error
	Orphan(id dfs.InodeID) (Orphan, bool, error)
	// Parent returns where a directory is, 0 if it is gone, and whether it has a name. The answer
	// depends on moves and removals of directories alone, so that it does not count as a look at
	// it.
	Parent(dir dfs.InodeID) (parent dfs.InodeID, named bool, err error)
}

// Txn is the state as operations need it: reads see the changes of the running command. Setters
// cannot fail; what they take is theirs to keep.
type Txn interface {
	Reader
	SetInode(id dfs.InodeID, n Inode)
	DeleteInode(id dfs.InodeID)
	SetDentry(dir dfs.InodeID, name []byte, d Dentry)
	DeleteDentry(dir dfs.InodeID, name []byte)
	SetXattr(id dfs.InodeID, name, value []byte)
	DeleteXattr(id dfs.InodeID, name []byte)
	SetOrphan(id dfs.InodeID, o Orphan)
	DeleteOrphan(id dfs.InodeID)
	Totals() (Totals, error)
	SetTotals(Totals)
}

// Format makes the root directory, owned by uid and gid with mode 0755. It returns ErrExist when
// there is one.
func Format(tx Txn, env Env, uid, gid uint32) error {
	if _, ok, err := tx.Inode(dfs.RootInode); err != nil {
		return err
	} else if ok {
		return dfserr.Errorf(dfserr.ErrExist, "format: the root directory")
	}
	tx.SetInode(dfs.RootInode, Inode{
		Mode: TypeDir | 0o755, UID: uid, GID: gid, Nlink: 2, Parent: dfs.RootInode,
		Atime: env.Now, Mtime: env.Now, Ctime: env.Now, Btime: env.Now, Version: env.Index,
	})
	tx.SetTotals(Totals{NextInode: dfs.RootInode + 1, Inodes: 1, Directories: 1})
	return nil
}

// Get returns an inode that a caller names by its id. One that does not exist (any more) is
// ErrStaleInode.
func Get(r Reader, id dfs.InodeID) (Inode, error) {
	n, ok, err := r.Inode(id)
	if err != nil {
		return Inode{}, err
	}
	if !ok {
		return Inode{}, dfserr.Errorf(dfserr.ErrStaleInode, "inode %d", id)
	}
	return n, nil
}

// GetFile returns a regular file that a caller names by its id: ErrStaleInode when it does not
// exist, ErrIsDir of a directory, ErrInvalid of anything else that is not a regular file.
func GetFile(r Reader, id dfs.InodeID) (Inode, error) {
	n, err := Get(r, id)
	if err != nil {
		return Inode{}, err
	}
	if err := checkRegular(id, &n); err != nil {
		return Inode{}, err
	}
	return n, CheckWhole(r, id, &n)
}

// CheckWhole returns ErrStaleInode of a file whose removal has begun: what is left of it must not
// be taken for the file.
func CheckWhole(r Reader, id dfs.InodeID, n *Inode) error {
	if n.Nlink > 0 || !n.IsRegular() {
		return nil
	}
	orphan, _, err := r.Orphan(id)
	if err == nil && orphan.ChunksGone > 0 {
		err = dfserr.Errorf(dfserr.ErrStaleInode, "inode %d is being removed", id)
	}
	return err
}

func checkRegular(id dfs.InodeID, n *Inode) error {
	switch {
	case n.IsDir():
		return dfserr.Errorf(dfserr.ErrIsDir, "inode %d", id)
	case !n.IsRegular():
		return dfserr.Errorf(dfserr.ErrInvalid, "inode %d is not a regular file", id)
	}
	return nil
}

// SetFile stores a regular file whose length or layout has changed from old to n and keeps the
// totals right.
func SetFile(tx Txn, env Env, id dfs.InodeID, old, n Inode) error {
	n.Version = env.Index
	tx.SetInode(id, n)
	if n.Length == old.Length {
		return nil
	}
	t, err := tx.Totals()
	if err != nil {
		return err
	}
	t.Bytes += n.Length - old.Length
	tx.SetTotals(t)
	return nil
}

// Modified marks file contents as changed now by the caller: mtime and ctime, that nothing more is
// awaited, and, as write(2) does, capabilities are dropped and, unless the caller is root, setuid
// and setgid. The caller of this function stores n.
func Modified(tx Txn, env Env, id dfs.InodeID, n *Inode) error {
	n.Mtime, n.Ctime, n.Awaits = env.Now, env.Now, false
	if !env.Caller.IsRoot() {
		dropPrivileges(env.Caller, n)
	}
	return DropCapabilities(tx, env, id, n)
}

// dropPrivileges clears setuid, and setgid of what the group may execute. Setgid without group
// execution marks mandatory locking and stays, unless the caller is a stranger to the group.
func dropPrivileges(c Caller, n *Inode) {
	n.Mode &^= SetUID
	if n.Mode&0o010 != 0 || !c.InGroup(n.GID) && !c.mayAssignGroup(capFsetid, n, n.GID) {
		n.Mode &^= SetGID
	}
}
