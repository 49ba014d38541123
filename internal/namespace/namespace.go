// Package namespace implements the POSIX directory tree: inodes, dentries, symbolic and hard links,
// extended attributes, and the checks of package permission. It is implementation and may change.
//
// Every operation is a function of a Txn (the state), an Env (the caller, the time and the Raft
// index) and its arguments. Operations are deterministic: they use no clock, disk or randomness,
// and never iterate over a Go map. The package has no locks and no goroutines. An operation that
// fails may already have modified its Txn, as Create with MakeParents does, so the caller must
// discard the Txn.
//
// The package does not manage chunks. It records how many chunks a regular file has and its inline
// bytes, and leaves the rest to package chunks; Create and ReclaimEntries tell their caller when
// chunks need work. Nor does it track sessions. An inode that loses its last name becomes an orphan
// (key o/<inode>), and the caller decides when to reclaim it.
//
// # Rules
//
// Errors are detected in the same order as in Linux (search permission, existence, write
// permission, sticky bit, type, emptiness), because programs depend on that order. Uid 0 is root
// and passes every permission check, except that executing a file needs at least one x bit. Times
// are taken from the command as given, and may go backwards.
//
// # Invariants
//
//   - In a directory, Entries is the number of dentries and Subdirs the number of those that are
//     directories. Nlink is Subdirs + 2, or 0 once the directory has no name.
//   - Any other inode's Nlink is the number of dentries that point to it.
//   - An inode has an orphan record if and only if its Nlink is 0.
//   - A directory has exactly one dentry, which is in Parent, and the parents form no cycle. The
//     one exception is a detached subtree (Remove with Tree). Its root is an orphan, its contents
//     stay as they were until they are reclaimed, and no name can be added anywhere in it.
package namespace

import (
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/permission"
)

// Level is the latest apply level (docs/design/metadata.md) that changed a rule of this
// package for inodes without ACLs and flags. Other inodes do not matter, because clients that
// predate ACLs and flags get no leases on them. Nor does state that no client caches. A client uses
// write-back for directory operations only if the master's Level is not higher than its own.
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

// Env is the context of an operation, besides the state and the arguments.
type Env struct {
	Caller permission.Caller
	Now    int64     // the command's time, nanoseconds since the Unix epoch
	Index  dfs.Index // the command's index, which becomes the version of every inode that it changes
	// MaxDepth is the maximum depth of a new name below the root. With 0, only maxParents bounds
	// it.
	MaxDepth int
	// Deep allows new names beyond MaxDepth.
	Deep    bool
	Session dfs.SessionID // the requesting session, or 0 if unknown
	ACLs    bool          // whether ACLs may be set
	Guards  Guards
	// DatesMoves makes Rename set Inode.MovedAt.
	DatesMoves bool
	// Touches tells writes from changes of times or links, in Inode.ActiveAt and in ObjectRecord.
	Touches bool
	// CheckDir, if not nil, can refuse to let a directory move to another parent, or be removed if
	// parent is 0. Operations call it before they change anything.
	CheckDir func(dir, parent dfs.InodeID) error
}

// checkDir calls CheckDir if the inode at a place is a directory.
func (e *Env) checkDir(p *Place, parent dfs.InodeID) error {
	if e.CheckDir == nil || !p.Inode.IsDir() || parent == p.Dir {
		return nil
	}
	return e.CheckDir(p.Child, parent)
}

// Guards are rules beyond POSIX, as in Linux, that did not apply to commands in older logs. They
// restrict root too.
type Guards struct {
	Symlinks     bool // fs.protected_symlinks: in a sticky world-writable directory, follow a final link only if the caller or the directory's owner owns it
	Hardlinks    bool // fs.protected_hardlinks: only the owner and root may link to a file that they cannot write
	Trees        bool // Remove with Tree requires that the caller could remove every name individually
	Capabilities bool // a write, a truncation or a change of owner removes security.capability
}

