package kcache

import (
	"time"

	"dfs/internal/dfs"
)

// The kernel updates or drops the pages of a write before it sends the WRITE. That is not enough:
//
//  1. The page is dropped, by a direct write itself or because stat(2) has seen a new mtime.
//  2. Another thread reads it again before the cluster has the write.
//  3. The write returns. The page has the old bytes, or zeros below the new length.
//
// So the mount records who has read which pages, and a write drops those before its reply.

// Thread identifies the sender of a request. It is 0 for a thread in another pid namespace.
type Thread uint32

// NoThread differs from the sender of every request.
const NoThread = ^Thread(0)

// is reports whether two requests certainly come from one thread, so that they cannot have raced.
func (t Thread) is(other Thread) bool { return t == other && t != 0 && t != NoThread }

// fill is a READ into the page cache.
type fill struct {
	Span
	by Thread
}

// maxFills bounds the READs that a file remembers separately.
const maxFills = 16

// writeState is what this mount's writes need to know about an open file.
type writeState struct {
	fills    []fill // that may have raced with the next write
	cut      cut
	overlays []*overlay
}

// Filling records that the mount is about to serve a READ into the page cache.
func (p *Pages) Filling(inode dfs.InodeID, s Span, by Thread) {
	p.ifOpen(inode, func(f *pageFile) {
		f.read, f.cached = true, f.cached.join(s)
		f.cut.filled = f.cut.filled || f.cut.running
		if len(f.fills) < maxFills {
			f.fills = append(f.fills, fill{s, by})
			return
		}
		last := &f.fills[maxFills-1]
		if last.Span = last.join(s); last.by != by {
			last.by = NoThread
		}
	})
}

// Write describes a WRITE that does not come from a mapping.
type Write struct {
	Inode  dfs.InodeID
	Handle uint64
	Thread Thread
	Span         // as the kernel sees it
	At     int64 // where the bytes went, which differs for some appends
	Direct bool  // it bypasses the page cache
	Blind  bool  // the kernel has neither updated nor dropped its pages
}

// Writing records that the mount is about to store a write.
func (p *Pages) Writing(w Write) {
	if !w.Direct {
		p.ifOpen(w.Inode, func(f *pageFile) { f.cached = f.cached.join(w.pages()) })
	}
}

// Stored returns the pages that must be dropped before the reply to a write. The caller then calls
// Wrote.
func (p *Pages) Stored(w Write, lease uint64) (drop Span) {
	p.ifOpen(w.Inode, func(f *pageFile) {
		if w.Blind || w.At != w.From && !w.Direct {
			drop = w.pages().within(f.held())
		}
		for _, r := range f.fills {
			if !r.by.is(w.Thread) {
				drop = drop.join(w.pages().within(r.Span))
			}
		}
		if w.At != w.From {
			f.stale = f.stale.join(Span{w.At, w.At + w.To - w.From}.pages().within(f.cached))
		}
		drop = drop.join(f.exposedBy(w.From, lease))
		kept := f.fills[:0]
		for _, r := range f.fills { // The kernel drops the pages for all parts of a direct write at once.
			if r.Span = r.without(drop); w.Direct && !r.Empty() {
				kept = append(kept, r)
			}
		}
		if f.fills = kept; f.readers == 0 {
			f.stale, drop = f.stale.join(drop), Span{}
		}
	})
	return drop
}

// exposedBy returns the pages whose padding would pass for a hole if the kernel's length rose to
// end, although another client may have written there.
func (f *pageFile) exposedBy(end int64, lease uint64) Span {
	if end <= f.most || f.unchangedUnder(lease) && f.stale.join(f.dropping).Empty() {
		return Span{}
	}
	return paddedPage(f.most).within(f.held())
}

// Growing returns the pages that must be dropped before a reply extends a file with a hole.
func (p *Pages) Growing(inode dfs.InodeID, length int64, lease uint64) (drop Span) {
	p.ifOpen(inode, func(f *pageFile) { drop = f.exposedBy(length, lease) })
	return drop
}

// Wrote records that the mount is about to acknowledge a write or an allocation.
func (p *Pages) Wrote(w Write) {
	p.ifOpen(w.Inode, func(f *pageFile) {
		f.used(0)
		f.used(w.Handle)
		f.most = max(f.most, w.To)
		f.written = bounds{max(f.written.least, w.To-max(0, w.From-w.At)), max(f.written.most, w.To)}
		f.writer, f.wroteTo, f.unapplied, f.wroteAt = w.Thread, max(f.wroteTo, f.lasting(w.To)), w.To, time.Now()
	})
}
