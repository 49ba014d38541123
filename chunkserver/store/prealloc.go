package store

import (
	"errors"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/vfs"
)

// A log that is synced after every small append, like that of a database, gets preallocation: zeros
// after its end, which later records overwrite. An fdatasync then writes only the records. If the
// file grew with each record, the sync would also have to write its size and block map, one after
// the other (docs/design/storage.md). Recovery treats preallocation as an all-zero
// torn tail.

const (
	// preallocAfterSyncs is how many consecutive small syncs trigger preallocation.
	preallocAfterSyncs = 4
	// maxSmallSync is the most log bytes that a small sync makes durable.
	maxSmallSync = 64 * dfs.KiB
	// maxPrealloc bounds a log's preallocation, to within a page. So does the log's own length.
	maxPrealloc = 256 * dfs.KiB
	// zeroPage is the unit in which the zeros are written.
	zeroPage = 4 * dfs.KiB
)

// preallocateLocked extends the preallocation if needed. A sync calls it first, and so makes the
// zeros durable with the appended records. appendMu is held.
func (o *openLog) preallocateLocked() error {
	x, d := o.x, o.r.disk
	fresh := x.end - x.synced
	if o.footer || fresh > maxSmallSync || vfs.FreesWholeExtents(d.FS) {
		o.smallSyncs = 0
		return nil
	}
	if o.smallSyncs++; o.smallSyncs < preallocAfterSyncs {
		return nil
	}
	if o.r.allocated.Swap(false) { // those blocks lie beyond the file's length, so they save a sync nothing
		if err := o.truncateLocked(); err != nil {
			return d.markFailed("truncate the preallocation of "+chunkFile(o.r.id), err)
		}
	}
	o.r.keepPrealloc()
	from := max(x.end, o.preallocEnd)
	if from-x.end >= fresh { // the next append is probably as long as the last
		return nil
	}
	if spare, limit, err := d.headroom(); err != nil || spare < limit { // Zeros must not make a disk low on space.
		o.smallSyncs = 0
		return nil
	}
	n := (x.end+min(x.end, maxPrealloc)-from)/zeroPage + 1
	err := d.tryAllocate(n * zeroPage)
	if err == nil {
		zeros := make([]byte, zeroPage)
		if _, err = o.log.f.WriteVAt(slices.Repeat([][]byte{zeros}, int(n)), from); err != nil {
			err = d.writeFailed("preallocate "+chunkFile(o.r.id), err, o.truncateLocked())
		}
	}
	if errors.Is(err, dfserr.ErrNoSpace) {
		o.smallSyncs = 0 // do without, and try again a few syncs later
		return nil
	}
	if err != nil {
		return err
	}
	o.preallocEnd = from + n*zeroPage
	o.r.setBytes(o.preallocEnd)
	return nil
}

// truncateLocked truncates the file at the end of the log; appendMu is held.
func (o *openLog) truncateLocked() error {
	o.preallocEnd = 0
	o.r.setBytes(o.x.end)
	return o.log.f.Truncate(o.x.end)
}

// trimPreallocLocked frees any preallocation; appendMu is held. If a crash undoes that, the next
// open repeats it.
func (o *openLog) trimPreallocLocked() error {
	o.smallSyncs = 0
	if o.preallocEnd <= o.x.end {
		return nil
	}
	if err := o.truncateLocked(); err != nil {
		return o.r.disk.markFailed("truncate the preallocation of "+chunkFile(o.r.id), err)
	}
	return nil
}

// keepPrealloc exempts the log from the next call of TrimIdlePrealloc.
func (r *Replica) keepPrealloc() {
	r.s.mu.Lock()
	defer r.s.mu.Unlock()
	r.preallocTicks = 2
}

// TrimIdlePrealloc frees the preallocation of the named disk's logs that have not used it since the
// previous call. It may wait for the disk.
func (s *Store) TrimIdlePrealloc(name string) {
	var idle []*Replica
	s.mu.Lock()
	for _, r := range s.open {
		if r.preallocTicks == 0 || r.disk.Name != name {
			continue
		}
		if r.preallocTicks--; r.preallocTicks == 0 {
			idle = append(idle, r)
		}
	}
	s.mu.Unlock()
	s.trimPrealloc(idle)
}

// trimPrealloc frees the preallocation of the given replicas, and reports whether they had any.
func (s *Store) trimPrealloc(list []*Replica) (freed bool) {
	for _, r := range list {
		had, err := r.trimPrealloc()
		if err != nil {
			s.logger.Warn("cannot truncate preallocation", "chunk", r.id, "error", err)
		}
		freed = freed || had
	}
	return freed
}

// trimPrealloc frees the preallocation of an open log. Closing a log has already done so.
func (r *Replica) trimPrealloc() (had bool, err error) {
	o := r.logIfOpen()
	if o == nil {
		return false, nil
	}
	o.appendMu.Lock()
	defer o.appendMu.Unlock()
	if o.checkIntact() != nil || r.disk.failed() != nil {
		return false, nil
	}
	had = o.preallocEnd > o.x.end
	return had, o.trimPreallocLocked()
}
