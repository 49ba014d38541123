package kcache

import (
	"bytes"
	"time"

	"dfs/internal/dfs"
)

// When the kernel learns of another client's truncation, it zeroes the rest of the new last page
// without the inode's lock. A write unlocks a valid page before the mount has copied it, so its
// bytes can be zeroed too. This file recognizes such writes.

// cut is the latest lowering of the kernel's length.
type cut struct {
	length  int64
	running bool // from before the pages are dropped until the mount has read all concurrent requests
	filled  bool // a READ has arrived in that time, so the page may have been valid
	unseen  bool // it is left to a reply, so it may come after any write
	endedAt time.Time
	later   Thread // its next write begins after the end
}

// end ends a running cut, for which a thread has waited.
func (c *cut) end(waiting Thread) {
	if c.running {
		c.running, c.endedAt, c.later = false, time.Now(), waiting
	}
}

// MappedEnd returns the offset from which a mapping's write must be discarded. A refresh drops the
// pages before it lowers the length, and their write-back would undo the truncation.
func (p *Pages) MappedEnd(inode dfs.InodeID) int64 {
	end := int64(unknownLength)
	p.ifOpen(inode, func(f *pageFile) {
		if f.lowering != nil {
			end = max(f.lowering.Length, f.written.least)
		}
	})
	return end
}

// MayBeZeroed reports whether the kernel may have zeroed a part of a cached write. The reader of
// the request must call it. A program that really writes zeros there succeeds when it retries.
func (p *Pages) MayBeZeroed(inode dfs.InodeID, by Thread, off int64, data []byte) (zeroed bool) {
	p.ifOpen(inode, func(f *pageFile) {
		c, write := &f.cut, Span{off, off + int64(len(data))}
		if !c.running && (by.is(c.later) || time.Since(c.endedAt) > applyTimeout) {
			*c = cut{}
		}
		page := paddedPage(c.length)
		c.filled = c.filled || page.within(write) == page
		if risk := write.within(Span{c.length, page.To}); c.filled && !risk.Empty() {
			zeros := int64(bytes.Count(data[risk.From-off:risk.To-off], []byte{0}))
			zeroed = zeros == risk.To-risk.From || zeros > 0 && c.running
		}
		if !c.running && (zeroed || !c.unseen) { // Writes hold the inode's lock, so the next one has begun after the cut.
			*c = cut{}
		}
	})
	return zeroed
}

// Locked records that a program is about to get a lock on a refreshed file. Its writes follow
// every cut.
func (p *Pages) Locked(inode dfs.InodeID) {
	p.ifOpen(inode, func(f *pageFile) {
		if !f.cut.running {
			f.cut = cut{}
		}
	})
}