// AllGuards returns the guards that apply to all new requests.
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
	Rdev  uint32 // for a device

	Flags      Flags
	ACL        permission.ACL // empty or Extended; use AccessACL to read it
	DefaultACL permission.ACL // for a directory: the ACL that new entries inherit

	Length int64 // committed bytes of a file (a lower bound while TailOpen), a symlink's target length, or 0 for a directory
	Atime  int64 // all times are nanoseconds since the Unix epoch
	Mtime  int64
	Ctime  int64
	Btime  int64
	// ActiveAt is what Ctime was before the latest links, unlinks and changes of times of a regular
	// file. It is 0 if the last change was of another kind. Use IdleSince to read it.
	ActiveAt int64

	Target []byte // for a symlink

	ChunkSizeLog2 uint32 // for a regular file
	Replication   uint32 // for a regular file: wanted replicas per chunk
	Inline        []byte // at most dfs.InlineMax bytes; the rest up to Length reads as zeros; empty if Chunks > 0
	TailOpen      bool   // the last chunk's primary knows the exact length; false if Chunks is 0
	Chunks        int64  // index of the last chunk + 1; 0 means that the file is inline
	Holes         int64  // for a file with chunks: bytes below Length that are known to be holes

	DelegatedTo     dfs.SessionID // the session last granted a write-back delegation on the directory or, while TailOpen, the file; 0 if none
	DelegationIndex dfs.Index     // that delegation's number: the index of the granting command; a directory created by write-back has its parent's
	FencedAt        dfs.Index     // a chunk with a lower version needs a new one before any write, because a vanished writer may know the old

	Awaits  bool // the file was created by write-back, and no write to it is known yet
	Guarded bool // the file may have a guarded lock (package locks)

	// Package fsm maintains these for regular files, to date writes that no client has recorded.
	DatedAt       dfs.Index // the last command that changed Mtime; 0 if any snapshot may have that time
	TimeSet       bool      // a program has set Mtime while TailOpen, and no later write is known
	WritesWatched bool      // with TimeSet: the leases are read-only, so the leader learns of the next write
	Unclosed      bool      // a writer has opened the tail, and no writer has closed the file since
	Shared        bool      // while TailOpen: the file was dated for another client, or reopened; it stays Unclosed

	Home dfs.InodeID // for all but directories: whose sums include the file; package fsm maintains it
	// RestoredIn is the mirror's copy or demoted directory in whose tree the last restore found the
	// file. It protects the file until the names have been counted, and then means nothing.
	RestoredIn dfs.InodeID

	Moves *Moves // nil unless the inode gained or lost a name while there were snapshots; package fsm maintains it

	Parent  dfs.InodeID // for a directory; the root is its own parent
	Entries int64       // for a directory: number of dentries
	Subdirs int64       // for a directory: number of dentries that are directories
	MovedAt int64       // for a directory: the time of its last move, from which expiry counts ages; 0 if unknown

	Xattrs     uint32    // number of extended attributes
	XattrBytes int64     // total length of their names and values, plus 32 for each
	Version    dfs.Index // index of the last command that changed the inode
}

// Moves says which snapshots contain an inode whose names have changed. It is never modified in
// place.
type Moves struct {
	PlacedAt dfs.Index       // the inode has had its present names since this index
	Left     []SnapshotRange // the snapshots that contain it under earlier names; one range per directory
}

// SnapshotRange is the snapshots of a directory whose indexes are from First to Last.
type SnapshotRange struct {
	Dir         dfs.InodeID
	First, Last dfs.Index
}

// Type returns the type bits.
func (n *Inode) Type() uint32 { return n.Mode & TypeMask }

// IsDir reports whether n is a directory.
func (n *Inode) IsDir() bool { return n.Type() == TypeDir }

// IsRegular reports whether n is a regular file.
func (n *Inode) IsRegular() bool { return n.Type() == TypeRegular }

// IsSymlink reports whether n is a symbolic link.
func (n *Inode) IsSymlink() bool { return n.Type() == TypeSymlink }

// ChunkSize returns the chunk size of a regular file in bytes, and 0 for any other inode.
func (n *Inode) ChunkSize() int64 {
	if n.ChunkSizeLog2 == 0 {
		return 0
	}
	return 1 << n.ChunkSizeLog2
}

// Dentry is the target of a name in a directory.
type Dentry struct {
	Inode dfs.InodeID
	Type  uint32 // type bits of the inode's mode
}

