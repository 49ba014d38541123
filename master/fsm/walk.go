package fsm

import (
	"bytes"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	dfsv1 "dfs/proto/dfs/v1"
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
func (v *View) Walk(c *dfsv1.Caller, ref *dfsv1.Ref, from []byte, limit int) (start dfs.InodeID, entries []WalkEntry, err error) {
	w := walker{v: v, caller: CallerOf(c)}
	start, n, err := namespace.Resolve(v, w.caller, RefOf(ref))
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
	v      *View
	caller namespace.Caller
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

const walkPageSize = 1024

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
	n, err := w.v.inode(e.Inode)
	if err != nil {
		return false, err
	}
	if n == nil {
		return false, w.v.fail(dfserr.Errorf(dfserr.ErrCorrupt, "%q points to inode %d, which does not exist", e.name, e.Inode))
	}
	if n.Entries == 0 || namespace.Check(w.caller, e.Inode, n, namespace.Read|namespace.Exec) != nil {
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
		if len(f.page) == walkPageSize {
			f.end = false
			return false
		}
		f.after = bytes.Clone(name)
		f.page = append(f.page, WalkEntry{Inode: d.Inode, Type: d.Type, name: f.after, parent: f.dir})
		return true
	})
}

// PathOf returns the absolute path of a directory by following its parents. Each level costs a scan
// of the parent's entries. It returns ErrNotDir for other inodes, which may have many names or
// none, and ErrNotExist for a removed directory.
func (v *View) PathOf(id dfs.InodeID) ([]byte, error) {
	var names [][]byte
	for at := id; at != dfs.RootInode; {
		n, err := v.GetInode(at)
		if err != nil {
			return nil, err
		}
		if !n.IsDir() {
			return nil, dfserr.Errorf(dfserr.ErrNotDir, "inode %d", at)
		}
		if n.Nlink == 0 {
			return nil, dfserr.Errorf(dfserr.ErrNotExist, "directory %d has been removed", at)
		}
		var name []byte
		err = v.Dentries(n.Parent, nil, func(candidate []byte, d namespace.Dentry) bool {
			if d.Inode == at {
				name = bytes.Clone(candidate)
			}
			return name == nil
		})
		if err != nil {
			return nil, err
		}
		if name == nil {
			return nil, v.fail(dfserr.Errorf(dfserr.ErrCorrupt, "directory %d has no name in its parent %d", at, n.Parent))
		}
		names = append(names, name)
		at = n.Parent
	}
	if len(names) == 0 {
		return []byte("/"), nil
	}
	var path []byte
	for i := len(names) - 1; i >= 0; i-- {
		path = append(append(path, '/'), names[i]...)
	}
	return path, nil
}
