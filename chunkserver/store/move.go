package store

import (
	"cmp"
	"errors"
	"os"
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/vfs"
)

// A replica can move to another disk of its server: its log is compacted onto that one, or a whole
// copy of the chunk arrives there. That is done for writes that find no room, for copies that have
// none beside the old log, and in the background for disks that are short of room.
//
// The new log gets its name before the old one goes. A crash in between leaves both, and so does an
// old disk that fails then, or was condemned before, and works again after a restart. So a start
// that finds several logs of a chunk has the first use of the replica choose the newest, and remove
// the others unless one has mutations that the newest lacks.

// place is where a log is.
type place struct {
	d *disk
	e *packed // nil: in a file of its own
}

// onDisk returns the disk that the replica is on at this moment.
func (r *Replica) onDisk() *disk {
	r.s.mu.Lock()
	defer r.s.mu.Unlock()
	return r.disk
}

// left reports whether a replica is not on a disk any more.
func (r *Replica) left(d *disk) bool {
	r.s.mu.Lock()
	defer r.s.mu.Unlock()
	return r.gone || r.disk != d
}

// changeDisk notes that the replica's log is on another disk, in a file of its own. appendMu and mu
// of its openLog are held, or the log is closed and openMu is.
func (r *Replica) changeDisk(to *disk) {
	if r.disk == to {
		return
	}
	r.setBytes(0)
	r.packed.Store(nil)
	r.s.mu.Lock()
	defer r.s.mu.Unlock()
	r.unmarkGarbageLocked() // if it is, the master says so again
	if r.queued {
		r.disk.toCompact = slices.DeleteFunc(r.disk.toCompact, func(o *Replica) bool { return o == r })
		r.queued = false
	}
	r.disk = to
}

// drop removes a log of a chunk that has a newer one on another disk. If that fails, the disk is
// condemned, or the next start does it.
func (p place) drop(id dfs.ChunkID) {
	d := p.d
	if d.failed() != nil {
		return
	}
	if p.e != nil {
		d.packs.scheduleWipe(p.e, false)
	}
	err := d.packs.purge(id)
	if err == nil && p.e == nil {
		if err = d.FS.Remove(chunkFile(id)); err != nil {
			err = d.markFailed("remove "+chunkFile(id), err)
		} else {
			err = d.syncChunkDir(id)
		}
	}
	if err != nil {
		d.logger.Warn("an older log of a chunk stays for now", "chunk", id, "disk", d.Name, "error", err)
	}
}

// addDuplicate notes, while the store is being opened, that another disk has a log of the chunk, too.
func (r *Replica) addDuplicate(p place) {
	if p.d.failed() != nil {
		return
	}
	if len(r.duplicates) == 0 {
		r.s.duplicated = append(r.s.duplicated, r)
	}
	r.duplicates = append(r.duplicates, p)
}

// resolveDuplicates has some replicas choose their log that nobody has used since the start, before a
// disk with the newer one may be gone.
func (s *Store) resolveDuplicates() {
	s.mu.Lock()
	n := min(len(s.duplicated), scanBatch)
	some := s.duplicated[:n]
	s.duplicated = s.duplicated[n:]
	s.mu.Unlock()
	for _, r := range some {
		if _, err := r.pin(); err == nil {
			r.unpin()
		}
	}
}

// chooseLog chooses among the logs of the chunk that the start has found on several disks; openMu
// is held. Those that cannot be read, or are damaged as a whole, are left alone.
func (r *Replica) chooseLog() error {
	found := append([]place{{r.disk, r.packed.Load()}}, r.duplicates...)
	logs := map[place]*index{}
	best := found[0]
	for _, p := range found {
		x, err := p.readIndex(r)
		if errors.Is(err, dfserr.ErrBusy) {
			return err
		}
		if err != nil {
			r.s.logger.Warn("one of several logs of a chunk cannot be used", "chunk", r.id, "disk", p.d.Name, "error", err)
			continue
		}
		if logs[p] = x; logs[best] == nil || x.newer(logs[best]) {
			best = p
		}
	}
	r.duplicates = nil
	newest := logs[best]
	if newest == nil {
		return nil // opening it says what is wrong
	}
	r.s.logger.Warn("a chunk has several logs on this server; the newest counts", "chunk", r.id, "disk", best.d.Name, "logs", len(found))
	if best != found[0] {
		r.changeDisk(best.d)
		if best.e != nil && best.d.packs.resolveHold(best.e, true) {
			r.packed.Store(best.e)
		}
		r.setBytes(newest.end)
	}
	for _, p := range found {
		if x := logs[p]; p != best && x != nil && x.compareMutations(newest) <= 0 {
			p.drop(r.id)
		}
	}
	return nil
}

