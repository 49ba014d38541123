package audit

import (
	"strconv"

	"dfs/internal/dfs"
	"dfs/internal/event"
	"dfs/internal/logfile"
)

// dentryOf returns the directory and name of a path that has exactly one component.
func dentryOf(p *event.Path) (dentry, bool) {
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

// sizeOf estimates the bytes that an event occupies, without its List.
func sizeOf(e *event.Event) int {
	return eventBytes + len(e.Src.Below) + len(e.Src.Name) + len(e.Dst.Below) + len(e.Dst.Name)
}

// appendLine appends the event's line, and applies its effect to paths.
func appendLine(b []byte, e *event.Event, paths *resolver) []byte {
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
