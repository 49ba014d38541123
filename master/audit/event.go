package audit

import (
	"strconv"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/logfile"
)

// Event is a call that was answered. What its strings and slices say may come from users: any
// bytes.
type Event struct {
	At time.Time
	// Refused: for want of permission.
	Refused bool
	// Error is why it has failed, as package dfserr names reasons; "": it has not.
	Error string
	// User is for whom it was made, Addr the IP address that it came from, and Member whose
	// certificate it came with; "": not known.
	User, Addr, Member string
	// Key is the id of the key by which a gateway has asked; "": none.
	Key string
	// Op is what was asked.
	Op string
	// Src is about what, Dst the other path of calls that name two.
	Src, Dst Path
	// Perm is the owner, group and mode that the call has left; "": it has changed none.
	Perm string

	// The rest tells the log where inodes are. It is for calls that have succeeded.

	// Effect is what has become of the names.
	Effect Effect
	// Inode is the inode that Effect is about, 0 when it is not known.
	Inode dfs.InodeID
	// List are names that the call has told of; nil: none.
	List *List
}

// Path is how a call names a path: Below, and then Name, from an inode on. With Inode 0 it is the
// text Below. The zero Path is none.
type Path struct {
	Inode dfs.InodeID
	Below []byte
	Name  []byte
}

// Text returns a Path that is written as it is.
func Text(s string) Path { return Path{Below: []byte(s)} }

// dentry returns the name in a directory that a path is, if it is just that.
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

// Effect is what has become of the names of a call.
type Effect int

// The effects.
const (
	Nothing Effect = iota
	// Found: Src stands for Inode.
	Found
	// Moved: Dst stands for what Src did, which is Inode.
	Moved
	// Removed: Src stands for nothing any more.
	Removed
	// Unsure: names may have been moved.
	Unsure
)

// List are names in a directory.
type List struct {
	Dir   dfs.InodeID
	Bytes int // what Each holds in memory
	// Each calls fn with the names; it is called once, later. fn does not keep name.
	Each func(fn func(name []byte, inode dfs.InodeID))
}

// size is about how many bytes an event takes, its List aside.
func (e *Event) size() int {
	return eventBytes + len(e.Src.Below) + len(e.Src.Name) + len(e.Dst.Below) + len(e.Dst.Name)
}

// appendLine appends the event's line, and lets paths know of its effect.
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
