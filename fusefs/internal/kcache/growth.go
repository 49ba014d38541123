package kcache

import (
	"time"

	"dfs/fusefs/internal/wire"
	"dfs/internal/dfs"
)

// This file tracks the length that the kernel has for an open file, in order to find the replies
// that would raise it over a cached page (fusefs/growth.go).

// kernelSize is what the kernel has been told of a file's length and permissions.
type kernelSize struct {
	length    int64     // from a reply, a write or a short READ
	version   uint64    // of the newest attributes
	access    access    // zero if unknown
	changedAt time.Time // when access last changed
}

// access is what the kernel checks permissions against.
type access struct{ mode, uid, gid uint32 }

func accessOf(a *wire.Attr) access { return access{a.Mode, a.UID, a.GID} }

func (k *kernelSize) record(a *wire.Attr) {
	if a.Version < k.version {
		return
	}
	if k.access != accessOf(a) && k.access != (access{}) {
		k.changedAt = time.Now()
	}
	k.length, k.version, k.access = a.Length, a.Version, accessOf(a)
}

// OpenedWith records the attributes of a file that has just been opened, and perhaps truncated. The
// kernel has those from its LOOKUP, unless the file was open already.
func (p *Pages) OpenedWith(a *wire.Attr, truncated bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if f := p.files[a.Inode]; f != nil && (truncated || f.size.access == access{}) {
		f.size.record(a)
	}
}

// Extended records that the kernel's length is at least end.
func (p *Pages) Extended(inode dfs.InodeID, end int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if f := p.files[inode]; f != nil {
		f.size.length = max(f.size.length, end)
	}
}

// anyThread stands for several threads, or for one that the kernel has not named.
const anyThread = ^uint32(0)

// MayAppend records a thread that appends to a file through the page cache. 0 is an unknown one.
func (p *Pages) MayAppend(inode dfs.InodeID, thread uint32) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if f := p.files[inode]; f != nil {
		if thread == 0 || f.othersAppend(thread) {
			thread = anyThread
		}
		f.appender = thread
	}
}

// Outgrown reports whether another client or a direct append has extended a file whose pages are in
// use. lease is called only if the file has grown.
//
// It is false while the permissions are new. The kernel discards the reply for an outgrown file, so
// it would never learn the permissions of one that keeps growing. It is also false if a thread
// other than the asking one may be appending through the page cache. The kernel copies those bytes
// to the old end before the mount hears of them, and a greater length would expose them there.
func (p *Pages) Outgrown(a *wire.Attr, thread uint32, lease func(dfs.InodeID) uint64) bool {
	p.mu.Lock()
	f := p.files[a.Inode]
	if !f.inUse() || a.Length <= f.size.length || f.othersAppend(thread) ||
		f.size.access != accessOf(a) || time.Since(f.size.changedAt) < minLeaseAge {
		p.mu.Unlock()
		return false
	}
	appended := f.bypassed && f.handles > f.readers // through a write-only handle
	stale, was := f.shared || appended, f.lease
	p.mu.Unlock()
	return stale || was == 0 || was != lease(a.Inode)
}

// MayRaise reports whether the kernel may still get the length of an outgrown file. It may have got
// newer attributes since, such as those of a truncation, or another thread may have begun to
// append.
func (p *Pages) MayRaise(a *wire.Attr, thread uint32) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	f := p.files[a.Inode]
	return f == nil || a.Version >= f.size.version && !f.othersAppend(thread)
}

func (f *pageFile) othersAppend(thread uint32) bool { return f.appender != 0 && f.appender != thread }

// InUse reports whether a program may be reading cached pages of a file.
func (p *Pages) InUse(inode dfs.InodeID) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.files[inode].inUse()
}

func (f *pageFile) inUse() bool { return f != nil && f.readers > 0 && (f.filled || f.read) }