// readIndex reads what a log adds up to.
func (p place) readIndex(r *Replica) (*index, error) {
	name := chunkFile(r.id)
	if p.e != nil {
		name = packFile(p.e.pack.number)
	}
	f, err := p.d.FS.OpenFile(name, os.O_RDONLY, 0)
	if vfs.IsTransient(err) {
		return nil, dfserr.Errorf(dfserr.ErrBusy, "disk %s: open %s: %v", p.d.Name, name, err)
	}
	if err != nil {
		return nil, err
	}
	defer f.Close()
	var rec recovered
	if p.e == nil {
		rec, err = recoverLog(f, r.s.cluster, r.id)
	} else {
		rec, err = recoverPacked(&section{f, p.e}, p.e, r.s.cluster)
	}
	if errors.Is(err, errNeverDurable) {
		return &index{}, nil
	}
	return rec.x, errors.Join(err, rec.corrupt)
}

// newer reports whether a log on the same server is newer than another. Of two that say the same,
// that is the one which was copied or compacted later.
func (x *index) newer(y *index) bool {
	return cmp.Or(cmp.Compare(x.version, y.version), x.compareMutations(y), cmp.Compare(x.baseSeq, y.baseSeq)) > 0
}

// compareMutations compares logs by their last mutation, as replicas of several servers are
// compared.
func (x *index) compareMutations(y *index) int {
	return cmp.Or(cmp.Compare(x.lastMutationVersion(), y.lastMutationVersion()), cmp.Compare(x.lastSeq, y.lastSeq))
}

// placeFor returns the disk for a log of so many bytes that is to take the place of the replica's:
// the one that it is on, unless that is condemned or has no room.
func (r *Replica) placeFor(need int64) (*disk, error) {
	d := r.onDisk()
	err := d.failed()
	if err == nil {
		var free int64
		if free, err = d.available(); err == nil && free >= need {
			return d, nil
		}
		if err == nil {
			err = dfserr.Errorf(dfserr.ErrNoSpace, "chunk %v: copy of %d bytes, disk %s has %d free beyond its reserve", r.id, need, d.Name, max(0, free))
		}
	}
	if other, otherErr := r.s.pickDisk(need); otherErr == nil {
		return other, nil
	}
	return nil, err
}

// emptierDisk returns the disk with the most room of those that would not be short of it with so many
// bytes more, but for the one that the replica is on. Nil: there is none.
func (r *Replica) emptierDisk(need int64) (best *disk) {
	from, most := r.onDisk(), need
	for _, d := range r.s.disks {
		if d == from || d.failed() != nil {
			continue
		}
		if spare, _, err := d.headroom(); err == nil && spare >= most {
			best, most = d, spare
		}
	}
	return best
}

// move moves the replica to the disk with the most room. ErrNoSpace: no other has enough.
func (r *Replica) move() error {
	if r.emptierDisk(r.bytes.Load()) == nil {
		return dfserr.Errorf(dfserr.ErrNoSpace, "chunk %v: no other disk has room for it", r.id)
	}
	return r.rewrite(r.s.background, rewriteOptions{otherDisk: true})
}

// moveLogsAway moves logs from a disk that is short of room to others of the server, the longest first,
// and rests for as long as each took unless the room is needed now. False: nothing was moved.
func (s *Store) moveLogsAway(d *disk) (moved bool) {
	if !slices.ContainsFunc(s.disks, func(other *disk) bool {
		spare, _, err := other.headroom()
		return other != d && other.failed() == nil && err == nil && spare > 0
	}) {
		return false
	}
	longest := s.topReplicas(d, func(r *Replica) int64 { return r.bytes.Load() })
	for _, c := range longest {
		share := d.shortage()
		if share == 0 || s.background.Err() != nil {
			return true
		}
		began := time.Now()
		if err := c.r.move(); errors.Is(err, dfserr.ErrNoSpace) {
			return moved
		} else if err != nil {
			s.logger.Debug("replica stays on its disk", "chunk", c.r.id, "disk", d.Name, "error", err)
			continue
		}
		moved = true
		if share == lowSpaceShare {
			sleep(s.background, time.Since(began))
		}
	}
	return moved
}
