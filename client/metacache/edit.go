package metacache

import "dfs/internal/dfs"

// Edit is a Tree while the client changes inodes and names that nobody else uses, so that the
// master need not be asked and what is known after the change is true at once.
type Edit[A any] struct{ t *Tree[A] }

// Edit calls fn with the Tree locked, if it is trusted, and in the generation gen (Trusted). fn
// must use the Tree only through e, and must not block.
func (t *Tree[A]) Edit(gen uint64, fn func(e Edit[A])) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.usedAt = t.boot.Now()
	if t.gen != gen || !t.trustedLocked() {
		return false
	}
	fn(Edit[A]{t})
	t.shrinkLocked()
	return true
}

// Attr returns the attributes of an inode, if they are known. That trust ends during an edit
// changes nothing: a change is made whole.
func (e Edit[A]) Attr(inode dfs.InodeID) (A, bool) { return e.t.knownLocked(inode) }

// Target returns the inode that a name stands for, 0 when it is absent. ok is false when that is
// not known.
func (e Edit[A]) Target(name Name) (inode dfs.InodeID, ok bool) { return e.t.targetLocked(name) }

// Set stores what has become of an inode's attributes, or what those of a new one are.
func (e Edit[A]) Set(inode dfs.InodeID, attr A) {
	if e.t.nodes[inode] == nil && !e.t.kind.Open(attr) {
		e.t.inDoubt.Finalized(inode) // it is new
	}
	n := e.t.nodeLocked(inode)
	if !n.known || e.t.kind.Size(n.attr) != e.t.kind.Size(attr) {
		e.t.resizedLocked(inode)
	}
	n.attr, n.known, n.noXattrs = attr, true, e.t.kind.NoXattrs(attr)
	e.t.touchLocked(inode)
}

// EmptyDir stores a new directory.
func (e Edit[A]) EmptyDir(inode, parent dfs.InodeID, attr A) {
	n := e.t.nodeLocked(inode)
	n.attr, n.known, n.complete, n.parent = attr, true, true, parent
	e.t.touchLocked(inode)
}

// Empty reports whether a directory is known to have no names.
func (e Edit[A]) Empty(dir dfs.InodeID) bool {
	n := e.t.nodes[dir]
	if n == nil || !n.complete {
		return false
	}
	for _, inode := range n.names {
		if inode != 0 {
			return false
		}
	}
	return true
}

// Some returns at most limit inodes in a directory whose attributes are known, and which pick
// chooses. It looks at four times as many names, whichever, for everybody waits meanwhile.
func (e Edit[A]) Some(dir dfs.InodeID, limit int, pick func(inode dfs.InodeID, attr A) bool) (list []dfs.InodeID) {
	if n := e.t.nodes[dir]; n != nil {
		looked := 0
		for _, inode := range n.names {
			if len(list) == limit || looked == 4*limit {
				break
			}
			looked++
			if of := e.t.nodes[inode]; of != nil && of.known && pick(inode, of.attr) {
				list = append(list, inode)
			}
		}
	}
	return list
}

// Name stores what a name stands for now, 0: it is absent.
func (e Edit[A]) Name(name Name, inode dfs.InodeID) {
	if n := e.t.nodes[name.Dir]; n != nil {
		e.t.setNameLocked(n, name.Name, inode)
	}
	e.t.touchLocked(name.Dir)
}

// Revise changes what is known of an inode's attributes without anything having happened to the
// inode. revise must not call the Tree.
func (t *Tree[A]) Revise(inode dfs.InodeID, revise func(attr *A)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if n := t.nodes[inode]; n != nil && n.known {
		revise(&n.attr)
	}
}

// Changing returns a channel that is closed when the next own change of the client ends, nil when
// none of the inode's attributes is under way.
func (t *Tree[A]) Changing(inode dfs.InodeID) <-chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.attrs[inode] == nil {
		return nil
	}
	if t.ended == nil {
		t.ended = make(chan struct{})
	}
	return t.ended
}

// endedLocked wakes who waits for the end of own changes.
func (t *Tree[A]) endedLocked() {
	if t.ended != nil {
		close(t.ended)
		t.ended = nil
	}
}
