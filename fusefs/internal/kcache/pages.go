package kcache

import (
	"sync"

	"dfs/fusefs/internal/wire"
	"dfs/internal/dfs"
)

// Pages records which pages and which length the kernel may have of each open file. refresh.go has
// the rule that keeps them right, and writes.go applies it to this mount's own writes.
//
// Pages remembers a file after its last close. If the lease is the same at the next open, no other
// client has had the file open for writing, and the kernel keeps its pages.
type Pages struct {
	mu     sync.Mutex
	files  map[dfs.InodeID]*pageFile // guarded by mu: the open files, and at most idleFiles others
	idle   int                       // guarded by mu: number of files without handles
	closed closedFiles               // guarded by mu
}

// idleFiles bounds the files without handles whose pages may still be valid.
const idleFiles = 1 << 16

// pageFile is the kernel's view of one file.
type pageFile struct {
	mtime  int64 // as last sent to the kernel
	read   bool  // a read has begun, so the first open has finished dropping older pages
	cached Span  // contains the pages that the kernel has got since they were last found stale
	stale  Span  // contains those that must be dropped before the next read

	// The cached pages were last known to be valid under these conditions.
	version uint64
	lease   uint64
	shared  bool // other clients could write

	*openFile // nil without handles
}

// openFile is the part of a pageFile that only an open file needs.
type openFile struct {
	handles      int
	readers      int // handles that can read or map it
	mapping      int // handles whose mappings can change it
	atimeReaders int // handles whose reads update the access time

	caughtUp   uint64 // the lease before the last catch-up, or at the first open
	catchingUp bool

	kernelLength
	linkCount
	refreshState
	writeState
}

// NewPages returns an empty record.
func NewPages() *Pages { return &Pages{files: map[dfs.InodeID]*pageFile{}} }

// ifOpen calls use under the mutex, if a file is open.
func (p *Pages) ifOpen(inode dfs.InodeID, use func(*pageFile)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if f := p.openLocked(inode); f != nil {
		use(f)
	}
}

func (p *Pages) openLocked(inode dfs.InodeID) *pageFile {
	if f := p.files[inode]; f != nil && f.openFile != nil {
		return f
	}
	return nil
}

// Handle describes an open file.
type Handle struct {
	Inode   dfs.InodeID
	Atime   bool // reads change the access time
	Writes  bool
	Mapping bool // O_RDWR: a mapping can change the file
}

func (f *openFile) count(h Handle, n int) {
	f.handles += n
	if !h.Writes || h.Mapping {
		f.readers += n
	}
	if h.Atime {
		f.atimeReaders += n
	}
	if h.Mapping {
		f.mapping += n
	}
}

// Opened counts a handle. keep means that the pages of earlier opens are still valid; otherwise the
// kernel drops them.
func (p *Pages) Opened(h Handle, a *wire.Attr, lease uint64) (keep bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	f := p.files[h.Inode]
	keep = f != nil && f.keepable() && f.lease == lease
	if f == nil || f.openFile == nil {
		if f != nil {
			p.idle--
		}
		if !keep {
			f = &pageFile{mtime: a.MtimeNS, version: a.Version, lease: lease, shared: lease == 0}
			p.files[h.Inode] = f
		}
		f.openFile = &openFile{caughtUp: lease, linkCount: linkCount{links: a.Nlink}}
		f.newest = a.Version
		f.bounds, f.access = p.closed.get(a)
	}
	f.count(h, 1)
	return keep
}

// Inherited records that an earlier process has opened a file, which may have any pages.
func (p *Pages) Inherited(inode dfs.InodeID) {
	p.ifOpen(inode, func(f *pageFile) { f.stale, f.fills = WholeFile(), []fill{{WholeFile(), NoThread}} })
}

// unchangedUnder reports whether no other client can have changed the file since its cached pages
// were last known to be valid, given the current lease.
func (f *pageFile) unchangedUnder(lease uint64) bool {
	return lease != 0 && f.lease == lease && !f.shared
}

