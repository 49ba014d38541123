package kcache

import (
	"sync"
	"time"

	"dfs/fusefs/internal/wire"
	"dfs/internal/dfs"
)

// Pages keeps the kernel's page cache coherent. Before a read the kernel sends a GETATTR, and it
// drops a file's pages if the mtime has changed. pages chooses that mtime. It need not be the one
// that stat(2) shows: stat sends its own GETATTR and gets the real one. The kernel may skip the
// GETATTR for a while only if both would get the same reply (stable).
//
// While only this mount writes a file, its pages are valid, because the kernel has put the written
// bytes there. It gets the same mtime as last time. While other clients have the file open for
// writing, every read must see their writes, so it gets a new mtime each time. Otherwise, a change
// of the attributes in the cluster drops the pages once.
//
// Pages remembers a file after its last close. If the lease is the same at the next open, no other
// client has had the file open for writing, and the kernel keeps its pages. The kernel does not
// always send a GETATTR before a read, so a READ request also counts as a read (filling).
type Pages struct {
	mu    sync.Mutex
	files map[dfs.InodeID]*pageFile // guarded by mu: the open files, and at most idleFiles others
	idle  int                       // guarded by mu: number of files without handles
	last  int64                     // guarded by mu: the newest synthetic mtime
}

// idleFiles bounds the files without handles whose pages may still be valid.
const idleFiles = 1 << 16

// pageFile is the kernel's view of one file.
type pageFile struct {
	handles      int
	mtime        int64  // as last sent to the kernel
	length       int64  // sent with that mtime
	shortRead    bool   // a READ has revealed a shorter length since the last read (fusefs/shortread.go)
	shortAt      int64  // that length
	version      uint64 // of the attributes at the last read
	read         bool   // there was a read, so version is set
	filled       bool   // a READ has arrived, so the first open has finished dropping older pages
	shared       bool   // other clients could write at the last read
	lease        uint64 // as of the last read, or of the open before that
	bypassed     bool   // a write has bypassed the page cache since the first open
	readers      int    // handles that can read or map it
	mapping      int    // handles whose mappings can change it
	atimeReaders int    // handles whose reads update the access time

	zeroing

	dropping      sync.Mutex // held throughout DropForLock; taken before Pages.mu
	emptied       bool       // the kernel has cached nothing since DropForLock last began a drop
	emptiedLength int64      // the file's length then
}

// NewPages returns an empty record.
func NewPages() *Pages { return &Pages{files: map[dfs.InodeID]*pageFile{}} }

// Opened counts a handle. keep means that the pages of earlier opens are still valid; otherwise the
// kernel drops them.
func (p *Pages) Opened(inode dfs.InodeID, lease uint64) (keep bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	f := p.files[inode]
	if f != nil && f.handles == 0 {
		p.idle--
	}
	keep = f != nil && f.keepable() && f.lease == lease
	if f == nil || f.handles == 0 && !keep {
		f = &pageFile{lease: lease}
		p.files[inode] = f
	}
	f.handles++
	return keep
}

// unchangedUnder reports whether every page that was cached since the first open is still valid,
// given the current lease.
func (f *pageFile) unchangedUnder(lease uint64) bool {
	return lease != 0 && f.lease == lease && !f.shared && !f.bypassed
}

// keepable reports whether the next open may keep the pages if the lease is still the same. Before
// the first read it may not: the kernel drops older pages only after the reply to the first open,
// and a second open could overtake that.
func (f *pageFile) keepable() bool { return (f.read || f.filled) && f.unchangedUnder(f.lease) }

// Filling records that the mount is about to serve a READ.
func (p *Pages) Filling(inode dfs.InodeID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if f := p.files[inode]; f != nil {
		f.filled = true
	}
}

// Unchanged reports whether an open file has been under this lease since its pages were last known
// to be valid.
func (p *Pages) Unchanged(inode dfs.InodeID, lease uint64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	f := p.files[inode]
	return f != nil && f.unchangedUnder(lease)
}

// Handle describes an open file for Count.
type Handle struct {
	Inode   dfs.InodeID
	Atime   bool // reads change the access time
	Writes  bool
	Mapping bool // O_RDWR: a mapping can change the file
}

// Count adds n to the counters of readers, atime readers and mappers that a handle belongs to.
func (p *Pages) Count(h Handle, n int) {
	if h.Writes && !h.Mapping { // It is write-only.
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	f := p.files[h.Inode]
	if f != nil {
		f.readers += n
	}
	if f != nil && h.Atime {
		f.atimeReaders += n
	}
	if f != nil && h.Mapping {
		f.mapping += n
	}
}

// Bypassed records a write that bypasses the page cache.
func (p *Pages) Bypassed(inode dfs.InodeID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if f := p.files[inode]; f != nil {
		f.bypassed = true
	}
}

// Unreachable reports whether no program can see a file's currently cached pages: no handle can
// read them, and the next open drops them.
func (p *Pages) Unreachable(inode dfs.InodeID) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	f := p.files[inode]
	return f != nil && f.bypassed && f.readers == 0
}

