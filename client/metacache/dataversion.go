package metacache

import "dfs/internal/dfs"

// DataVersion returns a number of the bytes that a file has in its chunks: as long as it is the same,
// so are they. 0: that cannot be known.
//
// Others change a file only after the lease on it has been recalled, and no write of theirs from
// before is still to come when it is granted (docs/adr/0016-sole-writer.md). The client's own
// writes and truncations begin a new edition, and while one is under way, or may still take effect
// though nobody waits for it, there is none: some readers may see it already, and some not yet.
func (t *Tree[A]) DataVersion(inode dfs.InodeID) uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.writes[inode] != nil || t.inDoubt.Has(inode) {
		return 0
	}
	if _, ok := t.attrLocked(inode); !ok {
		return 0
	}
	return t.nodes[inode].dataVersion
}

// bumpDataVersionLocked says that an own change of a file begins. When it is over the bytes count as others.
func (t *Tree[A]) bumpDataVersionLocked(inode dfs.InodeID) {
	if n := t.nodes[inode]; n != nil {
		t.serial++
		n.dataVersion = t.serial
	}
}
