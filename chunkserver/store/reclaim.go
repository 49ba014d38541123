package store

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// Overwritten bytes stay in a replica's log until it is compacted. Usually that waits until they
// are half of the log. A disk that runs short of room has the log compacted first that gives most
// back, and who finds no room for a write waits for that. The less is free, the less a compaction
// has to give back for what it writes, down to a thirty-second: below that the disk is full of
// bytes that are needed.

const (
	// minOverwritten is how many bytes a compaction has to give back: its syncs cost as much as
	// writing some hundred KiB.
	minOverwritten = 128 * dfs.KiB
	// lowSpaceShare and neededShare are what part of a log that must be, while there is some room left
	// and when there is hardly any.
	lowSpaceShare      = 8
	criticalSpaceShare = 32
	// minLowSpace and mostShort bound how much room beyond its reserve a disk has when it begins to
	// be short of it, which is a twentieth of it in between.
	minLowSpace = 4 * dfs.MiB
	maxLowSpace = 8 * dfs.GiB
	// compactWaitTimeout is how long a write waits for compactions to give room back.
	compactWaitTimeout = 10 * time.Second
	// reclaimBackoff is for how long it is believed that there is nothing to win on a disk.
	reclaimBackoff = 3 * time.Second
	// scanBatch bounds what one walk over all replicas is good for.
	scanBatch = 64
)

// updateOverwritten notes how many bytes of the log a compaction would save: none of a damaged one,
// which it cannot read. mu and appendMu are held, or nobody else has the log yet.
func (st *openLog) updateOverwritten() {
	n := st.x.garbage()
	if st.corrupt != nil {
		n = 0
	}
	st.r.overwritten.Store(max(1, n))
}

// headroom returns how much room a disk has until it is short of it, negative once it is, and how much
// beyond the reserve that is.
func (d *disk) headroom() (spare, limit int64, err error) {
	capacity, free, err := d.FS.Usage()
	limit = max(minLowSpace, min(capacity/20, maxLowSpace))
	return free + d.reclaimable() - d.reserved() - limit, limit, err
}

// shortage returns what part of a log its overwritten bytes must be for a compaction, 0 while the
// disk has room enough.
func (d *disk) shortage() (share int64) {
	spare, limit, err := d.headroom()
	switch {
	case err != nil || spare >= 0 || d.failed() != nil:
		return 0
	case spare >= -limit/2:
		return lowSpaceShare
	}
	return criticalSpaceShare
}

// awaitSpace is called when a write has found no room, and waits a moment for compactions of the
// disks to make some, or for whoever is at it if no disk is given. False: there is none to be
// expected, or that takes too long. until is the caller's, and zero at first, when another try is
// worth it in any case. The caller holds no lock of a replica, because compactions need them.
func (s *Store) awaitSpace(until *time.Time, disks ...*disk) bool {
	first, hope := until.IsZero(), len(disks) == 0
	for _, d := range disks {
		hope = d.shortage() > 0 && s.startCompacting(d) || hope
	}
	if !beforeDeadline(until) {
		return false
	}
	return hope && sleep(s.background, spaceRetryInterval) || first
}

// beforeDeadline reports whether a write that has found no room may go on trying.
func beforeDeadline(until *time.Time) bool {
	if until.IsZero() {
		*until = time.Now().Add(compactWaitTimeout)
	}
	return time.Now().Before(*until)
}

// findSpace is called when a write to the replica has found no room. It moves the replica to a disk
// that has some, or waits a moment as awaitRoom does. False: there is none.
func (r *Replica) findSpace(until *time.Time) bool {
	err := r.move()
	if errors.Is(err, dfserr.ErrBusy) { // it is being compacted, or moved
		return r.s.awaitSpace(until)
	}
	return err == nil && beforeDeadline(until) || r.s.awaitSpace(until, r.onDisk())
}

// reclaimSpace makes room on a disk that is short of it: it moves replicas to other disks, or compacts
// those with the most overwritten bytes. False: there is nothing to win.
func (s *Store) reclaimSpace(d *disk, share int64) (won bool) {
	if s.moveLogsAway(d) {
		return true
	}
	worth := s.topReplicas(d, func(r *Replica) int64 {
		if n := r.overwritten.Load(); n >= minOverwritten && n*share >= r.bytes.Load() {
			return n
		}
		return 0
	})
	for _, c := range worth {
		if s.background.Err() != nil || d.shortage() == 0 {
			return true
		}
		if s.compact(c.r) != nil {
			continue
		}
		won = true
		if c.r.overwritten.Load() > c.bytes/2 { // not committed yet: it waits for the next write
			c.r.overwritten.Store(1)
		}
	}
	return won || s.learnOverwritten(d)
}

// learnOverwritten opens the longest logs of which it is not known how much a compaction would
// save, because nobody has opened them since the start. False: there are none.
func (s *Store) learnOverwritten(d *disk) bool {
	if d.overwrittenKnown {
		return false
	}
	unknown := s.topReplicas(d, func(r *Replica) int64 {
		if r.overwritten.Load() == 0 && r.bytes.Load() >= minOverwritten {
			return r.bytes.Load()
		}
		return 0
	})
	work := pace{began: time.Now()}
	for _, c := range unknown {
		if _, err := c.r.pin(); err == nil { // this opens the log
			c.r.unpin()
		}
		c.r.overwritten.CompareAndSwap(0, 1) // it cannot be opened
		work.step(s.background)
	}
	d.overwrittenKnown = len(unknown) == 0
	return !d.overwrittenKnown
}

// candidate is a replica with the bytes that it comes first for.
type candidate struct {
	r     *Replica
	bytes int64
}

// topReplicas returns the replicas of a disk for which value is largest, at most lookBatch, and none for
// which it is 0.
func (s *Store) topReplicas(d *disk, value func(r *Replica) int64) []candidate {
	var list []candidate
	s.mu.Lock()
	for _, r := range s.replicas {
		if r.disk != d || r.garbage != nil {
			continue
		}
		if n := value(r); n > 0 {
			list = append(list, candidate{r, n})
		}
	}
	s.mu.Unlock()
	slices.SortFunc(list, func(a, b candidate) int {
		return cmp.Or(cmp.Compare(b.bytes, a.bytes), cmp.Compare(a.r.id, b.r.id))
	})
	return list[:min(len(list), scanBatch)]
}
