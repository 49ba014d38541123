package listing

import (
	"bytes"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/internal/permission"
	"dfs/master/internal/state/schema"
)

// WalkEntry is a name that a walk has visited.
type WalkEntry struct {
	Inode  dfs.InodeID
	Type   uint32 // namespace.TypeDir and so on
	name   []byte
	parent *WalkEntry // nil for the start
}

// Path returns the entry's path relative to the start of the walk. That of the start is empty.
func (e *WalkEntry) Path() []byte {
	var names [][]byte
	for ; e.parent != nil; e = e.parent {
		names = append(names, e.name)
	}
	slices.Reverse(names)
	return bytes.Join(names, []byte("/"))
}

// Walk lists the inode that a reference names and, if that is a directory, everything below it:
// parents before children, and a directory's children in byte order. It returns at most limit
// entries, beginning at the relative path from, or after the place where that would be. It lists a
// hard-linked file once per name, and lists but does not enter directories that the caller may not
// read and search. It reads the inodes of directories only. Errors are those of namespace.Resolve.
func Walk(v schema.Records, c permission.Caller, ref namespace.Ref, from []byte, limit int) (start dfs.InodeID, entries []WalkEntry, err error) {
	w := walker{v: v, caller: c}
	start, n, err := namespace.Resolve(v, w.caller, ref)
	if err != nil {
		return 0, nil, err
	}
	if w.within, err = namespace.LimitOf(v, w.caller); err != nil {
		return 0, nil, err
	}
	if err := w.seek(WalkEntry{Inode: start, Type: n.Mode & namespace.TypeMask}, from); err != nil {
		return 0, nil, err
	}
	for len(w.stack) > 0 && len(entries) < limit {
		top := &w.stack[len(w.stack)-1]
		switch {
		case len(top.page) > 0:
			e := top.page[0]
			top.page, entries = top.page[1:], append(entries, e)
			_, err = w.enter(e)
		case top.end:
			w.stack = w.stack[:len(w.stack)-1]
		default:
			err = w.readPage(top)
		}
		if err != nil {
			return 0, nil, err
		}
	}
	return start, entries, nil
}

// walker is one call of Walk.
type walker struct {
	v      schema.Records
	caller permission.Caller
	within namespace.Limit
	stack  []walkFrame
}

// walkFrame holds one page of a directory, so that no iterator stays open while the walk is in a
// subdirectory.
type walkFrame struct {
	dir   *WalkEntry
	after []byte
	page  []WalkEntry
	end   bool // no name follows the page
}

// WalkPageSize is how many names of a directory a walk reads at a time.
const WalkPageSize = 1024

// seek builds the stack with which the walk continues at a relative path. The path comes from the
// client, so seek checks permissions on the way down as the walk itself does.
func (w *walker) seek(at WalkEntry, from []byte) error {
	w.stack = []walkFrame{{end: true}}
	for len(from) > 0 {
		if entered, err := w.enter(at); err != nil || !entered {
			return err
		}
		top := &w.stack[len(w.stack)-1]
		top.after, from, _ = bytes.Cut(from, []byte("/"))
		d, ok, err := w.lookup(at.Inode, top.after)
		if err != nil || !ok {
			return err
		}
		at = WalkEntry{Inode: d.Inode, Type: d.Type, name: top.after, parent: top.dir}
	}
	w.stack[len(w.stack)-1].page = []WalkEntry{at}
	return nil
}

// lookup finds a name among those that the caller can see.
func (w *walker) lookup(dir dfs.InodeID, name []byte) (found namespace.Dentry, ok bool, err error) {
	if !w.within.Above(dir) {
		return w.v.Dentry(dir, name)
	}
	err = w.within.Dentries(w.v, dir, nil, func(visible []byte, d namespace.Dentry) bool {
		found, ok = d, bytes.Equal(visible, name)
		return !ok
	})
	return found, ok, err
}

// enter pushes a frame if e is a directory that has entries and that the caller may list.
func (w *walker) enter(e WalkEntry) (entered bool, err error) {
	if e.Type != namespace.TypeDir {
		return false, nil
	}
	n, err := w.v.SharedInode(e.Inode)
	if err != nil {
		return false, err
	}
	if n == nil {
		return false, w.v.Fail(dfserr.Errorf(dfserr.ErrCorrupt, "%q points to inode %d, which does not exist", e.name, e.Inode))
	}
	if n.Entries == 0 || namespace.Check(w.caller, e.Inode, n, permission.Read|permission.Exec) != nil {
		return false, nil
	}
	dir := e // a copy, so that only directories escape to the heap
	w.stack = append(w.stack, walkFrame{dir: &dir})
	return true, nil
}

// readPage reads a directory's next names into its frame.
func (w *walker) readPage(f *walkFrame) error {
	f.end = true
	return w.within.Dentries(w.v, f.dir.Inode, f.after, func(name []byte, d namespace.Dentry) bool {
		if len(f.page) == WalkPageSize {
			f.end = false
			return false
		}
		f.after = bytes.Clone(name)
		f.page = append(f.page, WalkEntry{Inode: d.Inode, Type: d.Type, name: f.after, parent: f.dir})
		return true
	})
}
