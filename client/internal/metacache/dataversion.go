package metacache

import "dfs/internal/dfs"

// DataVersion returns the data version of a file's chunks. While it stays the same, so do the
// bytes. It returns 0 if the client cannot be sure of that.
//
// Another session can change the file only after the lease is recalled, and none of its earlier
// writes is still in flight when the lease is granted (docs/design/caching.md). The client's
// own writes and truncations start a new data version. While one of them is in flight or in doubt
// there is no data version, because some readers may see it and others not.
func (t *Tree[A]) DataVersion(inode dfs.InodeID) uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.writes[inode] != nil || t.inDoubt.Has(inode) {
		return 0
	}
	if _, ok := t.attrLocked(inode); !ok {
		return 0
	}
	return t.nodes.Peek(inode).dataVersion
}

// bumpDataVersionLocked starts a new data version when the client begins to change a file.
func (t *Tree[A]) bumpDataVersionLocked(inode dfs.InodeID) {
	if n := t.nodes.Peek(inode); n != nil {
		t.serial++
		n.dataVersion = t.serial
	}
}
