package metacache

import "dfs/internal/dfs"

// Edit is a locked Tree to which the client applies a write-back change. Under a delegation no
// other session uses the inodes, so the result is valid without asking the leader.
type Edit[A any] struct{ t *Tree[A] }

// Edit calls fn with the Tree locked, provided that the Tree is trusted and still in generation gen
// (see Trusted). It reports whether it did. fn must use the Tree only through e, and must not
// block.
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

// Attr returns an inode's attributes, if they are cached. It ignores a lapse of trust during the
// edit, so that a change is never half applied.
func (e Edit[A]) Attr(inode dfs.InodeID) (A, bool) { return e.t.knownLocked(inode) }

// Target returns the inode that a name refers to, or 0 if the name is absent. ok is false if the
// Tree does not know.
func (e Edit[A]) Target(name Name) (inode dfs.InodeID, ok bool) { return e.t.targetLocked(name) }

// Set stores the attributes of a changed or new inode.
func (e Edit[A]) Set(inode dfs.InodeID, attr A) {
	if e.t.nodes.Peek(inode) == nil && !e.t.kind.Open(attr) {
		e.t.inDoubt.Finalized(inode) // a new file has no writes in doubt
	}
	n := e.t.nodeLocked(inode)
	if !n.known || e.t.kind.Size(n.attr) != e.t.kind.Size(attr) {
		e.t.resizedLocked(inode)
	}
	n.attr, n.known, n.noXattrs = attr, true, e.t.kind.NoXattrs(attr)
	e.t.bumpDataVersionLocked(inode) // the change may be a write of inline bytes
	e.t.touchLocked(inode)
}

// EmptyDir stores a new directory.
func (e Edit[A]) EmptyDir(inode, parent dfs.InodeID, attr A) {
	n := e.t.nodeLocked(inode)
	n.attr, n.known, n.complete, n.parent = attr, true, true, parent
	e.t.touchLocked(inode)
}

// Empty reports whether a directory is known to be empty.
func (e Edit[A]) Empty(dir dfs.InodeID) bool {
	n := e.t.nodes.Peek(dir)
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

// Some returns up to limit inodes in a directory whose attributes are cached and that pick accepts.
// It examines at most 4*limit arbitrary names, because it blocks all other users of the Tree.
func (e Edit[A]) Some(dir dfs.InodeID, limit int, pick func(inode dfs.InodeID, attr A) bool) (list []dfs.InodeID) {
	if n := e.t.nodes.Peek(dir); n != nil {
		looked := 0
		for _, inode := range n.names {
			if len(list) == limit || looked == 4*limit {
				break
			}
			looked++
			if of := e.t.nodes.Peek(inode); of != nil && of.known && pick(inode, of.attr) {
				list = append(list, inode)
			}
		}
	}
	return list
}

// Name points a name at an inode, or marks it absent if inode is 0.
func (e Edit[A]) Name(name Name, inode dfs.InodeID) {
	if n := e.t.nodes.Peek(name.Dir); n != nil {
		e.t.setNameLocked(n, name.Name, inode)
	}
	e.t.touchLocked(name.Dir)
}

// Revise updates an inode's cached attributes without counting as a change of the inode: replies in
// flight stay valid. revise must not call the Tree.
func (t *Tree[A]) Revise(inode dfs.InodeID, revise func(attr *A)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if n := t.nodes.Peek(inode); n != nil && n.known {
		revise(&n.attr)
	}
}

// Changing returns nil unless the client is changing the inode's attributes by RPC. Otherwise it
// returns a channel that is closed when the next Change of any inode ends.
func (t *Tree[A]) Changing(inode dfs.InodeID) <-chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.attrs[inode] == nil {
		return nil
	}
	return t.ended.Next()
}
