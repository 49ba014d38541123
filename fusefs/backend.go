package fusefs

import (
	"context"
	"time"

	"dfs/client"
	"dfs/fusefs/internal/wire"
	"dfs/internal/dfs"
)

// Backend is the mount's interface to a cluster. Errors wrap the sentinels of internal/dfserr. All
// methods are safe for concurrent use. Names are bytes without '/' and NUL.
//
// The mount never asks for the type of a Backend or a File. A wrapper that embeds one therefore
// keeps all of the mount's behavior.
type Backend interface {
	Cluster
	Monitor
	LossTracker
	Reserver

	Lookup(ctx context.Context, who client.Caller, parent dfs.InodeID, name []byte) (Attr, error)
	// LookupName is Lookup for a request during which the kernel locks the directory. It does not
	// wait for the file's chunkservers, so the result may be Provisional.
	LookupName(ctx context.Context, who client.Caller, parent dfs.InodeID, name []byte) (Attr, error)
	GetAttr(ctx context.Context, inode dfs.InodeID) (Attr, error)
	// LookupKnown is Lookup from the cache, for results that the user may see regardless of group
	// membership. It never blocks, and ok is false in all other cases.
	LookupKnown(uid uint32, parent dfs.InodeID, name []byte) (a Attr, absent, ok bool)
	// Known is GetAttrShared from the cache, for inodes that are not shared. It never blocks, and
	// ok is false in all other cases.
	Known(inode dfs.InodeID) (a Attr, ok bool)
	// GetAttrShared also reports whether other clients may have the file open for writing, so that
	// its bytes may change without a change of its attributes.
	GetAttrShared(ctx context.Context, inode dfs.InodeID) (a Attr, shared bool, err error)
	// Accessed records a read of an open file or directory, which updates its access time by the
	// rules of relatime. It reports whether the time has changed.
	Accessed(inode dfs.InodeID) (renewed bool)
	// Lease returns the number of the cache lease on an inode, or 0 if there is none. While the
	// number stays the same, only this backend can have changed the file.
	Lease(inode dfs.InodeID) uint64
	// Current reports whether a still holds the inode's attributes under the given lease. It never
	// blocks.
	Current(a *Attr, lease uint64) bool
	// MayKeepName reports whether a name refers to the directory dir and the kernel may cache it,
	// as defined by client.NameHolder. It never blocks.
	MayKeepName(parent dfs.InodeID, name string, dir dfs.InodeID) bool
	// HeldBy registers a holder of copies of current attributes. The backend has it invalidate them
	// before any program can observe a change.
	HeldBy(h client.Holder)
	SetAttr(ctx context.Context, who client.Caller, inode dfs.InodeID, change client.AttrChange) (Attr, error)
	// DropPrivileges clears setuid and setgid on a file that an unprivileged caller is about to
	// write.
	DropPrivileges(ctx context.Context, who client.Caller, inode dfs.InodeID) error
	// Truncate sets a file's length. byHandle means that the caller has it open for writing, so
	// that its permission was checked at open.
	Truncate(ctx context.Context, who client.Caller, inode dfs.InodeID, length int64, byHandle bool) (Attr, error)
	// Grow extends a file that the caller has open for writing to at least the given length. It
	// never truncates what other clients have written.
	Grow(ctx context.Context, who client.Caller, inode dfs.InodeID, length int64) (Attr, error)
	// Make creates an inode of any type without opening it. It fails if the name exists.
	Make(ctx context.Context, who client.Caller, parent dfs.InodeID, name []byte, node client.NewNode) (Attr, error)
	// Create creates and opens a regular file, or opens the existing one unless exclusive is set.
	// An empty name creates an unnamed file.
	Create(ctx context.Context, who client.Caller, parent dfs.InodeID, name []byte, node client.NewNode, exclusive, truncate bool) (File, Attr, error)
	// Open opens a regular file. appends means that the handle writes only at the end.
	Open(ctx context.Context, who client.Caller, inode dfs.InodeID, read, write, appends bool) (File, Attr, error)
	// Remove removes one name: of a directory if dir is set, and otherwise of a non-directory.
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
	// Flush returns when all completed operations, on all files, are durable.
	Flush(ctx context.Context) error
	// PrepareHandover makes everything durable that the mount has acknowledged, including the
	// modification times that only it knows. A successor then loses nothing if no change follows.
	PrepareHandover(ctx context.Context) error
	// NoXattr reports whether an inode is known to lack an extended attribute whose name any user
	// may query. It never blocks.
	NoXattr(inode dfs.InodeID, name string) bool
	GetXattr(ctx context.Context, who client.Caller, inode dfs.InodeID, name string) ([]byte, error)
	ListXattr(ctx context.Context, who client.Caller, inode dfs.InodeID) ([]string, error)
	// SetXattr honours XATTR_CREATE and XATTR_REPLACE through create and replace.
	SetXattr(ctx context.Context, who client.Caller, inode dfs.InodeID, name string, value []byte, create, replace bool) error
	RemoveXattr(ctx context.Context, who client.Caller, inode dfs.InodeID, name string) error
	// Refers reports that the kernel has gained its first reference to an inode, and may ask about
	// it at any time, or that it has dropped its last. The mount reports its own references in the
	// same way.
	Refers(inode dfs.InodeID, refers bool)
}

