package metacache

import (
	"bytes"
	"math/bits"

	"dfs/internal/boottime"
	"dfs/internal/dfs"
	"dfs/internal/namespace"
	"dfs/internal/permission"
	dfsv1 "dfs/proto/dfs/v1"
)

// Attr is the part of the master's inode record that replies contain: everything but inline bytes,
// delegations and entry counts. Holes is also set for inline files.
type Attr struct {
	namespace.Inode
	ID            dfs.InodeID
	Permit        uint64
	LengthIsBound bool // Length is a lower bound, because the chunkservers did not answer
}

// AttrOf converts attributes from their wire form.
func AttrOf(a *dfsv1.Attr) Attr {
	return Attr{ID: dfs.InodeID(a.GetInode()), Permit: a.GetPermit(), LengthIsBound: a.GetLengthIsBound(), Inode: namespace.Inode{
		Mode: a.GetMode(), UID: a.GetUid(), GID: a.GetGid(), Nlink: a.GetNlink(), Rdev: a.GetRdev(), Length: a.GetLength(),
		Atime: a.GetAtimeNs(), Mtime: a.GetMtimeNs(), Ctime: a.GetCtimeNs(), Btime: a.GetBtimeNs(), Target: bytes.Clone(a.GetSymlinkTarget()),
		ChunkSizeLog2: uint32(bits.TrailingZeros64(uint64(a.GetChunkSize()))), Replication: a.GetReplication(), TailOpen: a.GetTailOpen(),
		Chunks: a.GetChunks(), Holes: a.GetHoles(), Xattrs: a.GetXattrs(), Version: dfs.Index(a.GetVersion()),
		ACL: permission.ACL(a.GetAcl()), DefaultACL: permission.ACL(a.GetDefaultAcl()), Flags: namespace.Flags(a.GetFlags()),
		WritesWatched: a.GetWritesWatched(),
	}}
}

// InInode reports whether the inode is an inline file.
func (a *Attr) InInode() bool { return a.IsRegular() && a.Chunks == 0 }

// Inodes is a client's Tree. It is never trusted if the client does not cache.
type Inodes = Tree[Attr]

// cachedInodes bounds the inodes and names in an Inodes. Each takes about 400 bytes.
const cachedInodes = 1 << 17

// NewInodes returns an empty Inodes.
func NewInodes(boot *boottime.Clock) *Inodes {
	return NewTree(boot, cachedInodes, dfs.CacheTrust, Kind[Attr]{
		Type:     func(a *Attr) uint32 { return a.Mode & namespace.TypeMask },
		NoXattrs: func(a Attr) bool { return a.Xattrs == 0 && a.ACL == "" && a.DefaultACL == "" },
		Open:     func(a Attr) bool { return a.TailOpen },
		Size:     func(a Attr) int64 { return a.Length },
		Resize: func(a Attr, n int64) Attr {
			a.Length = n
			return a
		},
		Later: func(a, b Attr) bool { return a.Version > b.Version },
	})
}
