package client

import (
	"io/fs"
	"path"
	"strings"
	"time"

	"dfs/client/internal/metacache"
	"dfs/internal/dfs"
	"dfs/internal/namespace"
	dfsv1 "dfs/proto/dfs/v1"
)

// Attr is a snapshot of an inode's attributes.
type Attr struct {
	Inode       InodeID
	Mode        fs.FileMode // type and permission bits
	UID, GID    uint32
	Nlink       uint32
	Rdev        uint32 // of a device
	Size        int64  // bytes; a file's exact length, unless SizeIsBound
	Atime       time.Time
	Mtime       time.Time
	Ctime       time.Time
	Btime       time.Time // creation time
	Target      string    // of a symbolic link
	ChunkSize   int64     // of a file, bytes
	Replication int       // of a file: wanted replicas of each chunk
	Inline      bool      // the file's bytes are in the inode
	Chunks      int64     // index of the last chunk + 1; 0 when inline
	Version     Index     // Raft index of the last change of these attributes
	Xattrs      int       // number of extended attributes
	ACL         ACL       // the access ACL; empty if only the permission bits apply
	DefaultACL  ACL       // of a directory: the ACL that new entries inherit
	Flags       Flags
	// Holes is how many of the Size bytes were never written or have been punched. Writes to chunks
	// are counted when the modification time is recorded, usually at close. Until then a new chunk
	// counts as full.
	Holes int64
	// SizeIsBound says that Size is only a lower bound, because the chunkservers that know the
	// length did not answer. Only directory listings and Peek set it.
	SizeIsBound bool
	// BeingWritten says that the file may have writes that Mtime does not reflect yet, because its
	// writer has not closed it. In a listing of a snapshot, it describes the snapshot's time.
	BeingWritten bool
	// MtimeSet says that a program has set Mtime while the file was BeingWritten, and that no write
	// had followed when the leader was asked. Listings may omit it.
	MtimeSet bool
	permit   uint64
}

// FileInfo describes a name and its inode. It implements fs.FileInfo and fs.DirEntry; Sys returns
// the *Attr.
type FileInfo struct {
	name string
	Attr Attr
}

var (
	_ fs.FileInfo = (*FileInfo)(nil)
	_ fs.DirEntry = (*FileInfo)(nil)
)

// Name returns the last element of the requested path, or the entry's name.
func (i *FileInfo) Name() string { return i.name }

// Size returns the length in bytes.
func (i *FileInfo) Size() int64 { return i.Attr.Size }

// Mode returns type and permission bits.
func (i *FileInfo) Mode() fs.FileMode { return i.Attr.Mode }

// ModTime returns when the content last changed.
func (i *FileInfo) ModTime() time.Time { return i.Attr.Mtime }

// IsDir reports whether it is a directory.
func (i *FileInfo) IsDir() bool { return i.Attr.Mode.IsDir() }

// Sys returns the *Attr.
func (i *FileInfo) Sys() any { return &i.Attr }

// Type returns the type bits.
func (i *FileInfo) Type() fs.FileMode { return i.Attr.Mode.Type() }

// Info returns i: directory listings carry attributes.
func (i *FileInfo) Info() (fs.FileInfo, error) { return i, nil }

// String formats i as fs.FormatFileInfo does.
func (i *FileInfo) String() string { return fs.FormatFileInfo(i) }

// infoOf returns a FileInfo named after the last element of p.
func infoOf(p string, a *dfsv1.Attr) *FileInfo {
	name := "/"
	if t := strings.TrimRight(p, "/"); t != "" {
		name = path.Base(t)
	}
	return &FileInfo{name: name, Attr: attrOf(metacache.AttrOf(a))}
}

func attrOf(a metacache.Attr) Attr {
	return Attr{
		Inode: a.ID, Mode: namespace.FileMode(a.Mode), UID: a.UID, GID: a.GID, Nlink: a.Nlink, Rdev: a.Rdev, Size: a.Length,
		Atime: time.Unix(0, a.Atime), Mtime: time.Unix(0, a.Mtime), Ctime: time.Unix(0, a.Ctime), Btime: time.Unix(0, a.Btime),
		Target: string(a.Target), ChunkSize: a.ChunkSize(), Replication: int(a.Replication), Inline: a.InInode(),
		Chunks: a.Chunks, Version: a.Version, Xattrs: int(a.Xattrs), Holes: a.Holes, SizeIsBound: a.LengthIsBound, permit: a.Permit,
		ACL: a.AccessACL(), DefaultACL: a.DefaultACL, Flags: a.Flags, BeingWritten: a.TailOpen, MtimeSet: a.WritesWatched,
	}
}

// attrResult is attrOf for the result of a call.
func attrResult(a metacache.Attr, err error) (Attr, error) {
	if err != nil {
		return Attr{}, err
	}
	return attrOf(a), nil
}

// Allocated returns the bytes that a file's content occupies, not counting replication. It is 0
// only for a file that holds no data.
func (a *Attr) Allocated() int64 {
	n := a.Size - a.Holes
	if a.Chunks > 0 && n < dfs.BlockSize {
		n = min(a.Size, dfs.BlockSize) // an existing chunk may hold writes that are not counted yet
	}
	return max(0, n)
}

// SameAccess reports whether two inodes have the same type, mode, owner, group and access ACL.
func (a *Attr) SameAccess(other *Attr) bool {
	return a.Mode == other.Mode && a.UID == other.UID && a.GID == other.GID && a.ACL == other.ACL
}
