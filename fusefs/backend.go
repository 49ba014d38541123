package fusefs

import (
	"context"

	"dfs/client"
	"dfs/internal/dfs"
)

// Backend is what the mount asks of a cluster. Errors wrap the sentinels of internal/dfserr. All
// methods are safe for concurrent use. Names are bytes without '/' and NUL.
type Backend interface {
	Lookup(ctx context.Context, who client.Caller, parent dfs.InodeID, name []byte) (Attr, error)
	GetAttr(ctx context.Context, inode dfs.InodeID) (Attr, error)
	// LookupKnown is Lookup for what is in memory and may be told to a user whatever his groups: it
	// never waits, and ok is false of all else.
	LookupKnown(uid uint32, parent dfs.InodeID, name []byte) (a Attr, absent, ok bool)
	// Known is GetAttrShared for what is in memory, and not shared: it never waits, and ok is false
	// of all else.
	Known(inode dfs.InodeID) (a Attr, ok bool)
	// GetAttrShared also tells whether others may have the file open for writing, so that its bytes
	// may change without a change of its attributes.
	GetAttrShared(ctx context.Context, inode dfs.InodeID) (a Attr, shared bool, err error)
	// Accessed notes that the content of a file or directory that is open was read, by which its
	// access time changes as relatime has it. It reports whether it does.
	Accessed(inode dfs.InodeID) (renewed bool)
	// Lease returns a number that stays the same as long as nobody but this backend can have
	// changed the file; 0 when that is not known.
	Lease(inode dfs.InodeID) uint64
	// Current reports whether attributes are, at this moment, those that a lease stands for. It
	// never waits.
	Current(a *Attr, lease uint64) bool
	// MayKeepName reports whether a name stands for a directory, and the kernel may keep it, as
	// client.NameHolder has it. It never waits.
	MayKeepName(parent dfs.InodeID, name string, dir dfs.InodeID) bool
	// HeldBy says who keeps copies of attributes that were current, and is told before anybody can
	// know that they are not any more.
	HeldBy(h client.Holder)
	SetAttr(ctx context.Context, who client.Caller, inode dfs.InodeID, change client.AttrChange) (Attr, error)
	// DropPrivileges takes setuid and setgid off a file that is about to be written by somebody who
	// may not keep them.
	DropPrivileges(ctx context.Context, who client.Caller, inode dfs.InodeID) error
	// Truncate sets a file's length. byHandle says that the caller holds it open for writing, so
	// that its permission was checked at open.
	Truncate(ctx context.Context, who client.Caller, inode dfs.InodeID, length int64, byHandle bool) (Attr, error)
	// Grow makes a file that the caller holds open for writing at least so long. It never cuts off
	// what others have written.
	Grow(ctx context.Context, who client.Caller, inode dfs.InodeID, length int64) (Attr, error)
	// Make creates anything but an open file; it fails if the name exists.
	Make(ctx context.Context, who client.Caller, parent dfs.InodeID, name []byte, node client.NewNode) (Attr, error)
	// Create makes and opens a regular file, or opens the existing one unless exclusive. It may
	// have no name.
	Create(ctx context.Context, who client.Caller, parent dfs.InodeID, name []byte, node client.NewNode, exclusive, truncate bool) (File, Attr, error)
	// Open opens one; appends says that it is written at its end alone.
	Open(ctx context.Context, who client.Caller, inode dfs.InodeID, read, write, appends bool) (File, Attr, error)
	// Remove takes away one name: of a directory if dir, else of anything else.
	Remove(ctx context.Context, who client.Caller, parent dfs.InodeID, name []byte, dir bool) error
	Rename(ctx context.Context, who client.Caller, oldParent dfs.InodeID, oldName []byte, newParent dfs.InodeID, newName []byte) error
	// RenameNoReplace fails if the new name exists. Exchange swaps two names.
	RenameNoReplace(ctx context.Context, who client.Caller, oldParent dfs.InodeID, oldName []byte, newParent dfs.InodeID, newName []byte) error
	Exchange(ctx context.Context, who client.Caller, oldParent dfs.InodeID, oldName []byte, newParent dfs.InodeID, newName []byte) error
	Link(ctx context.Context, who client.Caller, inode, parent dfs.InodeID, name []byte) (Attr, error)
	// ReadDir returns at most limit entries whose names follow after in byte order.
	ReadDir(ctx context.Context, who client.Caller, dir dfs.InodeID, after []byte, limit int) (DirPage, error)
	// SyncDir returns when the names in a directory are durable.
	SyncDir(ctx context.Context, dir dfs.InodeID) error
	// Flush returns when everything that has returned is durable, of whatever file.
	Flush(ctx context.Context) error
	// NoXattr reports whether an inode is known to have no extended attribute of a name that
	// everybody may ask for. It never waits.
	NoXattr(inode dfs.InodeID, name string) bool
	GetXattr(ctx context.Context, who client.Caller, inode dfs.InodeID, name string) ([]byte, error)
	ListXattr(ctx context.Context, who client.Caller, inode dfs.InodeID) ([]string, error)
	// SetXattr honours XATTR_CREATE and XATTR_REPLACE through create and replace.
	SetXattr(ctx context.Context, who client.Caller, inode dfs.InodeID, name string, value []byte, create, replace bool) error
	RemoveXattr(ctx context.Context, who client.Caller, inode dfs.InodeID, name string) error
	StatFS(ctx context.Context) (Totals, error)
	// Away reports whether no master has answered for some seconds, though one was asked. It never
	// waits.
	Away() bool
	// Refers tells that the kernel refers to an inode from now on, and may ask about it at any
	// time; or that it does no more.
	Refers(inode dfs.InodeID, refers bool)
}

