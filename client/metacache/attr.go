package metacache

import (
	"bytes"
	"math/bits"

	"dfs/internal/boottime"
	"dfs/internal/dfs"
	"dfs/internal/namespace"
	dfsv1 "dfs/proto/dfs/v1"
)

// Attr is the master's record of an inode, as far as answers tell it: without inline bytes, rights,
// or counts of entries. Holes counts for a file in its inode, too.
type Attr struct {
	namespace.Inode
	ID            dfs.InodeID
	Permit        uint64
	LengthIsBound bool // the chunkservers that know the length did not answer
}

// AttrOf returns what a message says.
func AttrOf(a *dfsv1.Attr) Attr {
	return Attr{ID: dfs.InodeID(a.GetInode()), Permit: a.GetPermit(), LengthIsBound: a.GetLengthIsBound(), Inode: namespace.Inode{
		Mode: a.GetMode(), UID: a.GetUid(), GID: a.GetGid(), Nlink: a.GetNlink(), Rdev: a.GetRdev(), Length: a.GetLength(),
		Atime: a.GetAtimeNs(), Mtime: a.GetMtimeNs(), Ctime: a.GetCtimeNs(), Btime: a.GetBtimeNs(), Target: bytes.Clone(a.GetSymlinkTarget()),
		ChunkSizeLog2: uint32(bits.TrailingZeros64(uint64(a.GetChunkSize()))), Replication: a.GetReplication(), TailOpen: a.GetTailOpen(),
		Chunks: a.GetChunks(), Holes: a.GetHoles(), Xattrs: a.GetXattrs(), Version: dfs.Index(a.GetVersion()),
		ACL: namespace.ACL(a.GetAcl()), DefaultACL: namespace.ACL(a.GetDefaultAcl()), Flags: namespace.Flags(a.GetFlags()),
	}}
}

// InInode reports whether it is a file whose bytes are in its inode.
func (a *Attr) InInode() bool { return a.IsRegular() && a.Chunks == 0 }

// Inodes is the Tree of a client. That of a client which does not cache is never trusted.
type Inodes = Tree[Attr]

// cachedInodes bounds it, in inodes and names: about 400 bytes each.
const cachedInodes = 1 << 17

// NewInodes returns an empty one.
func NewInodes(boot *boottime.Clock) *Inodes {
	return NewTree(boot, cachedInodes, dfs.CacheTrust, Kind[Attr]{
		NoXattrs: func(a Attr) bool { return a.Xattrs == 0 && a.ACL == "" && a.DefaultACL == "" },
		Open: func(a Attr) bool { return a.TailOpen },
		Size: func(a Attr) int64 { return a.Length },
		Resize: func(a Attr, n int64) Attr {
			a.Length = n
			return a
		},
		Later: func(a, b Attr) bool { return a.Version > b.Version },
	})
}
