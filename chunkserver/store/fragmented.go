package store

import (
	"slices"

	"dfs/internal/dfs"
)

// This file queues the compactions that a log needs for its own sake, however much space its disk
// has: a long or fragmented log is slow to read, to copy and to recover.

// Small random writes fragment a chunk. A log with more than manyExtents extents that average less
// than smallExtent bytes is compacted for that reason, but only once it is idle (CompactIdle).
// Under continued writes it would be rewritten after every quarter of a chunk. Below tinyExtent the
// store does not wait, because the index would grow too large.
const (
	manyExtents = 8192
	smallExtent = 32 * dfs.KiB
	tinyExtent  = dfs.BlockSize
)

// scattered reports whether the chunk has many extents that average less than size bytes, and more
// of them than a compaction would leave.
func (x *index) scattered(size int64) bool {
	n := x.extents.count
	return n > manyExtents && n > 2*x.baseExt && x.extents.live/int64(n) < size
}

// compactIfWorthwhile queues a compaction if too much of the log is dead, or if its extents are
// tiny; appendMu is held.
func (o *openLog) compactIfWorthwhile() {
	if x, dead := o.x, o.r.dead.Load(); dead > mostDead(x.end-dead) || x.scattered(tinyExtent) {
		o.r.wantCompaction(x.end)
	}
}

// CompactIdle queues a compaction for each very fragmented replica that has not been written since
// the previous call. It also starts to compact the disks whose idle logs may have too many dead
// bytes. It may wait for the disks.
func (s *Store) CompactIdle() {
	for _, d := range s.disks {
		if d.idleExcess(d.dead.Load()) > 0 {
			s.startCompacting(d)
		}
	}
	s.mu.Lock()
	open := slices.Clone(s.open)
	s.mu.Unlock()
	for _, r := range open {
		o := r.logIfOpen()
		if o == nil {
			continue
		}
		o.mu.Lock()
		idle := o.x.lastSeq == o.idleCheckSeq
		o.idleCheckSeq = o.x.lastSeq
		end, scattered := o.x.end, o.corrupt == nil && o.x.scattered(smallExtent)
		o.mu.Unlock()
		if idle && scattered {
			r.wantCompaction(end)
		}
	}
}

// wantCompaction queues a background compaction, if the log's size is at least Options.CompactMin.
func (r *Replica) wantCompaction(size int64) {
	s := r.s
	if size < s.opts.CompactMin || s.opts.NoCompaction {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, postponed := r.disk.postponed[r]; s.closed || r.queued || postponed {
		return
	}
	r.queued = true
	r.disk.toCompact = append(r.disk.toCompact, r)
	s.startCompactingLocked(r.disk)
}

// dequeueLocked takes the replica out of its disk's queue of compactions.
func (r *Replica) dequeueLocked() {
	if r.queued {
		r.disk.toCompact = slices.DeleteFunc(r.disk.toCompact, func(o *Replica) bool { return o == r })
		r.queued = false
	}
}
