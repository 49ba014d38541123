package store

import (
	"cmp"
	"errors"
	"os"
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// A replica moves to another disk of its server when its log is compacted onto that disk, or a
// whole copy arrives there. This happens when a write finds no space, when a copy does not fit next
// to the old log, and in the background when a disk is low on space.
//
// The new log is published before the old one is removed. Both remain after a crash in between, or
// if the old disk has failed and works again after a restart. When Open finds several logs of a
// chunk, the replica's first use chooses the newest. It removes the others, except those with
// mutations that the newest lacks.

// place is the location of a log.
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

// left reports whether the replica was deleted or has moved off disk d.
func (r *Replica) left(d *disk) bool {
	r.s.mu.Lock()
	defer r.s.mu.Unlock()
	return r.gone || r.disk != d
}

// changeDisk records that the log is now in its own file on another disk. The caller holds appendMu
// and mu of the openLog, or openMu if the log is closed.
func (r *Replica) changeDisk(to *disk) {
	if r.disk == to {
		return
	}
	r.setBytes(0)
	r.packed.Store(nil)
	r.s.mu.Lock()
	defer r.s.mu.Unlock()
	r.unmarkGarbageLocked() // if it is garbage, the master discards it again
	r.dequeueLocked()
	r.uncountDeadLocked()
	if r.s.replicas[r.id] == r {
		r.disk.replicas--
		to.replicas++
	}
	r.disk = to
	r.countDeadLocked(longAgo())
}

// drop removes a log that a newer one on another disk supersedes. If that fails, the disk is marked
// as failed, or the next start removes the log.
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
		if err = d.remove(chunkFile(id)); err == nil {
			err = d.syncChunkDir(id)
		}
	}
	if err != nil {
		d.logger.Warn("cannot remove older log of chunk yet", "chunk", id, "disk", d.Name, "error", err)
	}
}

// addDuplicate records, during Open, that another disk also has a log of the chunk.
func (r *Replica) addDuplicate(p place) {
	if p.d.failed() != nil {
		return
	}
	if r.duplicates == nil {
		r.duplicates = new([]place)
		p.d.duplicated = append(p.d.duplicated, r)
	}
	*r.duplicates = append(*r.duplicates, p)
}

// resolveDuplicates opens a batch of the replicas that have a second log on d, so that each chooses
// its log before the disk with the newer one can disappear.
func (s *Store) resolveDuplicates(d *disk) {
	s.mu.Lock()
	n := min(len(d.duplicated), scanBatch)
	some := d.duplicated[:n]
	d.duplicated = d.duplicated[n:]
	s.mu.Unlock()
	for _, r := range some {
		if _, err := r.acquire(); err == nil {
			r.release()
		}
	}
}

