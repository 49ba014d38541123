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
	// roomSyncs is how many little syncs in an unbroken row it takes.
	roomSyncs = 4
	// littleSync is how many bytes of the log a little sync makes durable at most.
	littleSync = 64 * dfs.KiB
	// maxRoom is how much room a log has at most, give or take a page; it never has more than it is
	// long.
	maxRoom = 256 * dfs.KiB
	// zeroPage is in how many bytes the zeros are written.
	zeroPage = 4 * dfs.KiB
)

// makeRoomLocked is called by a sync before it makes what was appended durable, and the room with
// it. appendMu is held.
func (st *openLog) makeRoomLocked() error {
	x, d := st.x, st.r.disk
	fresh := x.end - x.synced
	if st.footer || fresh > littleSync {
		st.littleSyncs = 0
		return nil
	}
	if st.littleSyncs++; st.littleSyncs < roomSyncs {
		return nil
	}
	st.r.keepRoom()
	from := max(x.end, st.roomEnd)
	if from-x.end >= fresh { // what is appended next is probably as long
		return nil
	}
	n := (x.end+min(x.end, maxRoom)-from)/zeroPage + 1
	err := d.trySpend(n * zeroPage)
	if err == nil {
		zeros := make([]byte, zeroPage)
		if _, err = st.log.f.WriteVAt(slices.Repeat([][]byte{zeros}, int(n)), from); err != nil {
			err = d.writeFailed("write room into "+chunkFile(st.r.id), err, st.truncateLocked())
		}
	}
	if errors.Is(err, dfserr.ErrNoSpace) {
		st.littleSyncs = 0 // it does without, and tries again some syncs later
		return nil
	}
	if err != nil {
		return err
	}
	st.roomEnd = from + n*zeroPage
	st.r.setBytes(st.roomEnd)
	return nil
}

// truncateLocked ends the file where the log ends; appendMu is held.
func (st *openLog) truncateLocked() error {
	st.roomEnd = 0
	st.r.setBytes(st.x.end)
	return st.log.f.Truncate(st.x.end)
}

// cutRoomLocked gives the room back, if there is any; appendMu is held. A crash may undo that, and
// the next opening repeats it.
func (st *openLog) cutRoomLocked() error {
	st.littleSyncs = 0
	if st.roomEnd <= st.x.end {
		return nil
	}
	if err := st.truncateLocked(); err != nil {
		return st.r.disk.condemn("cut the room off "+chunkFile(st.r.id), err)
	}
	return nil
}

// keepRoom has the next call of CutIdleRoom leave the log's room alone.
func (r *Replica) keepRoom() {
	r.s.mu.Lock()
	defer r.s.mu.Unlock()
	r.roomLooks = 2
}

// CutIdleRoom gives back the space that was written ahead in logs which have not been synced since
// the call before this one. It may wait for the disks.
func (s *Store) CutIdleRoom() {
	var idle []*Replica
	s.mu.Lock()
	for _, r := range s.open {
		if r.roomLooks == 0 {
			continue
		}
		if r.roomLooks--; r.roomLooks == 0 {
			idle = append(idle, r)
		}
	}
	s.mu.Unlock()
	for _, r := range idle {
		if err := r.cutRoom(); err != nil {
			s.logger.Warn("cutting off room", "chunk", r.id, "error", err)
		}
	}
}

// cutRoom gives the log's room back if it is open; closing has done so already.
func (r *Replica) cutRoom() error {
	r.openMu.Lock()
	st := r.st
	r.openMu.Unlock()
	if st == nil {
		return nil
	}
	st.appendMu.Lock()
	defer st.appendMu.Unlock()
	if st.sound() != nil || r.disk.failed() != nil {
		return nil
	}
	return st.cutRoomLocked()
}
