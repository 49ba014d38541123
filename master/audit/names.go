package audit

import "dfs/internal/dfs"

// place is a name in a directory.
type place struct {
	dir  dfs.InodeID
	name string
}

// names remembers under which name each inode was met last. An inode has at most one place here,
// and a place at most one inode.
type names struct {
	half       int        // how many a generation holds
	young, old generation // what is asked for moves to young; old goes when that is full
}

type generation struct {
	places map[dfs.InodeID]place
	inodes map[place]dfs.InodeID
}

func newNames(limit int) names {
	return names{half: limit / 2, young: newGeneration(), old: newGeneration()}
}

func newGeneration() generation {
	return generation{places: map[dfs.InodeID]place{}, inodes: map[place]dfs.InodeID{}}
}

// clear keeps the memory: to grow again would cost as much as all else.
func (g generation) clear() {
	clear(g.places)
	clear(g.inodes)
}

func (g generation) drop(id dfs.InodeID) {
	if p, ok := g.places[id]; ok {
		delete(g.places, id)
		delete(g.inodes, p)
	}
}

// at returns the name of an inode.
func (n *names) at(id dfs.InodeID) (place, bool) {
	if p, ok := n.young.places[id]; ok {
		return p, true
	}
	p, ok := n.old.places[id]
	if ok {
		n.put(id, p)
	}
	return p, ok
}

// in returns the inode that a name stands for, 0 when that is not known.
func (n *names) in(p place) dfs.InodeID {
	if id, ok := n.young.inodes[p]; ok {
		return id
	}
	return n.old.inodes[p]
}

// put notes that a name stands for an inode.
func (n *names) put(id dfs.InodeID, p place) {
	if n.young.places[id] == p {
		return
	}
	n.drop(id)
	if other := n.in(p); other != 0 {
		n.drop(other)
	}
	if len(n.young.places) >= n.half {
		n.old, n.young = n.young, n.old
		n.young.clear()
	}
	n.young.places[id], n.young.inodes[p] = p, id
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