// Cluster is the part of a Backend that describes what is mounted.
type Cluster interface {
	// ClusterID returns 0 if the backend shows no cluster. It never blocks.
	ClusterID() client.ClusterID
	// Masters returns the configured addresses of the masters. It never blocks.
	Masters() []string
	// TrashInterval returns how long the trash keeps files, or 0 if it is turned off.
	TrashInterval(ctx context.Context) (time.Duration, error)
	StatFS(ctx context.Context) (Totals, error)
	// StatFSAt is StatFS that also returns the tightest limits on an inode.
	StatFSAt(ctx context.Context, who client.Caller, inode dfs.InodeID) (Totals, client.Quota, error)
	// ReachesAll reports whether the backend may access any inode by its number alone.
	ReachesAll() bool
	// LiveNumbers returns the function that gives the live number of each inode below a directory.
	// It returns nil unless they are all in one snapshot.
	LiveNumbers(dir dfs.InodeID) func(dfs.InodeID) dfs.InodeID
}

// Monitor is the part of a Backend that reports on its connection and its load. No method blocks.
type Monitor interface {
	// Away reports whether the masters have left calls unanswered for some seconds.
	Away() bool
	// AwaitsChunkserver reports whether a read or a write waits for a chunkserver that has failed
	// or is silent.
	AwaitsChunkserver() bool
	// Pending returns the write-back that the cluster has not received yet.
	Pending() client.Pending
	Contact() client.Contact
	// ReportUsers sets the function from which the masters learn the mount's busiest users.
	ReportUsers(busiest func() []client.UserLoad)
}

// LossTracker is the part of a Backend that finds lost writes (powerfailure.go) and lost renames
// (lostrenames.go). client.Inodes defines the methods.
type LossTracker interface {
	WatchPrograms(runs func(id uint64) bool)
	AssumeLocks()
	// MayHaveLostWrites reports whether File.Confirm could wait or fail. It never blocks.
	MayHaveLostWrites(inode dfs.InodeID) bool
	// TakeLostWrites completes Backend.Flush, which does not report the losses of programs.
	TakeLostWrites(ctx context.Context, uid uint32, report func(dfs.InodeID, client.Program))
	LastLoss() uint64
	RenameLost(ctx context.Context, parent dfs.InodeID, name string, since time.Time) (bool, error)
}

// Reserver is the part of a Backend that holds reservations (reservations.go). client.Inodes
// defines the methods.
type Reserver interface {
	Reserve(ctx context.Context, r client.Reservation) error
	Unreserve(ctx context.Context, key uint64) error
	Reserved() []uint64
}

