package fusefs

import (
	"sync/atomic"

	"bazil.org/fuse"

	"dfs/internal/dfs"
)

// movedNames notices that a file has moved between two questions of one thread, the last of which
// finds it under a second name though it has only one.
//
// rename(2) asks for both of its names, one after the other, and says that it succeeded, without a
// word to the file system, when both are the same file: they might be links. If another mount moves
// the file meanwhile to the same name, both programs believe that they have moved it. The answer
// ESTALE makes the kernel begin the whole call anew, once, and then it finds that the first name is
// gone. Calls that make a name are not begun anew, so a thread that is known not to rename is
// spared.
type movedNames [256]atomic.Pointer[foundName] // by thread; two threads may share a place, and then nothing is noticed

// foundName is a name that a thread was told a file has.
type foundName struct {
	thread uint32
	parent fuse.NodeID
	name   string
	inode  dfs.InodeID
}

func (m *movedNames) slot(r *fuse.LookupRequest) *atomic.Pointer[foundName] {
	return &m[r.Pid%uint32(len(m))]
}

// absent notes that a LOOKUP finds nothing.
func (m *movedNames) absent(r *fuse.LookupRequest) { m.slot(r).Store(nil) }

// elsewhere reports whether the thread of a LOOKUP has just been told that the file which it finds
// has another name.
func (m *movedNames) elsewhere(r *fuse.LookupRequest, a *Attr) bool {
	last := m.slot(r).Load()
	return a.Nlink == 1 && last != nil && last.thread == r.Pid && last.inode == a.Inode && (last.parent != r.Node || last.name != r.Name)
}

// found notes what a LOOKUP finds.
func (m *movedNames) found(r *fuse.LookupRequest, a *Attr) {
	if a.Nlink != 1 { // of directories the kernel notices it itself
		m.absent(r)
		return
	}
	m.slot(r).Store(&foundName{r.Pid, r.Node, r.Name, a.Inode})
}
