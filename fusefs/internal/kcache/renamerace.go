package kcache

import (
	"sync/atomic"

	"bazil.org/fuse"

	"dfs/fusefs/internal/wire"
	"dfs/internal/dfs"
)

// MovedNames detects that a file has moved between two lookups by one thread: the second finds it
// under another name, although its link count is 1.
//
// rename(2) looks up both of its names in turn. If they are the same file, it assumes hard links
// and succeeds without calling the file system. So if another mount moves the file to the same
// target in between, both programs believe that they have moved it. Replying ESTALE makes the
// kernel restart the call once, and it then finds that the source is gone. The kernel does not
// restart calls that create a name, so a thread that is known not to be renaming is exempt.
type MovedNames [256]atomic.Pointer[foundName] // by thread; a collision between two threads may hide a move

// foundName is the result of a thread's last lookup.
type foundName struct {
	thread uint32
	parent fuse.NodeID
	name   string
	inode  dfs.InodeID
}

func (m *MovedNames) slot(r *fuse.LookupRequest) *atomic.Pointer[foundName] {
	return &m[r.Pid%uint32(len(m))]
}

// Absent records that a LOOKUP has found nothing.
func (m *MovedNames) Absent(r *fuse.LookupRequest) { m.slot(r).Store(nil) }

// Elsewhere reports whether the thread's previous LOOKUP found the same file under another name.
func (m *MovedNames) Elsewhere(r *fuse.LookupRequest, a *wire.Attr) bool {
	last := m.slot(r).Load()
	return a.Nlink == 1 && last != nil && last.thread == r.Pid && last.inode == a.Inode && (last.parent != r.Node || last.name != r.Name)
}

// Found records the result of a LOOKUP.
func (m *MovedNames) Found(r *fuse.LookupRequest, a *wire.Attr) {
	if a.Nlink != 1 { // the kernel detects moved directories itself
		m.Absent(r)
		return
	}
	m.slot(r).Store(&foundName{r.Pid, r.Node, r.Name, a.Inode})
}
