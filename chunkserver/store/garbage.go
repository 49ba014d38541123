package store

import (
	"errors"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// Replicas of deleted chunks are garbage. They count as free and stay while nothing else needs the
// room: who puts back a master's backup wants them again.

const (
	// minGarbageAge is for how long garbage stays however short the room is. Clients may still be
	// reading what they were told of a moment ago.
	minGarbageAge = 3 * time.Second
	// garbageWaitTimeout is how long a write waits for garbage that may not go yet, and roomRetry how
	// often it looks.
	garbageWaitTimeout = 5 * time.Second
	spaceRetryInterval = 20 * time.Millisecond
	// sweepStep is how many bytes of garbage in packs are wiped at a time for a write that waits
	// for room.
	sweepStep = 1 * dfs.MiB
)

// garbage is a replica that is not needed any more.
type garbage struct {
	r          *Replica
	maxVersion dfs.Version // with a higher one it is needed again
	bytes      int64       // as counted in disk.garbage
	since      time.Time
	until      time.Time
	round      uint64 // Store.garbageRound when that was last said
}

// Discard says that a replica is garbage, unless its version is above maxVersion (ErrStaleVersion):
// it goes when its disk needs the room, the oldest first, and after keep in any case. It can be
// read until then, and is garbage no more once it is told a version above maxVersion. ErrNotExist
// when there is none.
func (s *Store) Discard(id dfs.ChunkID, maxVersion dfs.Version, keep time.Duration) error {
	r, err := s.Replica(id)
	if err != nil {
		return err
	}
	if s.refreshGarbage(r, maxVersion, keep) {
		return nil
	}
	st, err := r.pin()
	if errors.Is(err, dfserr.ErrDiskFailed) && r.OnFailedDisk() {
		r.abandon()
		return nil
	}
	if err != nil {
		return err
	}
	defer r.unpin()
	st.appendMu.Lock() // the version stays
	defer st.appendMu.Unlock()
	if err := st.usable(); err != nil {
		return err
	}
	if v := st.x.version; v > maxVersion {
		return dfserr.Errorf(dfserr.ErrStaleVersion, "discard chunk %v: it has version %d, above %d", id, v, maxVersion)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if r.gone || r.garbage != nil {
		return nil
	}
	now := time.Now()
	r.garbage = &garbage{r: r, maxVersion: maxVersion, bytes: r.bytes.Load(), since: now, until: now.Add(keep), round: s.garbageRound}
	r.disk.garbageQueue = append(r.disk.garbageQueue, r.garbage)
	r.disk.garbage.Add(r.garbage.bytes)
	return nil
}

// refreshGarbage notes that what was garbage before is so still. False: it was not.
func (s *Store) refreshGarbage(r *Replica, maxVersion dfs.Version, keep time.Duration) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	g := r.garbage
	if g == nil {
		return false
	}
	g.maxVersion, g.until, g.round = max(g.maxVersion, maxVersion), g.since.Add(keep), s.garbageRound
	return true
}

// reviveIfNewer notes that a replica is told a version, and so may be garbage no more.
func (r *Replica) reviveIfNewer(v dfs.Version) {
	r.s.mu.Lock()
	defer r.s.mu.Unlock()
	if r.garbage != nil && v > r.garbage.maxVersion {
		r.unmarkGarbageLocked()
	}
}

// unmarkGarbageLocked takes a replica out of what counts as garbage, because it is needed or gone. Its
// place in the queue is skipped.
func (r *Replica) unmarkGarbageLocked() {
	if r.garbage != nil {
		r.disk.garbage.Add(-r.garbage.bytes)
		r.garbage = nil
	}
}

// SuspendGarbage keeps all garbage until it has been discarded again. It is called when the master
// may have changed: one that was restored from a backup may need what the one before has deleted.
func (s *Store) SuspendGarbage() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.garbageRound++
}

// GarbageRound returns how many times garbage has been in doubt.
func (s *Store) GarbageRound() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.garbageRound
}

// ReviveUnconfirmed ends the doubt: in this round a master was told of everything that is here, and has
// discarded again what it does not need. The rest is no garbage.
func (s *Store) ReviveUnconfirmed(round uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.garbageRound != round {
		return
	}
	for _, r := range s.replicas {
		if r.garbage != nil && r.garbage.round < round {
			r.unmarkGarbageLocked()
		}
	}
}

// CollectGarbage removes what has been garbage for long enough, and the oldest while a disk has not
// as much free beyond its reserve as a reserve usually is, for the disk may be others', too. It
// waits for the disks. What it cannot win that way, compactions are to give back, which it begins.
func (s *Store) CollectGarbage() {
	s.resolveDuplicates()
	for _, d := range s.disks {
		d.sweepPacks() // what has left them can be removed elsewhere
		for d.garbage.Load() > 0 && d.failed() == nil {
			capacity, free, err := d.FS.Usage()
			if err != nil {
				break
			}
			g := s.takeGarbage(d, free+d.packs.toWipeBytes.Load()-d.reserved() < DefaultReserve(capacity))
			if g == nil {
				break
			}
			if s.removeGarbage(g) != nil {
				break // the disk is condemned
			}
		}
		d.sweepPacks()
		if d.shortage() > 0 {
			s.startCompacting(d)
		}
	}
}

// sweepPacks wipes what has left the disk's packs, or leaves it for the next call.
func (d *disk) sweepPacks() {
	if err := d.packs.sweep(); err != nil && d.failed() == nil {
		d.logger.Debug("logs stay in packs for now", "disk", d.Name, "error", err)
	}
}

// takeGarbage takes the oldest garbage of a disk that may go now: where the room is needed, or if
// its time is over. Nobody can use it from then on, and removeGarbage follows.
func (s *Store) takeGarbage(d *disk, needed bool) *garbage {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return nil
	}
	now := time.Now()
	for len(d.garbageQueue) > 0 && d.garbageQueue[0].r.garbage != d.garbageQueue[0] {
		d.garbageQueue[0] = nil
		d.garbageQueue = d.garbageQueue[1:]
	}
	for _, g := range d.garbageQueue {
		if now.Sub(g.since) < minGarbageAge || !needed && now.Before(g.until) {
			return nil // what follows is younger
		}
		if g.r.garbage == g && g.round == s.garbageRound && g.r.pins == 0 && !d.packs.has(g.r.id) {
			g.r.gone = true
			g.r.unmarkGarbageLocked()
			return g
		}
	}
	return nil
}

// removeGarbage removes the file of a replica that takeGarbage has taken. A crash may bring it
// back; then the master is told of it, and says again what it is.
func (s *Store) removeGarbage(g *garbage) error {
	r := g.r
	if err := r.close(false); err != nil {
		s.logger.Warn("closing a replica of a deleted chunk", "chunk", r.id, "error", err)
	}
	err := r.removeFile()
	s.forget(r)
	r.setBytes(0)
	return err
}

// reclaimAndAllocate is spend on a disk where garbage must go for it. Locks of other replicas may be held:
// what it takes is in nobody's hands.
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
		if !sleep(s.background, spaceRetryInterval) {
			return dfserr.Errorf(dfserr.ErrClosed, "store")
		}
	}
}

// Discarded reports whether the replica is garbage: its chunk was deleted.
func (r *Replica) Discarded() bool {
	r.s.mu.Lock()
	defer r.s.mu.Unlock()
	return r.garbage != nil
}