// Closed records that a handle was released.
func (p *Pages) Closed(inode dfs.InodeID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if f := p.files[inode]; f != nil {
		if f.handles--; f.handles == 0 {
			p.idle++
			p.forgetIdleLocked(inode, f)
		}
	}
}

// forgetIdleLocked forgets a file without handles if its pages cannot be kept, and evicts another
// if there are too many.
func (p *Pages) forgetIdleLocked(inode dfs.InodeID, f *pageFile) {
	if !f.keepable() {
		delete(p.files, inode)
		p.idle--
	}
	if p.idle <= idleFiles {
		return
	}
	for i, old := range p.files { // picks an arbitrary one
		if old.handles == 0 {
			delete(p.files, i)
			p.idle--
			return
		}
	}
}

// Stable reports whether reads need no GETATTR while the file stays under a lease: the file is not
// open, or cannot have changed since the last GETATTR or the open. atime means that a read would
// update the access time, which needs a GETATTR if any handle tracks that time.
func (p *Pages) Stable(inode dfs.InodeID, lease uint64, atime bool) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	f := p.files[inode]
	return f == nil || f.handles == 0 || f.lease == lease && !f.shared && !f.bypassed && (!atime || f.atimeReaders == 0)
}

// RecordAttr records that the kernel gets a file's real attributes, for a thread's request.
func (p *Pages) RecordAttr(a *wire.Attr, thread uint32) {
	p.mu.Lock()
	defer p.mu.Unlock()
	// The version stays: only the GETATTR before a read takes a new one into account.
	if f := p.files[a.Inode]; f != nil {
		f.mtime = a.MtimeNS
		f.sendLengthLocked(a.Length, thread)
	}
}

// UpToDate reports whether the kernel's pages of a file are certainly valid, given freshly fetched
// attributes.
func (p *Pages) UpToDate(a *wire.Attr, shared bool, lease uint64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	f := p.files[a.Inode]
	return f != nil && f.upToDateLocked(a, shared, lease)
}

// upToDateLocked reports whether only this mount has written the file since the last read, and
// through the page cache. Under an unchanged lease, a new version also comes from this mount, and
// the kernel has already truncated or punched the pages itself.
func (f *pageFile) upToDateLocked(a *wire.Attr, shared bool, lease uint64) bool {
	if shared || f.shared || !f.read {
		return false
	}
	return f.lease != 0 && f.lease == lease && !f.bypassed || f.version == a.Version && (f.lease == 0 || f.lease == lease)
}

// BeforeRead sets a's mtime to the value that the kernel must see before a thread reads.
func (p *Pages) BeforeRead(a *wire.Attr, shared bool, lease uint64, thread uint32) {
	p.mu.Lock()
	defer p.mu.Unlock()
	f := p.files[a.Inode]
	if f == nil {
		return
	}
	switch first := !f.read; {
	case f.upToDateLocked(a, shared, lease):
		a.MtimeNS = f.mtime
	case first && !shared && (f.unchangedUnder(lease) || !f.filled && (f.lease == 0 || f.lease == lease)):
		// The first open has dropped older pages. Since then, the kernel has either read nothing
		// without a GETATTR, or has read it under this lease.
	default:
		p.last = max(p.last+1, time.Now().UnixNano())
		a.MtimeNS = p.last
	}
	f.mtime, f.version, f.read, f.shared, f.lease = a.MtimeNS, a.Version, true, shared, lease
	f.shortRead = false
	f.hadWriters, f.hasWriters = f.hasWriters, shared
	f.sendLengthLocked(a.Length, thread)
}

// Mappable reports whether a file has a handle on this mount through which a mapping can change it.
func (p *Pages) Mappable(inode dfs.InodeID) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	f := p.files[inode]
	return f != nil && f.mapping > 0
}

// Distrust makes the next open or read of a file drop its pages, as after another mount's write.
func (p *Pages) Distrust(inode dfs.InodeID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if f := p.files[inode]; f != nil {
		f.read, f.shared = true, true
	}
}

// Length returns the length of an open file as last sent to the kernel.
func (p *Pages) Length(inode dfs.InodeID) int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	if f := p.files[inode]; f != nil {
		return f.length
	}
	return 0
}

// RecordShortRead records that a READ is about to show the kernel an earlier end of file than it
// knows.
func (p *Pages) RecordShortRead(inode dfs.InodeID, end int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if f := p.files[inode]; f != nil && (!f.shortRead || end < f.shortAt) {
		f.shortRead, f.shortAt = true, end
	}
}

// MustDrop reports whether a file's pages must be dropped before the kernel gets these attributes
// for a read. Dropping makes the kernel discard the attributes for certain. So it is skipped if the
// file has grown again, which the kernel can learn only from them.
func (p *Pages) MustDrop(a *wire.Attr) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	f := p.files[a.Inode]
	return f != nil && f.shortRead && a.Length <= f.shortAt
}
