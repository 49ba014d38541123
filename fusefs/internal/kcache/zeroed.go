package kcache

import (
	"bytes"
	"os"
	"time"

	"dfs/internal/dfs"
)

// A thread that learns a new length zeroes the rest of the last page, even if another thread has
// just put a write there (docs/design/caching.md). This file recognizes such writes.

// The mount does not learn when a thread has finished zeroing, so it remembers this many lengths of
// a file for this long.
const (
	maxSentLengths = 32
	zeroingTimeout = time.Minute
)

// zeroing is what the mount remembers of one file for that.
type zeroing struct {
	sent       []sentLength // the oldest first
	writeEnd   int64        // of the last write through the page cache
	hasWriters bool         // other clients could write at the last read
	hadWriters bool         // or at the one before, because a writer's last length can arrive after its close
}

// sentLength is a length that may have been new to the kernel.
type sentLength struct {
	length int64
	at     time.Time
	thread uint32 // the only thread that got it, or 0
	spent  bool   // it has explained a write already, and the kernel zeroes only once for each length
}

// sendLengthLocked records that a thread is about to get the file's length. Only files that others
// write while this mount reads them count: without a reader, a write keeps a partial page locked.
func (f *pageFile) sendLengthLocked(length int64, thread uint32) {
	changed := length != f.length && length != f.writeEnd
	f.length = length
	if changed && (f.hasWriters || f.hadWriters) && length%int64(os.Getpagesize()) != 0 {
		f.sent = append(f.sent[max(0, len(f.sent)+1-maxSentLengths):], sentLength{length: length, at: time.Now(), thread: thread})
	} else if i := len(f.sent) - 1; i >= 0 && f.sent[i].length == length && f.sent[i].thread != thread {
		f.sent[i].thread = 0
	}
}

// MayBeZeroed records a write through the page cache, and reports whether the kernel may have
// zeroed a part of it. A program that really writes zeros there succeeds when it retries.
func (p *Pages) MayBeZeroed(inode dfs.InodeID, thread uint32, off int64, data []byte) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	f := p.files[inode]
	if f == nil {
		return false
	}
	for i := range f.sent {
		if s := &f.sent[i]; s.explains(thread, off, data) {
			s.spent = true
			return true
		}
	}
	f.writeEnd = off + int64(len(data))
	return false
}

// explains reports whether a write has only zeros where another thread may still have been zeroing.
func (s *sentLength) explains(thread uint32, off int64, data []byte) bool {
	page := int64(os.Getpagesize())
	from, to := max(0, s.length-off), min(int64(len(data)), (s.length/page+1)*page-off)
	if from >= to || s.spent || thread != 0 && thread == s.thread {
		return false
	}
	return len(bytes.TrimLeft(data[from:to], "\x00")) == 0 && time.Since(s.at) < zeroingTimeout
}
