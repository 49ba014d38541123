// Package wire has the parts of the FUSE protocol that bazil.org/fuse lacks: it decodes newer
// requests, encodes replies, and names the errnos of /dev/fuse and of mount points. It knows
// neither the mount nor the cluster, and has no locks or goroutines. It is part of the
// implementation of fusefs.
package wire

import (
	"golang.org/x/sys/unix"

	"dfs/internal/dfs"
	"dfs/internal/namespace"
	"dfs/internal/permission"
)

// Attr is what stat(2) reports. Times are nanoseconds since the epoch; Mode is st_mode with type
// bits.
type Attr struct {
	Inode                     dfs.InodeID
	Mode, UID, GID            uint32
	Nlink, Rdev               uint32
	Length                    int64
	AtimeNS, MtimeNS, CtimeNS int64
	BtimeNS                   int64  // birth time; 0 if unknown
	Allocated                 int64  // bytes that the content takes
	Target                    []byte // of a symbolic link
	ACL, DefaultACL           permission.ACL
	Flags                     namespace.Flags
	Xattrs                    int    // number of extended attributes, not counting ACLs
	Version                   uint64 // changes with every attribute change that the backend knows of
	BeingWritten              bool   // as in client.Attr
	Provisional               bool   // the length and the times may be outdated; only a lookup may set it

	ShownInode dfs.InodeID // st_ino, if it is not Inode; a backend leaves it 0
}

// smallBlockSize is st_blksize where large blocks gain nothing.
const smallBlockSize = 128 * dfs.KiB

// blockSize returns st_blksize, from which programs size their buffers. It is MaxData for a large
// file, and for an empty one, because a program that creates a file asks before it writes. Small
// files and directories do not make their readers allocate that much.
func (a *Attr) blockSize() uint32 {
	if a.Mode&unix.S_IFMT == unix.S_IFREG && (a.Length == 0 || a.Length >= MaxData) {
		return MaxData
	}
	return smallBlockSize
}

// DeviceOf returns st_dev of a path relative to a descriptor, or of the descriptor itself if the
// path is empty. It sends no request to the mount, because a process that is killed while it waits
// for itself never exits.
func DeviceOf(at int, path string) (uint64, error) {
	var st unix.Statx_t
	err := unix.Statx(at, path, unix.AT_STATX_DONT_SYNC|unix.AT_EMPTY_PATH, 0, &st)
	return unix.Mkdev(st.Dev_major, st.Dev_minor), err
}