// Orphan is the record of an inode that has no name.
type Orphan struct {
	UnlinkedAt int64
	Subtree    bool          // a directory that was detached with its contents
	NamesGone  string        // for a directory: entries up to this name have been reclaimed
	ChunksGone int64         // for a file: chunks below this index have been reclaimed; above 0 the file is unusable (CheckNotReclaiming)
	Linkable   dfs.SessionID // for a file created without a name: the origin of the session that may link it
	KeptFor    uint32        // the number of expired sessions that may have had the file open
	KeptAt     int64         // when the last of them did
}

// Totals holds this package's counters and the next inode id.
type Totals struct {
	NextInode   dfs.InodeID
	Inodes      int64 // including orphans
	Directories int64
	Bytes       int64 // sum of the Length of regular files
	Orphans     int64
	Subtrees    int64 // orphans that are detached subtrees
	Protected   int64 // inodes that are Immutable or AppendOnly
	ACLs        bool  // whether any inode has ever had an ACL
}

// Reader gives read access to the state. A getter's bool reports whether the value exists. An error
// means that the state could not be read, and the operation must fail with it.
type Reader interface {
	Inode(id dfs.InodeID) (Inode, bool, error)
	Dentry(dir dfs.InodeID, name []byte) (Dentry, bool, error)
	// Dentries calls fn for the entries of dir whose names sort strictly after the name after, in
	// byte order, until fn returns false. fn must not retain name. Changes made by the running
	// command may not be visible.
	Dentries(dir dfs.InodeID, after []byte, fn func(name []byte, d Dentry) bool) error
	Xattr(id dfs.InodeID, name []byte) ([]byte, bool, error)
	// XattrNames calls fn for each attribute name in byte order, under the same rules as Dentries.
	XattrNames(id dfs.InodeID, fn func(name []byte) bool) error
	Orphan(id dfs.InodeID) (Orphan, bool, error)
	// Parent returns a directory's parent, or 0 if the directory is gone, and whether it has a
	// name. The result changes only when a directory is moved or removed, so the call does not
	// count as a read of the directory.
	Parent(dir dfs.InodeID) (parent dfs.InodeID, named bool, err error)
}

// Txn gives read and write access to the state. Reads see the changes of the running command.
// Setters cannot fail, and may retain their arguments.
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

// Format creates the root directory, owned by uid and gid with mode 0755. It returns ErrExist if
// the root already exists.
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

// Get returns the inode with the given id, or ErrStaleInode if it does not exist.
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

// GetFile returns the regular file with the given id. Errors: ErrStaleInode if it does not exist;
// ErrIsDir for a directory; ErrInvalid for any other type.
func GetFile(r Reader, id dfs.InodeID) (Inode, error) {
	n, err := Get(r, id)
	if err != nil {
		return Inode{}, err
	}
	if err := checkRegular(id, &n); err != nil {
		return Inode{}, err
	}
	return n, CheckNotReclaiming(r, id, &n)
}

// CheckNotReclaiming returns ErrStaleInode for a file whose chunks are partly reclaimed, so that
// the remainder is never mistaken for the file.
func CheckNotReclaiming(r Reader, id dfs.InodeID, n *Inode) error {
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

// SetFile stores a regular file whose length or layout has changed from old to n, and updates the
// totals.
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

// Modified records that the caller changed the file's contents. It sets mtime and ctime and clears
// Awaits. Like write(2), it drops file capabilities and, unless the caller is root, setuid and
// setgid. The calling code must store n.
func Modified(tx Txn, env Env, id dfs.InodeID, n *Inode) error {
	n.Mtime, n.Ctime, n.ActiveAt, n.Awaits = env.Now, env.Now, 0, false
	if !env.Caller.IsRoot() {
		dropPrivileges(env.Caller, n)
	}
	return DropCapabilities(tx, env, id, n)
}

// dropPrivileges clears setuid, and setgid if the file is group-executable. Setgid without group
// execute marks mandatory locking, and stays unless the caller is outside the file's group.
func dropPrivileges(c permission.Caller, n *Inode) {
	n.Mode &^= SetUID
	if n.Mode&0o010 != 0 || !c.InGroup(n.GID) && !c.MayAssignGroup(permission.CapFsetid, n.permissions(), n.GID) {
		n.Mode &^= SetGID
	}
}
