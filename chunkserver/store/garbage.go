package store

import (
	"errors"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/vfs"
)

// Replicas of deleted chunks are garbage. They count as free space, but stay until the space is
// needed, because a master that is restored from a backup may need them again.

const (
	// minGarbageAge is how long garbage stays even on a full disk. Clients may still be reading
	// from locations that they looked up a moment ago.
	minGarbageAge = 3 * time.Second
	// garbageWaitTimeout is how long a write waits for garbage that cannot be removed yet, and
	// spaceRetryInterval is how often it checks.
	garbageWaitTimeout = 5 * time.Second
	spaceRetryInterval = 20 * time.Millisecond
	// maxInodesPercent is the share of used inodes from which no garbage is kept. Unlike its bytes,
	// its inodes do not count as free.
	maxInodesPercent = 50
	// sweepStep is how many bytes of packed garbage are wiped at a time for a write that needs
	// space.
	sweepStep = 1 * dfs.MiB
)

// garbage is a replica that is not needed any more.
type garbage struct {
	r          *Replica
	maxVersion dfs.Version // a higher version revives the replica
	bytes      int64       // as counted in disk.garbage
	since      time.Time
	until      time.Time
	round      uint64 // Store.garbageRound at the last Discard
	// Both are set for a mark that Open has loaded (savedmarks.go).
	unconfirmed bool // this process has not been told to discard the replica
	unchecked   bool // the log has not been opened, so its version may be above maxVersion
}

// current reports whether a queue entry still describes its replica; Store.mu is held. A scan finds
// nil entries where another call has shortened the queue while the scan yielded.
func (g *garbage) current() bool { return g != nil && g.r.garbage == g }

// Discard marks a replica as garbage, unless its version is above maxVersion (ErrStaleVersion). The
// store removes garbage, oldest first, when its disk needs the space, and in any case after keep.
// Until then the replica is readable, and a version above maxVersion revives it. Discard returns
// ErrNotExist if there is no replica.
func (s *Store) Discard(id dfs.ChunkID, maxVersion dfs.Version, keep time.Duration) error {
	r, err := s.Replica(id)
	if err != nil {
		return err
	}
	if s.refreshGarbage(r, maxVersion, keep) {
		return nil
	}
	o, err := r.acquire()
	if errors.Is(err, dfserr.ErrDiskFailed) && r.OnFailedDisk() {
		r.abandon()
		return nil
	}
	if err != nil {
		return err
	}
	defer r.release()
	o.appendMu.Lock() // keeps the version from changing
	defer o.appendMu.Unlock()
	if err := o.usable(); err != nil {
		return err
	}
	if v := o.x.version; v > maxVersion {
		return dfserr.Errorf(dfserr.ErrStaleVersion, "discard chunk %v: it has version %d, above %d", id, v, maxVersion)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if r.gone || r.garbage != nil {
		return nil
	}
	now := time.Now()
	r.markGarbageLocked(garbage{r: r, maxVersion: maxVersion, bytes: r.bytes.Load(), since: now, until: now.Add(keep), round: s.garbageRound})
	return nil
}

// markGarbageLocked puts a replica at the end of its disk's queue.
func (r *Replica) markGarbageLocked(g garbage) {
	r.garbage = &g
	r.uncountDeadLocked()
	r.disk.garbageQueue = append(r.disk.garbageQueue, &g)
	r.disk.garbage.Add(g.bytes)
	r.disk.discarded++
	if g.round == r.s.garbageRound {
		r.disk.removable++
	}
	r.updateReserveLocked()
	r.queueMarkLocked(g.maxVersion)
}

// refreshGarbage updates a replica that is already garbage, and reports whether it was.
func (s *Store) refreshGarbage(r *Replica, maxVersion dfs.Version, keep time.Duration) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	g := r.garbage
	if g == nil {
		return false
	}
	if g.unconfirmed && maxVersion < g.maxVersion { // a saved mark must not widen the order
		r.unmarkGarbageLocked()
		return false
	}
	if g.round != s.garbageRound {
		r.disk.removable++
	}
	if !g.unchecked { // otherwise the order may rest on the mark, which the log may yet contradict
		g.maxVersion = max(g.maxVersion, maxVersion)
	}
	g.until, g.round, g.unconfirmed = g.since.Add(keep), s.garbageRound, false
	return true
}

