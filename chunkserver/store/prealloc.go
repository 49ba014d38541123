package store

import (
	"errors"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// A log that is synced after every little append, as that of a database is, gets room: zeros behind
// its end, which the next records overwrite. An fdatasync then writes the records and nothing else.
// When a log grows with each record, it also writes how long the file is and where its blocks are,
// one after the other (docs/adr/0020-small-synced-writes.md). To recovery, room is a torn tail of
// which nothing has arrived.

const (
	// preallocAfterSyncs is how many little syncs in an unbroken row it takes.
	preallocAfterSyncs = 4
	// maxSmallSync is how many bytes of the log a little sync makes durable at most.
	maxSmallSync = 64 * dfs.KiB
	// maxPrealloc is how much room a log has at most, give or take a page; it never has more than it is
	// long.
	maxPrealloc = 256 * dfs.KiB
	// zeroPage is in how many bytes the zeros are written.
	zeroPage = 4 * dfs.KiB
)

// preallocateLocked is called by a sync before it makes what was appended durable, and the room with
// it. appendMu is held.
func (st *openLog) preallocateLocked() error {
	x, d := st.x, st.r.disk
	fresh := x.end - x.synced
	if st.footer || fresh > maxSmallSync {
		st.smallSyncs = 0
		return nil
	}
	if st.smallSyncs++; st.smallSyncs < preallocAfterSyncs {
		return nil
	}
	st.r.keepPrealloc()
	from := max(x.end, st.preallocEnd)
	if from-x.end >= fresh { // what is appended next is probably as long
		return nil
	}
	n := (x.end+min(x.end, maxPrealloc)-from)/zeroPage + 1
	err := d.tryAllocate(n * zeroPage)
	if err == nil {
		zeros := make([]byte, zeroPage)
		if _, err = st.log.f.WriteVAt(slices.Repeat([][]byte{zeros}, int(n)), from); err != nil {
			err = d.writeFailed("write room into "+chunkFile(st.r.id), err, st.truncateLocked())
		}
	}
	if errors.Is(err, dfserr.ErrNoSpace) {
		st.smallSyncs = 0 // it does without, and tries again some syncs later
		return nil
	}
	if err != nil {
		return err
	}
	st.preallocEnd = from + n*zeroPage
	st.r.setBytes(st.preallocEnd)
	return nil
}

// truncateLocked ends the file where the log ends; appendMu is held.
func (st *openLog) truncateLocked() error {
	st.preallocEnd = 0
	st.r.setBytes(st.x.end)
	return st.log.f.Truncate(st.x.end)
}

// trimPreallocLocked gives the room back, if there is any; appendMu is held. A crash may undo that, and
// the next opening repeats it.
func (st *openLog) trimPreallocLocked() error {
	st.smallSyncs = 0
	if st.preallocEnd <= st.x.end {
		return nil
	}
	if err := st.truncateLocked(); err != nil {
		return st.r.disk.markFailed("cut the room off "+chunkFile(st.r.id), err)
	}
	return nil
}

// keepPrealloc has the next call of CutIdleRoom leave the log's room alone.
func (r *Replica) keepPrealloc() {
	r.s.mu.Lock()
	defer r.s.mu.Unlock()
	r.preallocTicks = 2
}

// TrimIdlePrealloc gives back the space that was written ahead in logs which have not been synced since
// the call before this one. It may wait for the disks.
func (s *Store) TrimIdlePrealloc() {
	var idle []*Replica
	s.mu.Lock()
	for _, r := range s.open {
		if r.preallocTicks == 0 {
			continue
		}
		if r.preallocTicks--; r.preallocTicks == 0 {
			idle = append(idle, r)
		}
	}
	s.mu.Unlock()
	for _, r := range idle {
		if err := r.trimPrealloc(); err != nil {
			s.logger.Warn("cutting off room", "chunk", r.id, "error", err)
		}
	}
}

// trimPrealloc gives the log's room back if it is open; closing has done so already.
func (r *Replica) trimPrealloc() error {
	r.openMu.Lock()
	st := r.st
	r.openMu.Unlock()
	if st == nil {
		return nil
	}
	st.appendMu.Lock()
	defer st.appendMu.Unlock()
	if st.checkIntact() != nil || r.disk.failed() != nil {
		return nil
	}
	return st.trimPreallocLocked()
}