// File is an open file of the backend.
type File interface {
	// ReadAt reads up to len(p) bytes at off in the file; fewer only at the end of the file,
	// without an error.
	ReadAt(ctx context.Context, p []byte, off int64) (int, error)
	// WriteAt writes all of p at off. What its return promises is dfs's write promise: the bytes
	// are in the memory of every replica. With behind it may return before, while nobody else has
	// the file open: everything that depends on the bytes waits for that, and Flush and Sync of
	// every handle that was open for writing return the error if it comes to nothing.
	WriteAt(ctx context.Context, p []byte, off int64, writeBack bool) error
	// WriteNow is WriteAt with behind, unless that might have to wait or has an error to report:
	// then taken is false, and the write has still to be made. With an outcome it is under way, and
	// that is to be waited for.
	WriteNow(p []byte, off int64) (taken bool, outcome func(context.Context) error)
	// Append writes p at the end of the file, wherever that is when it gets there, and returns
	// where that was.
	Append(ctx context.Context, p []byte) (off int64, err error)
	// Zero makes n bytes at off read as zero without changing the length (punch hole).
	Zero(ctx context.Context, off, n int64) error
	// EachData calls each for the parts of [off, end) that may hold something, in order.
	EachData(ctx context.Context, off, end int64, each func(from, to int64) error) error
	// Changes returns a number that stays the same as long as this backend writes nothing.
	Changes() uint64
	// Flush is what close(2) waits for: the modification time is recorded, and an error that an
	// earlier write met is returned.
	Flush(ctx context.Context) error
	// Sync makes everything written through any handle durable.
	Sync(ctx context.Context) error
	// Close records the length and ends the handle.
	Close(ctx context.Context) error

	// SetLock takes a lock in place of what its owner has within the range; with wait it waits
	// until ctx ends while others have locks in the way. What is read afterwards is what they wrote
	// before they unlocked.
	SetLock(ctx context.Context, l client.LockSpec, wait bool) error
	// Unlock gives up what the owner has within the range.
	Unlock(ctx context.Context, l client.LockSpec) error
	// ReleaseLocks gives up everything of one kind that an owner has locked of the file, also after
	// Close.
	ReleaseLocks(ctx context.Context, kind client.LockKind, owner uint64) error
	// TestLock returns a lock of another owner that keeps l from being set, nil when there is none.
	// PID is 0 when the owner is elsewhere.
	TestLock(ctx context.Context, l client.LockSpec) (*client.LockSpec, error)
	// UnderLocks runs a change of the file by other calls than the File's, for as long as locks
	// allow it.
	UnderLocks(ctx context.Context, change func(context.Context) error) error
}

// Attr is what stat(2) reports. Times are nanoseconds since the epoch; Mode is st_mode with type
// bits.
type Attr struct {
	Inode                     dfs.InodeID
	Mode, UID, GID            uint32
	Nlink, Rdev               uint32
	Length                    int64
	AtimeNS, MtimeNS, CtimeNS int64
	BtimeNS                   int64  // of its making; 0: not known
	Allocated                 int64  // bytes that the content takes
	Target                    []byte // of a symbolic link
	ACL, DefaultACL           client.ACL
	Flags                     client.Flags
	Xattrs                    int    // how many extended attributes it has, besides ACLs
	Version                   uint64 // changes with every change of the attributes that the backend was told of
}

// same reports whether attributes are the same in all that the kernel is told.
func (a *Attr) same(b *Attr) bool {
	return a.Inode == b.Inode && a.Mode == b.Mode && a.UID == b.UID && a.GID == b.GID && a.Nlink == b.Nlink && a.Rdev == b.Rdev && a.Length == b.Length &&
		a.Allocated == b.Allocated && a.AtimeNS == b.AtimeNS && a.MtimeNS == b.MtimeNS && a.CtimeNS == b.CtimeNS && a.ACL == b.ACL
}

// DirPage is a part of a directory.
type DirPage struct {
	Parent  dfs.InodeID // of the directory
	Entries []DirEntry
	End     bool // no entry follows
}

// DirEntry is one name in a directory.
type DirEntry struct {
	Name  []byte
	Inode dfs.InodeID
	Mode  uint32 // st_mode; only its type bits count
}

// Totals is the space of the cluster, in bytes of files with the usual number of replicas, and its
// inode count. What others have on the disks does not count.
type Totals struct {
	Capacity, Free, Inodes int64
}
