package audit

import (
	"slices"
	"strconv"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/event"
)

// Tree looks up the current names of directories.
type Tree interface {
	// NameOf returns the parent and the name of a directory. It scans at most limit entries of the
	// parent, and returns the number that it scanned. ok is false if it did not find the name.
	NameOf(dir dfs.InodeID, limit int) (parent dfs.InodeID, name string, looked int, ok bool)
}

const (
	// namesKept is the capacity of the cache of names, about 25 MB.
	namesKept = 1 << 17
	// scanPerDir bounds the entries scanned to find one directory, and scanPerSecond those scanned
	// in a second, to limit the load on the master.
	scanPerDir    = 10_000
	scanPerSecond = 50_000
	// pathBytes bounds the length of a resolved path. Components nearer the root are omitted.
	pathBytes = 2 * dfs.PathMax
)

// resolver finds paths.
type resolver struct {
	tree     Tree
	names    names
	notFound map[dfs.InodeID]struct{} // inodes whose search failed; at most namesKept
	second   int64                    // the Unix second to which looked applies
	looked   int

	above []string // scratch: names from an inode up
	text  []byte   // scratch: what find returns
}

func newResolver(t Tree) resolver {
	return resolver{tree: t, names: newNames(namesKept), notFound: map[dfs.InodeID]struct{}{}}
}

// begin resets the scan budget if a new second has begun.
func (r *resolver) begin(now time.Time) {
	if s := now.Unix(); s != r.second {
		r.second, r.looked = s, 0
	}
}

// find returns the text of a path, valid until the next call. It is empty for the zero Path.
func (r *resolver) find(p *event.Path) []byte {
	r.text = r.text[:0]
	if p.Inode != 0 {
		r.appendDir(p.Inode)
	}
	for _, part := range [][]byte{p.Below, p.Name} {
		if len(part) == 0 {
			continue
		}
		if last := len(r.text) - 1; p.Inode != 0 && part[0] != '/' && (last < 0 || r.text[last] != '/') {
			r.text = append(r.text, '/')
		}
		r.text = append(r.text, part...)
	}
	if p.Inode == dfs.RootInode && len(r.text) == 0 {
		r.text = append(r.text, '/')
	}
	return r.text
}

// appendDir appends the path of an inode; nothing for the root.
func (r *resolver) appendDir(id dfs.InodeID) {
	r.above = r.above[:0]
	for size := 0; id != dfs.RootInode; {
		p, ok := r.where(id)
		if size += len(p.name) + 1; !ok || size > pathBytes {
			r.text = strconv.AppendUint(append(r.text, "inode:"...), uint64(id), 10)
			break
		}
		r.above = append(r.above, p.name)
		id = p.dir
	}
	for _, name := range slices.Backward(r.above) {
		r.text = append(append(r.text, '/'), name...)
	}
}

// where returns the name of an inode, from memory or from the tree.
func (r *resolver) where(id dfs.InodeID) (dentry, bool) {
	if p, ok := r.names.at(id); ok {
		return p, true
	}
	if _, ok := r.notFound[id]; ok {
		return dentry{}, false
	}
	limit := min(scanPerDir, scanPerSecond-r.looked)
	if limit <= 0 {
		return dentry{}, false
	}
	parent, name, looked, ok := r.tree.NameOf(id, limit)
	r.looked += looked + 1
	if ok {
		p := dentry{parent, name}
		r.names.put(id, p)
		return p, true
	}
	if limit == scanPerDir {
		r.giveUp(id)
	}
	return dentry{}, false
}

// giveUp stops searches for an inode until an event reveals its name.
func (r *resolver) giveUp(id dfs.InodeID) {
	if len(r.notFound) >= namesKept {
		clear(r.notFound)
	}
	r.notFound[id] = struct{}{}
}

// put records the name of an inode.
func (r *resolver) put(id dfs.InodeID, p dentry) {
	if id == 0 || id == dfs.RootInode {
		return
	}
	delete(r.notFound, id)
	r.names.put(id, p)
}

// forget drops the cached name of an inode.
func (r *resolver) forget(id dfs.InodeID) {
	delete(r.notFound, id)
	r.names.drop(id)
}

func (r *resolver) forgetAll() {
	r.names.clear()
	clear(r.notFound)
}

// learn updates the cache from an event.
func (r *resolver) learn(e *event.Event) {
	switch e.Effect {
	case event.Found:
		if p, ok := dentryOf(&e.Src); ok {
			r.put(e.Inode, p)
		}
	case event.Moved:
		id := e.Inode
		if p, ok := dentryOf(&e.Src); ok && id == 0 {
			id = r.names.in(p)
		}
		r.forget(id)
		if p, ok := dentryOf(&e.Dst); ok {
			r.put(id, p)
		}
	case event.Removed:
		if p, ok := dentryOf(&e.Src); ok {
			r.forget(r.names.in(p))
		}
	case event.Unsure:
		r.forgetAll()
	case event.Nothing:
	}
	if e.List != nil {
		e.List.Each(func(name []byte, id dfs.InodeID) { r.put(id, dentry{e.List.Dir, string(name)}) })
	}
}
