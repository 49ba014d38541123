package fusefs

import (
	"sync"
	"time"

	"bazil.org/fuse"

	"dfs/internal/dfs"
)

// pages decides which mtime the kernel is told when it asks before a read, for that is how it
// learns whether the pages it caches are still good: a new mtime makes it drop them. It is not the
// mtime that stat(2) shows; stat asks by itself, and is told the truth. Only when both would be
// told the same may the kernel do for a while without asking (settled).
//
// While only this mount writes a file, its pages are good: the kernel put the written bytes there.
// It is told the same as the last time. When others have the file open for writing, every read must
// see what they have written: it is told a new time each time. In between, attributes that the
// cluster has changed mean new pages once.
//
// A file is remembered after its last handle was closed: if the lease on it is the same when it is
// opened again, nobody else has had it open for writing, and its pages are kept. The kernel need
// not ask before a read, so a READ request counts as a read, too (filling).
type pages struct {
	mu    sync.Mutex
	files map[dfs.InodeID]*pageFile // guarded by mu: those with handles, and at most idleFiles others
	idle  int                       // guarded by mu: those without
	last  int64                     // guarded by mu: the newest stamp
}

// idleFiles bounds the files without handles whose pages may still be good.
const idleFiles = 1 << 16

// pageFile is what the kernel believes of one file.
type pageFile struct {
	handles      int
	mtime        int64  // mtime
	length       int64  // as told with it
	shortRead    bool   // a READ has told a shorter one since the last read (short.go)
	shortAt      int64  // that one
	version      uint64 // of the attributes at the last read
	read         bool   // there was one: version is set
	filled       bool   // a READ has arrived, so the first open has finished dropping older pages
	shared       bool   // others could write at the last read
	lease        uint64 // as of the last read; before the first, as of the opening
	bypassed     bool   // bytes were written around the pages since the file was first opened
	readers      int    // handles that can read or map it
	mapping      int    // handles whose mappings can change it
	atimeReaders int    // handles whose reads change the access time
}

func newPages() *pages { return &pages{files: map[dfs.InodeID]*pageFile{}} }

// opened counts a handle. keep says that the pages of earlier opens are good: the kernel drops them
// otherwise.
func (p *pages) opened(inode dfs.InodeID, lease uint64) (keep bool) {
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

// unchangedUnder reports whether every page that was cached since the first open is still good,
// given the present lease.
func (f *pageFile) unchangedUnder(lease uint64) bool {
	return lease != 0 && f.lease == lease && !f.shared && !f.bypassed
}

// keepable reports whether the next open may keep the pages if the lease is still the same. Before
// the first read it may not: the kernel drops older pages only after the reply to the first open,
// and a second open could overtake that.
func (f *pageFile) keepable() bool { return (f.read || f.filled) && f.unchangedUnder(f.lease) }

// filling notes that a READ is about to be served.
func (p *pages) filling(inode dfs.InodeID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if f := p.files[inode]; f != nil {
		f.filled = true
	}
}

// unchanged reports whether an open file has been under this lease since its pages were last known
// to be good.
func (p *pages) unchanged(inode dfs.InodeID, lease uint64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	f := p.files[inode]
	return f != nil && f.unchangedUnder(lease)
}

// count counts a handle n times more among those that reads and seeks have to mind.
func (p *pages) count(h *fileHandle, n int) {
	if h.writes && !h.mapping { // It is write-only.
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	f := p.files[h.inode]
	if f != nil {
		f.readers += n
	}
	if f != nil && h.atime {
		f.atimeReaders += n
	}
	if f != nil && h.mapping {
		f.mapping += n
	}
}

// bypassed says that bytes are written through a handle that goes around the page cache.
func (p *pages) bypassed(inode dfs.InodeID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if f := p.files[inode]; f != nil {
		f.bypassed = true
	}
}

// unreachable reports whether no program can see the pages that the kernel has of a file now: no
// handle can read them, and the next open drops them.
func (p *pages) unreachable(inode dfs.InodeID) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	f := p.files[inode]
	return f != nil && f.bypassed && f.readers == 0
}

func (p *pages) closed(inode dfs.InodeID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if f := p.files[inode]; f != nil {
		if f.handles--; f.handles == 0 {
			p.idle++
			p.forgetIdleLocked(inode, f)
		}
	}
}

// forgetIdleLocked forgets a file without handles if its pages cannot be kept, and others when
// there are too many.
func (p *pages) forgetIdleLocked(inode dfs.InodeID, f *pageFile) {
	if !f.keepable() {
		delete(p.files, inode)
		p.idle--
	}
	if p.idle <= idleFiles {
		return
	}
	for i, old := range p.files { // any: the order of a map
		if old.handles == 0 {
			delete(p.files, i)
			p.idle--
			return
		}
	}
}

// stable reports whether reads need not ask for as long as the file is under a lease: nobody has
// it open, or nothing can have changed since they asked last, or since it was opened. noted says
// that reads are to be noted, for which they have to ask if anybody has it open who may read it.
func (p *pages) stable(inode dfs.InodeID, lease uint64, atime bool) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	f := p.files[inode]
	return f == nil || f.handles == 0 || f.lease == lease && !f.shared && !f.bypassed && (!atime || f.atimeReaders == 0)
}

// recordAttr notes that the kernel is told true attributes.
func (p *pages) recordAttr(a *Attr) {
	p.mu.Lock()
	defer p.mu.Unlock()
	// The version stays: only a read's answer takes a new one into account.
	if f := p.files[a.Inode]; f != nil {
		f.mtime, f.length = a.MtimeNS, a.Length
	}
}

// upToDate reports whether the kernel's pages of a file are certainly up to date, going by what has
// just been learnt of it.
func (p *pages) upToDate(a *Attr, shared bool, lease uint64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	f := p.files[a.Inode]
	return f != nil && f.upToDateLocked(a, shared, lease)
}

// upToDateLocked: only this mount has written the file since the last read, and it puts the bytes
// there. Under one lease a new version is of this mount's own doing, too, of which the kernel
// knows: it has cut the pages itself, or punched them.
func (f *pageFile) upToDateLocked(a *Attr, shared bool, lease uint64) bool {
	if shared || f.shared || !f.read {
		return false
	}
	return f.lease != 0 && f.lease == lease && !f.bypassed || f.version == a.Version && (f.lease == 0 || f.lease == lease)
}

// beforeRead changes a's mtime to what the kernel must be told before it reads.
func (p *pages) beforeRead(a *Attr, shared bool, lease uint64) {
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
		// The first open has dropped older pages. Since then nothing was read without a question,
		// or it was read under this lease.
	default:
		p.last = max(p.last+1, time.Now().UnixNano())
		a.MtimeNS = p.last
	}
	f.mtime, f.length, f.version, f.read, f.shared, f.lease = a.MtimeNS, a.Length, a.Version, true, shared, lease
	f.shortRead = false
}

// handleOf returns the handle of a GETATTR that comes before a read; ok is false for stat(2).
func handleOf(r *fuse.GetattrRequest) (id fuse.HandleID, ok bool) {
	return r.Handle, r.Flags&fuse.GetattrFh != 0
}
