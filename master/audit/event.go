package audit

import (
	"strconv"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/logfile"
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

// dentry returns the directory and name of a path that has exactly one component.
func (p *Path) dentry() (dentry, bool) {
	name := p.Name
	if len(p.Below) > 0 {
		if len(name) > 0 {
			return dentry{}, false
		}
		name = p.Below
	}
	if p.Inode == 0 || dfs.CheckName(name) != nil {
		return dentry{}, false
	}
	return dentry{p.Inode, string(name)}, true
}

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

// size estimates the bytes that an event occupies, without its List.
func (e *Event) size() int {
	return eventBytes + len(e.Src.Below) + len(e.Src.Name) + len(e.Dst.Below) + len(e.Dst.Name)
}

// appendLine appends the event's line, and applies its effect to paths.
func (e *Event) appendLine(b []byte, paths *resolver) []byte {
	b = logfile.AppendTime(b, e.At)
	b = append(b, "\tallowed="...)
	b = strconv.AppendBool(b, !e.Refused)
	b = logfile.AppendField(b, "ugi", []byte(e.User))
	b = logfile.AppendField(b, "ip", []byte(e.Addr))
	b = logfile.AppendField(b, "cmd", []byte(e.Op))
	b = logfile.AppendField(b, "src", paths.find(&e.Src))
	b = logfile.AppendField(b, "dst", paths.find(&e.Dst))
	b = logfile.AppendField(b, "perm", []byte(e.Perm))
	b = logfile.AppendField(b, "member", []byte(e.Member))
	b = logfile.AppendField(b, "error", []byte(e.Error))
	if e.Key != "" {
		b = logfile.AppendField(b, "key", []byte(e.Key))
	}
	paths.learn(e)
	return append(b, '\n')
}
