package audit

import "dfs/internal/dfs"

// dentry is a name in a directory.
type dentry struct {
	dir  dfs.InodeID
	name string
}

// names caches the last known name of each inode. The mapping is one-to-one.
type names struct {
	half       int        // capacity of a generation
	young, old generation // a hit moves an entry to young; when young is full, old is dropped
}

type generation struct {
	dentries map[dfs.InodeID]dentry
	inodes   map[dentry]dfs.InodeID
}

func newNames(limit int) names {
	return names{half: limit / 2, young: newGeneration(), old: newGeneration()}
}

func newGeneration() generation {
	return generation{dentries: map[dfs.InodeID]dentry{}, inodes: map[dentry]dfs.InodeID{}}
}

// clear keeps the maps' memory, because regrowing them would cost as much as all other work.
func (g generation) clear() {
	clear(g.dentries)
	clear(g.inodes)
}

func (g generation) drop(id dfs.InodeID) {
	if p, ok := g.dentries[id]; ok {
		delete(g.dentries, id)
		delete(g.inodes, p)
	}
}

// at returns the name of an inode.
func (n *names) at(id dfs.InodeID) (dentry, bool) {
	if p, ok := n.young.dentries[id]; ok {
		return p, true
	}
	p, ok := n.old.dentries[id]
	if ok {
		n.put(id, p)
	}
	return p, ok
}

// in returns the inode that a name points to, or 0 if unknown.
func (n *names) in(p dentry) dfs.InodeID {
	if id, ok := n.young.inodes[p]; ok {
		return id
	}
	return n.old.inodes[p]
}

// put records that a name points to an inode.
func (n *names) put(id dfs.InodeID, p dentry) {
	if n.young.dentries[id] == p {
		return
	}
	n.drop(id)
	if other := n.in(p); other != 0 {
		n.drop(other)
	}
	if len(n.young.dentries) >= n.half {
		n.old, n.young = n.young, n.old
		n.young.clear()
	}
	n.young.dentries[id], n.young.inodes[p] = p, id
}

// drop forgets an inode.
func (n *names) drop(id dfs.InodeID) {
	n.young.drop(id)
	n.old.drop(id)
}

func (n *names) clear() {
	n.young.clear()
	n.old.clear()
}
