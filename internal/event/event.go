// Package event defines the events of the audit log. Package method fills them in from requests,
// and package audit of the master writes them. It has no state. It is implementation and may
// change.
package event

import (
	"fmt"
	"strconv"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/namespace"
)

// Event describes an answered call. Its strings and slices may come from users and contain any
// bytes.
type Event struct {
	At time.Time
	// Refused is set if the call failed for lack of permission.
	Refused bool
	// Error is the dfserr reason of a failed call, or "".
	Error string
	// User is the effective user, Addr the source IP address, and Member the holder of the
	// connection's certificate. Each is "" if unknown.
	User, Addr, Member string
	// Key is the id of the key that a gateway used for the call, or "".
	Key string
	// Op is the operation.
	Op string
	// Src is the operation's path, and Dst the second path of operations that have two.
	Src, Dst Path
	// Perm is the resulting owner, group and mode, or "" if the call changed none.
	Perm string

	// The remaining fields update the cache of names. They apply to successful calls.

	// Effect is how the call changed or revealed names.
	Effect Effect
	// Inode is the inode that Effect concerns, or 0 if unknown.
	Inode dfs.InodeID
	// List has the directory entries that the call returned, or is nil.
	List *List
}

// Path is a path as a call names it: Below and then Name, relative to Inode. If Inode is 0, Below
// is literal text. The zero Path means no path.
type Path struct {
	Inode dfs.InodeID
	Below []byte
	Name  []byte
}

// Text returns a Path that is logged literally.
func Text(s string) Path { return Path{Below: []byte(s)} }

// Effect says how a call changed or revealed names.
type Effect int

// The effects.
const (
	Nothing Effect = iota
	// Found means that Src names Inode.
	Found
	// Moved means that Inode was renamed from Src to Dst.
	Moved
	// Removed means that Src no longer exists.
	Removed
	// Unsure means that any names may have moved.
	Unsure
)

// List is a set of entries of one directory.
type List struct {
	Dir   dfs.InodeID
	Bytes int // memory that Each retains
	// Each calls fn with each entry. The log calls it once, later. fn does not retain name.
	Each func(fn func(name []byte, inode dfs.InodeID))
}

// Perm formats as "1000:100:0644". It omits nil parts, and returns "" if all are nil.
func Perm(uid, gid, mode *uint32) string {
	if uid == nil && gid == nil && mode == nil {
		return ""
	}
	var b []byte
	for _, id := range []*uint32{uid, gid} {
		if id != nil {
			b = strconv.AppendUint(b, uint64(*id), 10)
		}
		b = append(b, ':')
	}
	if mode != nil {
		b = fmt.Appendf(b, "%04o", *mode&namespace.PermMask)
	}
	return string(b)
}
