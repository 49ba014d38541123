package kcache

import (
	"math"
	"slices"
	"time"

	"dfs/fusefs/internal/wire"
	"dfs/internal/dfs"
)

// The mount does not learn whether or when the kernel applies a reply. It therefore knows only
// bounds of the kernel's length of a file.

// bounds are inclusive.
type bounds struct{ least, most int64 }

// unknownLength is the upper bound of a length that the mount knows nothing about.
const unknownLength = math.MaxInt64 / 2

// applyTimeout is how long the mount reckons with a thread that has not yet applied its reply.
const applyTimeout = time.Second

// lockTimeout is the same for an open with O_TRUNC, which first waits for the inode's lock.
const lockTimeout = time.Minute

// kernelLength is what the mount knows about the kernel's length of an open file.
type kernelLength struct {
	bounds
	refreshed int64 // by the latest refresh

	// The reply to the latest write or truncation raises the length when its thread runs again.
	writer    Thread
	unapplied int64 // the end of that change, or 0 once this has happened
	wroteTo   int64 // the length is at least this afterwards
	wroteAt   time.Time

	imposed []imposition // that the kernel may not have applied yet
}

// imposition is a reply whose length the kernel applies whatever has happened since, so that it can
// undo a raise.
type imposition struct {
	length int64
	thread Thread
	opens  uint64 // the handle of an open with O_TRUNC, or 0 if the thread holds the inode's lock
	until  time.Time
}

// lasting returns the part of a length that no earlier reply can take away again.
func (k *kernelLength) lasting(length int64) int64 {
	k.imposed = slices.DeleteFunc(k.imposed, func(i imposition) bool { return time.Now().After(i.until) })
	for _, i := range k.imposed {
		length = min(length, i.length)
	}
	return length
}

// mayFall records that a reply may lower the length.
func (f *openFile) mayFall(to int64) {
	f.least, f.wroteTo, f.raisingTo = min(f.least, to), min(f.wroteTo, to), min(f.raisingTo, to)
}

func (k *kernelLength) confirmWrite() {
	k.least, k.wroteTo, k.unapplied = max(k.least, k.wroteTo), 0, 0
}

// heardFrom records a request. Its thread has applied all earlier replies.
func (f *openFile) heardFrom(t Thread) {
	f.imposed = slices.DeleteFunc(f.imposed, func(i imposition) bool { return t.is(i.thread) })
	if t.is(f.writer) {
		f.confirmWrite()
	}
}

// used records a request through a handle, whose open has therefore ended. The handle 0 stands for
// the inode's lock, which its earlier holders have released.
func (k *kernelLength) used(handle uint64) {
	k.imposed = slices.DeleteFunc(k.imposed, func(i imposition) bool { return i.opens == handle })
}

// Flushing records that a thread closes a descriptor.
func (p *Pages) Flushing(inode dfs.InodeID, t Thread, handle uint64) {
	p.ifOpen(inode, func(f *pageFile) {
		f.heardFrom(t)
		f.used(handle)
	})
}

// ReadEnded records that the reply to a cached READ is short, which may lower the kernel's length.
func (p *Pages) ReadEnded(inode dfs.InodeID, end int64) {
	p.ifOpen(inode, func(f *pageFile) {
		f.mayFall(end)
		if end < f.most {
			f.stale = f.stale.join(Span{end, f.most}.pages())
		}
	})
}

// Exceeds reports whether a length may be greater than the kernel's.
func (p *Pages) Exceeds(inode dfs.InodeID, length int64) (exceeds bool) {
	p.ifOpen(inode, func(f *pageFile) { exceeds = length > f.least })
	return exceeds
}

// Offer records the reply to a LOOKUP or to the GETATTR of stat(2). It returns false if the kernel
// must discard that reply, because it could change an open file without a refresh.
func (p *Pages) Offer(a *wire.Attr, t Thread, lookup bool) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	f := p.openLocked(a.Inode)
	if f == nil {
		p.closed.widen(a)
		if idle := p.files[a.Inode]; idle != nil {
			idle.mtime = a.MtimeNS
		}
		return true
	}
	f.heardFrom(t)
	if f.sawLinks(a.Nlink); f.bounds != (bounds{a.Length, a.Length}) || f.mayDropLink() && !lookup || f.access.permissions != accessOf(a).permissions {
		return false
	}
	f.mtime = a.MtimeNS
	return true
}

// KeepLength gives a the length that the kernel has, if programs can read the file. It precedes
// Impose for a request that holds the inode's lock, and must have the file's turn.
func (p *Pages) KeepLength(a *wire.Attr) {
	p.ifOpen(a.Inode, func(f *pageFile) {
		if f.readers > 0 {
			a.Length = max(min(a.Length, f.most), f.least, f.wroteTo, f.refreshed) // A shorter one would discard dirty pages.
		}
	})
}

// Impose records a reply that the kernel always applies: that to SETATTR, LINK, CREATE, or an OPEN
// with O_TRUNC. Its version would hide another client's change, so it needs the current lease.
func (p *Pages) Impose(a *wire.Attr, t Thread, lease uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	f := p.openLocked(a.Inode)
	if f == nil {
		p.closed.put(a.Inode, bounds{a.Length, a.Length}, accessOf(a))
		return
	}
	if !f.unchangedUnder(lease) {
		f.stale, f.cached = f.stale.join(f.cached), Span{}
	}
	f.sawLinks(a.Nlink)
	f.used(0)
	f.mayFall(a.Length)
	f.most, f.refreshed, f.lowering = a.Length, 0, nil
	f.writer, f.wroteTo, f.unapplied, f.wroteAt = t, f.lasting(a.Length), a.Length, time.Now()
	f.imposed = append(f.imposed, imposition{a.Length, t, 0, f.wroteAt.Add(applyTimeout)})
	f.mtime, f.newest, f.access = a.MtimeNS, max(f.newest, a.Version), accessOf(a)
	f.impositions++
}

// Emptying records the handle of an open with O_TRUNC. The kernel sets the length to 0 only when it
// gets the inode's lock, so that other changes can come first.
func (p *Pages) Emptying(inode dfs.InodeID, t Thread, handle uint64) {
	p.ifOpen(inode, func(f *pageFile) {
		f.mayFall(0)
		f.imposed = append(f.imposed, imposition{0, t, handle, time.Now().Add(lockTimeout)})
	})
}

// closedFiles has the kernel's view of recently used files that are not open. A LOOKUP precedes
// nearly every open, so a small table suffices.
type closedFiles [4093]struct {
	inode dfs.InodeID
	bounds
	access
}

func (c *closedFiles) get(a *wire.Attr) (bounds, access) {
	if e := c[a.Inode%dfs.InodeID(len(c))]; e.inode == a.Inode {
		return e.bounds, e.access
	}
	return bounds{0, unknownLength}, accessOf(a)
}

func (c *closedFiles) put(inode dfs.InodeID, b bounds, k access) {
	e := &c[inode%dfs.InodeID(len(c))]
	e.inode, e.bounds, e.access = inode, b, k
}

// widen records a reply that the kernel may apply. A file that is not in the table has had no
// recent reply that could make the kernel discard this one.
func (c *closedFiles) widen(a *wire.Attr) {
	b, _ := c.get(a)
	if b.most == unknownLength {
		b = bounds{a.Length, a.Length}
	}
	c.put(a.Inode, bounds{min(b.least, a.Length), max(b.most, a.Length)}, accessOf(a))
}