// keepable reports whether the next open may keep the pages if the lease is still the same. Before
// the first read it may not: the kernel drops older pages only after the reply to the first open,
// and a second open could overtake that.
func (f *pageFile) keepable() bool {
	return f.read && f.unchangedUnder(f.lease) && f.stale.Empty() && (f.openFile == nil || f.dropping.Empty())
}

// held contains all pages that the kernel may have of an open file.
func (f *pageFile) held() Span { return f.cached.join(f.stale).join(f.dropping) }

// Closed records that a handle was released.
func (p *Pages) Closed(h Handle) {
	p.ifOpen(h.Inode, func(f *pageFile) {
		if f.count(h, -1); f.handles > 0 {
			return
		}
		f.confirmWrite()
		p.closed.put(h.Inode, f.bounds, f.access)
		delete(p.files, h.Inode)
		if f.keepable() {
			idle := *f // A refresh may still use f.
			idle.openFile = nil
			p.addIdleLocked(h.Inode, &idle)
		}
	})
}

// addIdleLocked remembers a file without handles, and forgets another if there are too many.
func (p *Pages) addIdleLocked(inode dfs.InodeID, f *pageFile) {
	p.files[inode] = f
	if p.idle++; p.idle <= idleFiles {
		return
	}
	for i, old := range p.files { // picks an arbitrary one
		if old.openFile == nil {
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
	stable := true
	p.ifOpen(inode, func(f *pageFile) {
		stable = f.unchangedUnder(lease) && f.stale.join(f.dropping).Empty() && (!atime || f.atimeReaders == 0)
	})
	return stable
}

// BeforeRead gives a the mtime that the kernel has already. The kernel drops a file's pages when it
// sees another, although this mount's own writes have left them valid. stat(2) sends its own
// GETATTR, and gets the real time.
func (p *Pages) BeforeRead(a *wire.Attr) {
	p.ifOpen(a.Inode, func(f *pageFile) {
		if !f.read || f.cached.Empty() {
			f.mtime = a.MtimeNS
		}
		a.MtimeNS, f.read = f.mtime, true
	})
}

// Mappable reports whether a file has a handle on this mount through which a mapping can change it.
func (p *Pages) Mappable(inode dfs.InodeID) (mappable bool) {
	p.ifOpen(inode, func(f *pageFile) { mappable = f.mapping > 0 })
	return mappable
}

// IsOpen reports whether a file has handles.
func (p *Pages) IsOpen(inode dfs.InodeID) (open bool) {
	p.ifOpen(inode, func(*pageFile) { open = true })
	return open
}

// BeginCatchUp reports whether a file needs a refresh that no request has asked for, given the
// current lease. The caller then calls EndCatchUp with the same lease.
func (p *Pages) BeginCatchUp(inode dfs.InodeID, lease uint64) (needed bool) {
	p.ifOpen(inode, func(f *pageFile) {
		needed = !f.catchingUp && (lease == 0 || lease != f.caughtUp || !f.stale.Empty())
		f.catchingUp = f.catchingUp || needed
	})
	return needed
}

// EndCatchUp records the outcome of that refresh.
func (p *Pages) EndCatchUp(inode dfs.InodeID, lease uint64, succeeded bool) {
	p.ifOpen(inode, func(f *pageFile) {
		if f.catchingUp = false; succeeded {
			f.caughtUp = lease
		}
	})
}

// Exposed reports whether programs can read a file that other clients may have changed, given the
// current lease.
func (p *Pages) Exposed(inode dfs.InodeID, lease uint64) (exposed bool) {
	p.ifOpen(inode, func(f *pageFile) { exposed = f.readers > 0 && !f.unchangedUnder(lease) })
	return exposed
}

// Distrust makes the next open, read or stat of a file drop some pages.
func (p *Pages) Distrust(inode dfs.InodeID, s Span) {
	p.ifOpen(inode, func(f *pageFile) { f.stale = f.stale.join(s) })
}
