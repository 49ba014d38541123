package metacache

import (
	"slices"
	"sort"
	"strings"

	"dfs/internal/dfs"
)

// This file lists directories from a Tree.

// Dirent is what readdir(3) shows of a directory entry.
type Dirent struct {
	Name  string
	Inode dfs.InodeID
	Type  uint32 // the type bits of st_mode
}

// sortedNames are the existing names of a directory in byte order. A node drops them at every
// change of these names.
type sortedNames struct {
	names []sortedName // nil while a caller is sorting them; immutable afterwards
}

type sortedName struct {
	name  string
	inode dfs.InodeID
}

// List returns up to limit entries that follow the name after, with their attributes. ok is false
// unless all of that is cached.
func (t *Tree[A]) List(dir dfs.InodeID, after string, limit int) (page Page[A], ok bool) {
	ok = t.withPage(dir, after, limit, func(parent dfs.InodeID, names []sortedName, end bool) bool {
		entries, attrs := make([]Entry[A], len(names)), make([]A, len(names))
		for i, e := range names {
			var known bool
			if attrs[i], known = t.knownLocked(e.inode); !known {
				return false
			}
			entries[i] = Entry[A]{Name: e.name, Inode: e.inode, Attr: &attrs[i]}
		}
		page = Page[A]{Parent: parent, Entries: entries, End: end}
		return true
	})
	return page, ok
}

// Names is List with only the types of the entries. It too misses if an entry's attributes are not
// cached: the leader's page then brings them all, where ls -l would ask for each in turn.
func (t *Tree[A]) Names(dir dfs.InodeID, after string, limit int) (parent dfs.InodeID, entries []Dirent, end, ok bool) {
	ok = t.withPage(dir, after, limit, func(above dfs.InodeID, names []sortedName, last bool) bool {
		found := make([]Dirent, len(names))
		for i, e := range names {
			n := t.nodes.Peek(e.inode)
			if n == nil || !n.known {
				return false
			}
			found[i] = Dirent{Name: e.name, Inode: e.inode, Type: t.kind.Type(&n.attr)}
		}
		parent, entries, end = above, found, last
		return true
	})
	return parent, entries, end, ok
}

// withPage calls use with up to limit names that follow after, with the Tree locked, and returns
// its result. It returns false if the names are not cached, or have changed while they were sorted.
func (t *Tree[A]) withPage(dir dfs.InodeID, after string, limit int, use func(parent dfs.InodeID, names []sortedName, end bool) bool) bool {
	if sorted, names := t.unsorted(dir); sorted != nil {
		t.sort(sorted, names)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	n := t.listableLocked(dir)
	if n == nil || n.sorted == nil || n.sorted.names == nil {
		return false
	}
	names := n.sorted.names
	names = names[sort.Search(len(names), func(i int) bool { return names[i].name > after }):]
	if !use(n.parent, names[:min(len(names), limit)], len(names) <= limit) {
		return false
	}
	t.nodes.Use(n.inode)
	return t.trustedLocked() // again, because the process may have been paused meanwhile
}

// unsorted returns a copy of a directory's names and the place for them once they are sorted. It
// returns nil if they are sorted already, or cannot be listed.
func (t *Tree[A]) unsorted(dir dfs.InodeID) (*sortedNames, []sortedName) {
	t.mu.Lock()
	defer t.mu.Unlock()
	n := t.listableLocked(dir)
	if n == nil || n.sorted != nil && n.sorted.names != nil {
		return nil, nil
	}
	if n.sorted == nil {
		n.sorted = &sortedNames{}
	}
	names := make([]sortedName, 0, len(n.names))
	for name, inode := range n.names {
		if inode != 0 {
			names = append(names, sortedName{name, inode})
		}
	}
	return n.sorted, names
}

// sort sorts the result of unsorted without the lock, and stores it. If a name has changed
// meanwhile, the node no longer refers to that place.
func (t *Tree[A]) sort(place *sortedNames, names []sortedName) {
	slices.SortFunc(names, func(a, b sortedName) int { return strings.Compare(a.name, b.name) })
	t.mu.Lock()
	defer t.mu.Unlock()
	place.names = names
}

// listableLocked returns the node of a directory if all its names are cached and current, or nil.
func (t *Tree[A]) listableLocked(dir dfs.InodeID) *node[A] {
	t.usedAt = t.boot.Now()
	n := t.nodes.Peek(dir)
	if n == nil || !n.complete || n.parent == 0 || !t.trustedLocked() || t.expired(dir) {
		return nil
	}
	for name := range t.names {
		if name.Dir == dir { // it is being changed
			return nil
		}
	}
	return n
}