// recountGarbage is called when a log has shrunk, as when it loses its preallocation.
func (r *Replica) recountGarbage() {
	r.s.mu.Lock()
	defer r.s.mu.Unlock()
	if g := r.garbage; g != nil {
		g.recountLocked()
	}
}

// recountLocked makes the disk's count of garbage follow the size of the replica's log.
func (g *garbage) recountLocked() {
	bytes := g.r.bytes.Load()
	g.r.disk.garbage.Add(bytes - g.bytes)
	g.bytes = bytes
}

// reviveIfNewer unmarks a garbage replica if its new version v is above the discarded one.
func (r *Replica) reviveIfNewer(v dfs.Version) {
	r.s.mu.Lock()
	defer r.s.mu.Unlock()
	if r.garbage != nil && v > r.garbage.maxVersion {
		r.unmarkGarbageLocked()
	}
}

// unmarkGarbageLocked stops counting a revived or removed replica as garbage. takeGarbage skips its
// queue entry.
func (r *Replica) unmarkGarbageLocked() {
	if r.garbage != nil {
		r.disk.garbage.Add(-r.garbage.bytes)
		r.disk.discarded--
		if r.garbage.round == r.s.garbageRound {
			r.disk.removable--
		}
		r.garbage = nil
		r.countDeadLocked(longAgo())
		r.updateReserveLocked()
		r.queueMarkLocked(0)
	}
}

// Discarded returns the chunks whose replicas are garbage, in ascending order. It includes those
// that only a mark from before the last restart names.
func (s *Store) Discarded() []dfs.ChunkID {
	var ids []dfs.ChunkID
	s.mu.Lock()
	for _, d := range s.disks {
		for _, g := range d.garbageQueue {
			if g.current() {
				ids = append(ids, g.r.id)
			}
			s.yieldLocked()
		}
	}
	s.mu.Unlock()
	return sortedSet(ids)
}

// SuspendGarbage keeps all garbage until it is discarded again. The server calls it when the master
// may have changed, because a restored master may need chunks that its predecessor deleted.
func (s *Store) SuspendGarbage() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.garbageRound++
	for _, d := range s.disks {
		d.removable = 0
	}
}

// GarbageRound returns a number that rises with each call of SuspendGarbage.
func (s *Store) GarbageRound() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.garbageRound
}

// ReviveUnconfirmed ends a suspension. In the given round a master has received a full chunk report
// and discarded again what it does not need, so all other garbage is revived.
func (s *Store) ReviveUnconfirmed(round uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, d := range s.disks {
		for _, g := range d.garbageQueue {
			if s.garbageRound != round || d.removable == d.discarded {
				break
			}
			if g.current() && g.round < round {
				g.r.unmarkGarbageLocked()
			}
			s.yieldLocked()
		}
	}
}

// CollectGarbage removes the named disk's expired garbage. It also removes the oldest garbage while
// the disk has less than DefaultReserve free beyond its reserve, because other programs may share
// it, or is short of inodes. It starts compactions if they are due, and waits for the disk.
func (s *Store) CollectGarbage(name string) {
	d := s.diskNamed(name)
	if d == nil {
		return
	}
	s.resolveDuplicates(d)
	d.sweepPacks() // takeGarbage skips a replica until its old packed logs are wiped
	for d.garbage.Load() > 0 && d.failed() == nil {
		capacity, free, err := d.FS.Usage()
		if err != nil {
			break
		}
		g := s.takeGarbage(d, free+d.packs.toWipeBytes.Load()-d.reserved() < DefaultReserve(capacity) || vfs.InodesPercent(d.FS) >= maxInodesPercent)
		if g == nil {
			break
		}
		if s.removeGarbage(g) != nil {
			break
		}
	}
	d.sweepPacks()
	if d.shortage() > enoughSpace || d.excess() > 0 {
		s.startCompacting(d)
	}
}