// chooseLog chooses among the logs of the chunk that Open found on several disks; openMu is held.
// It leaves alone those that are unreadable or structurally damaged.
func (r *Replica) chooseLog() error {
	found := append([]place{{r.disk, r.packed.Load()}}, *r.duplicates...)
	logs := map[place]*index{}
	best := found[0]
	for _, p := range found {
		x, err := p.readIndex(r)
		if errors.Is(err, dfserr.ErrBusy) {
			return err
		}
		if err != nil {
			r.s.logger.Warn("one of several logs of a chunk is unusable", "chunk", r.id, "disk", p.d.Name, "error", err)
			continue
		}
		if logs[p] = x; logs[best] == nil || x.newer(logs[best]) {
			best = p
		}
	}
	r.duplicates = nil
	newest := logs[best]
	if newest == nil {
		return nil // opening the log reports the error
	}
	r.s.logger.Warn("chunk has several logs on this server; using the newest", "chunk", r.id, "disk", best.d.Name, "logs", len(found))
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

// readIndex recovers the index of the log at p, without changing the log.
func (p place) readIndex(r *Replica) (*index, error) {
	name := chunkFile(r.id)
	if p.e != nil {
		name = packFile(p.e.pack.number)
	}
	f, err := p.d.FS.OpenFile(name, os.O_RDONLY, 0)
	if dfserr.IsShortage(err) {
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

// newer reports whether log x is newer than log y on the same server. If their versions and
// mutations are equal, the one that was copied or compacted later is newer.
func (x *index) newer(y *index) bool {
	return cmp.Or(cmp.Compare(x.version, y.version), x.compareMutations(y), cmp.Compare(x.baseSeq, y.baseSeq)) > 0
}

// compareMutations compares logs by their last mutation, as activation does across servers.
func (x *index) compareMutations(y *index) int {
	return cmp.Or(cmp.Compare(x.lastMutationVersion(), y.lastMutationVersion()), cmp.Compare(x.lastSeq, y.lastSeq))
}

// placeFor returns the disk for a copy of need bytes that will replace the log: the replica's own
// disk, unless that has failed or lacks space. If no disk has the space, but the own one will once
// the old log is gone, the copy gets a loan from its reserve.
func (r *Replica) placeFor(need int64) (*disk, *loan, error) {
	d := r.onDisk()
	spare := int64(-1) // beyond the reserve, after the copy has replaced the log
	err := d.closedToData()
	if err == nil {
		var free int64
		free, err = d.available()
		spare = max(0, free) + r.bytes.Load() - need - d.reserveGrowth(need)
		if err == nil && free >= need && spare >= 0 {
			return d, nil, nil
		}
		if err == nil {
			err = dfserr.Errorf(dfserr.ErrNoSpace, "chunk %v: copy of %d bytes, disk %s has %d free beyond its reserve", r.id, need, d.Name, max(0, free))
		}
	}
	if other, otherErr := r.s.pickDisk(need); otherErr == nil {
		return other, nil, nil
	}
	if errors.Is(err, dfserr.ErrNoSpace) && spare >= 0 {
		if l, lendErr := d.lend(need); lendErr == nil {
			return d, l, nil
		}
	}
	return nil, nil, err
}

// emptierDisk returns the other disk with the most headroom, if it can take need more bytes without
// becoming low on space. Otherwise it returns nil.
func (r *Replica) emptierDisk(need int64) (best *disk) {
	from, most := r.onDisk(), need
	for _, d := range r.s.disks {
		if d == from || d.closedToData() != nil {
			continue
		}
		spare, _, err := d.headroom()
		if spare -= d.reserveGrowth(need); err == nil && spare >= most {
			best, most = d, spare
		}
	}
	return best
}

// move moves the replica to the disk with the most headroom. ErrNoSpace: no other disk has enough.
func (r *Replica) move() error {
	if r.emptierDisk(r.bytes.Load()) == nil {
		return dfserr.Errorf(dfserr.ErrNoSpace, "chunk %v: no other disk has enough free space", r.id)
	}
	return r.rewrite(r.s.background, rewriteOptions{otherDisk: true})
}

// moveLogsAway moves logs, longest first, to the server's other disks, while the disk would be low
// on space even without its dead bytes. It reports whether it made progress. Unless space is
// critical, it pauses after each move for as long as the move took.
func (s *Store) moveLogsAway(d *disk) (moved bool) {
	if d.shortageWith(d.dead.Load()) == enoughSpace || !slices.ContainsFunc(s.disks, func(other *disk) bool {
		spare, _, err := other.headroom()
		return other != d && other.failed() == nil && err == nil && spare > 0
	}) {
		return false
	}
	longest := d.toMove.batch(d, func(r *Replica) int64 { return r.bytes.Load() })
	for _, c := range longest {
		short := d.shortageWith(d.dead.Load())
		if short == enoughSpace || s.background.Err() != nil {
			return moved
		}
		if c.r.left(d) || c.r.Discarded() {
			d.toMove.pop()
			continue
		}
		began := time.Now()
		err := c.r.move()
		if d.toMove.pop(); err != nil { // a shorter log may still fit
			s.logger.Debug("cannot move replica to another disk", "chunk", c.r.id, "disk", d.Name, "error", err)
			continue
		}
		moved = true
		if short == lowSpace {
			restAfter(s.background, began)
		}
	}
	return moved
}