// File is an open file of the backend.
type File interface {
	FileLossTracker

	// ReadAt reads up to len(p) bytes at off. It reads fewer only at the end of the file, without
	// an error.
	ReadAt(ctx context.Context, p []byte, off int64) (int, error)
	// ReadViews is ReadAt for large reads. If views is not nil, it holds the n bytes in the file's
	// own buffers, and the content of p is undefined. The caller calls release when it no longer
	// needs them, also after an error. A wrapper that changes ReadAt must change ReadViews too.
	ReadViews(ctx context.Context, p []byte, off int64) (n int, views [][]byte, release func(), err error)
	// WriteAt writes all of p at off. When it returns, the bytes are in the memory of every
	// replica. With writeBack it may return earlier if no other client has the file open.
	// Operations that depend on the bytes then wait for them, and if the write fails, Flush and
	// Sync return the error on every handle that was open for writing.
	WriteAt(ctx context.Context, p []byte, off int64, writeBack bool) error
	// WriteNow is a non-blocking WriteAt with writeBack. If the write might block or has an error
	// to report, taken is false and the caller must still perform it. If outcome is not nil, the
	// write is in flight and the caller must wait for outcome.
	WriteNow(p []byte, off int64) (taken bool, outcome func(context.Context) error)
	// Append writes p at the current end of the file, and returns the offset.
	Append(ctx context.Context, p []byte) (off int64, err error)
	// Zero makes n bytes at off read as zero without changing the length (punch hole).
	Zero(ctx context.Context, off, n int64) error
	// EachData calls each for the parts of [off, end) that may hold data, in order.
	EachData(ctx context.Context, off, end int64, each func(from, to int64) error) error
	// Changes returns a counter that stays the same while this backend writes nothing.
	Changes() uint64
	// Flush implements close(2): it records the modification time and returns the error of any
	// earlier write.
	Flush(ctx context.Context) error
	// Sync makes everything written through any handle durable.
	Sync(ctx context.Context) error
	// Close records the length and releases the handle.
	Close(ctx context.Context) error
	// Save records the handle under a key in the state file, if there is one, for a successor.
	Save(key uint64, opener client.Caller)

	// SetLock takes a lock, replacing its owner's locks within the range. With wait, it waits for
	// conflicting locks until ctx ends. Later reads see what the previous holders wrote before they
	// unlocked.
	SetLock(ctx context.Context, l client.LockSpec, wait bool) error
	// Unlock releases the owner's locks within the range.
	Unlock(ctx context.Context, l client.LockSpec) error
	// ReleaseLocks releases all of an owner's locks of one kind on the file. It also works after
	// Close.
	ReleaseLocks(ctx context.Context, kind client.LockKind, owner uint64) error
	// TestLock returns another owner's lock that conflicts with l, or nil. PID is 0 if the owner is
	// on another client.
	TestLock(ctx context.Context, l client.LockSpec) (*client.LockSpec, error)
	// UnderLocks runs a change of the file that uses other calls than the File's, for as long as
	// the file's locks allow it.
	UnderLocks(ctx context.Context, change func(context.Context) error) error
}

// FileLossTracker is the part of a File that works with LossTracker. client.LowLevelFile defines
// the methods.
type FileLossTracker interface {
	// SetProgram names the program that makes the next writes.
	SetProgram(p client.Program)
	// Confirm returns an error if the handle must fail because writes are lost.
	Confirm(ctx context.Context) error
	// Lost reports a failed write whose program cannot get the error.
	Lost(err error)
}

// Attr is what stat(2) reports: Inode, Mode (st_mode, with type bits), UID, GID, Nlink, Rdev,
// Length, Allocated, and the times AtimeNS, MtimeNS, CtimeNS and BtimeNS in nanoseconds since the
// epoch. It also has a link's Target, ACL, DefaultACL, Flags, the number of Xattrs, and a Version
// that changes with every attribute change that the backend knows of.
type Attr wire.Attr

// raw returns the same attributes as the type that the internal packages take.
func (a *Attr) raw() *wire.Attr { return (*wire.Attr)(a) }

// same reports whether the attributes are equal in everything that the kernel caches.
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

// Totals holds the cluster's capacity and free space, in bytes of files at the default replication,
// and its inode count. Other data on the disks does not count.
type Totals struct {
	Capacity, Free, Inodes int64
}
