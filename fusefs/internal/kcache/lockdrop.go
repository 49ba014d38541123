package kcache

import "dfs/internal/dfs"

// DropForLock calls drop, which drops the pages of an open file, unless an earlier call has done so
// at the same length and the kernel has cached nothing since. A needless drop does harm:
//
//  1. Another mount extends the file and unlocks it. Two programs here get shared locks.
//  2. The first one reads, so the kernel asks for the length.
//  3. The drop for the second makes the kernel discard the reply. The read ends at the old length.
//
// A new length always needs a drop, so that the kernel discards late replies with the old one.
func (p *Pages) DropForLock(inode dfs.InodeID, length int64, drop func()) {
	p.mu.Lock()
	f := p.files[inode]
	p.mu.Unlock()
	if f == nil {
		drop()
		return
	}
	f.dropping.Lock()
	defer f.dropping.Unlock()
	p.mu.Lock()
	needed := !f.emptied || f.emptiedLength != length
	f.emptied, f.emptiedLength = true, length // first, because the drop may miss a page that comes meanwhile
	p.mu.Unlock()
	if needed {
		drop()
	}
}

// Caching records that the mount is about to serve a READ or WRITE of cached pages.
func (p *Pages) Caching(inode dfs.InodeID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if f := p.files[inode]; f != nil {
		f.emptied = false
	}
}