// sweepPacks wipes the obsolete logs in the disk's packs. After an error the next call retries.
func (d *disk) sweepPacks() {
	if err := d.packs.sweep(); err != nil && d.failed() == nil {
		d.logger.Debug("cannot remove obsolete logs from packs; will retry", "disk", d.Name, "error", err)
	}
}

// takeGarbage claims the oldest removable garbage of a disk, if space is needed or the garbage has
// expired. The replica is unusable from then on, and the caller must call removeGarbage.
func (s *Store) takeGarbage(d *disk, needed bool) *garbage {
	for {
		g, claimed := s.nextGarbage(d, needed)
		if g == nil || claimed {
			return g
		}
		g.checkLog()
	}
}

// nextGarbage is like takeGarbage, but does no I/O. It does not claim a replica whose mark is
// unchecked.
func (s *Store) nextGarbage(d *disk, needed bool) (_ *garbage, claimed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for len(d.garbageQueue) > 0 && !d.garbageQueue[0].current() {
		d.garbageQueue[0] = nil
		d.garbageQueue = d.garbageQueue[1:]
		s.yieldLocked()
	}
	now := time.Now()
	for _, g := range d.garbageQueue {
		if s.closed || d.removable == 0 {
			return nil, false
		}
		if g != nil && (now.Sub(g.since) < minGarbageAge || !needed && now.Before(g.until)) {
			return nil, false // all later entries are younger
		}
		if g.current() && g.round == s.garbageRound && g.r.users == 0 && !d.packs.has(g.r.id) {
			if g.unchecked {
				return g, false
			}
			g.r.gone = true
			g.r.unmarkGarbageLocked()
			return g, true
		}
		s.yieldLocked()
	}
	return nil, false
}

// removeGarbage removes the file of a replica that takeGarbage has claimed. If a crash brings the
// file back, the master sees it in the chunk report and discards it again.
func (s *Store) removeGarbage(g *garbage) error {
	r := g.r
	err := r.removeFile()
	if err != nil && !r.OnFailedDisk() && s.returnGarbage(g) {
		return err
	}
	if err := r.close(false); err != nil {
		s.logger.Warn("cannot close replica of deleted chunk", "chunk", r.id, "error", err)
	}
	s.forget(r)
	r.setBytes(0)
	return err
}

// returnGarbage undoes takeGarbage, unless the chunk has another replica by now.
func (s *Store) returnGarbage(g *garbage) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.replicas[g.r.id] != g.r {
		return false
	}
	g.r.gone = false
	g.r.markGarbageLocked(*g)
	return true
}

// reclaimAndAllocate removes garbage until n bytes can be allocated. The caller may hold locks of
// other replicas, because takeGarbage returns only replicas that are not in use.
func (s *Store) reclaimAndAllocate(d *disk, n int64) error {
	giveUp := time.Now().Add(garbageWaitTimeout)
	for {
		g := s.takeGarbage(d, true)
		if g != nil {
			if err := s.removeGarbage(g); err != nil {
				return err
			}
		}
		if g == nil || d.packs.toWipeBytes.Load() >= max(n, sweepStep) {
			d.sweepPacks()
		}
		err := d.tryAllocate(n)
		if !errors.Is(err, dfserr.ErrNoSpace) || g == nil && (d.garbage.Load() == 0 || time.Now().After(giveUp)) {
			return err
		}
		if g != nil {
			continue
		}
		if async.Sleep(s.background, spaceRetryInterval) != nil {
			return dfserr.Errorf(dfserr.ErrClosed, "store")
		}
	}
}

// Discarded reports whether the replica is garbage: its chunk was deleted. A mark from before the
// last restart does not count until the replica is discarded again.
func (r *Replica) Discarded() bool {
	r.s.mu.Lock()
	defer r.s.mu.Unlock()
	return r.garbage != nil && !r.garbage.unconfirmed
}
