package store

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// A disk is hung if its probe waits, and it has completed no sync for some time. Other calls prove
// nothing, because the page cache takes writes and serves reads for a dying device too.

const (
	// hungAfter is that time for a disk with no other work.
	hungAfter = 7 * time.Second
	// The syncs ahead of the probe add the time that a slow hard disk needs for them: syncOverhead
	// each, and their bytes at slowestRate per second. maxBacklog bounds the sum.
	syncOverhead = 20 * time.Millisecond
	slowestRate  = 20 * dfs.MiB
	maxBacklog   = 20 * time.Second
	// recently is for how long a completed sync makes an extra probe unnecessary.
	recently = time.Second
	// maxHungReads bounds the reads that begin on a hung disk, because each can block a thread.
	maxHungReads = 64
)

// progress tells a busy disk from a hung one. The zero value is an idle disk.
type progress struct {
	mu       sync.Mutex      // guards the fields below
	probing  atomic.Bool     // a probe is running; it may be read without mu
	hungAt   time.Time       // when a hang last ended
	quietAt  time.Time       // when a sync or a probe last ended, or a probe began
	backlog  time.Duration   // what the running syncs may take
	ahead    time.Duration   // backlog at about quietAt; later syncs cannot explain the silence
	advanced async.Broadcast // a sync or a probe has ended
}

// beginSync records that a sync of n bytes runs, until the caller calls endSync with the result.
func (p *progress) beginSync(n int64) (cost time.Duration) {
	cost = syncOverhead + time.Duration(n/dfs.KiB)*time.Second/(slowestRate/dfs.KiB)
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.backlog += cost; p.probing.Load() && time.Since(p.quietAt) < recently { // it may overtake the probe
		p.ahead = p.backlog
	}
	return cost
}

// endSync records that the disk has completed a sync. cost is 0 without a call of beginSync.
func (p *progress) endSync(cost time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.backlog -= cost
	p.advanceLocked()
}

func (p *progress) advanceLocked() {
	if p.hungForLocked() > 0 {
		p.hungAt = time.Now()
	}
	p.quietAt, p.ahead = time.Now(), p.backlog
	p.advanced.Notify()
}

// beginProbe reports whether a probe may start: none runs, and the disk has been quiet for so long.
func (p *progress) beginProbe(quiet time.Duration) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.probing.Load() || time.Since(p.quietAt) < quiet {
		return false
	}
	p.probing.Store(true)
	p.quietAt, p.ahead = time.Now(), p.backlog
	return true
}

func (p *progress) endProbe() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.advanceLocked()
	p.probing.Store(false)
}

// hungFor returns for how long a hung disk has completed nothing, and 0 for any other disk.
func (p *progress) hungFor() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.hungForLocked()
}

func (p *progress) hungForLocked() time.Duration {
	if quiet := time.Since(p.quietAt); p.probing.Load() && quiet >= hungAfter+min(p.ahead, maxBacklog) {
		return quiet
	}
	return 0
}

func (d *disk) hung() bool {
	return d.progress.probing.Load() && d.progress.hungFor() > 0 || d.overdueCalls.Load() > 0
}

func (d *disk) errHung() error { return dfserr.Errorf(dfserr.ErrUnavailable, "disk %s hangs", d.Name) }

// diskOf returns the disk of a chunk's arriving copy, or else of its replica. Without either it
// returns a disk that could take one, and is not hung if possible.
func (s *Store) diskOf(id dfs.ChunkID) *disk {
	s.mu.Lock()
	target := s.copying[id]
	s.mu.Unlock()
	if target != nil {
		return target
	}
	if r, err := s.Replica(id); err == nil {
		return r.onDisk()
	}
	found := s.disks[0]
	for _, d := range s.disks {
		if d.failed() == nil && (found.failed() != nil || found.hung()) {
			found = d
		}
	}
	return found
}

// Hung reports whether the disk of a chunk's replica is hung, or all disks if there is no replica.
// It does no I/O.
func (s *Store) Hung(id dfs.ChunkID) bool {
	return s.AnyHung() && s.diskOf(id).hung()
}

// HungWithin is like Hung, but also counts a hang that has ended within the given time.
func (s *Store) HungWithin(id dfs.ChunkID, within time.Duration) bool {
	return s.diskOf(id).progress.hungWithin(within)
}

func (p *progress) hungWithin(within time.Duration) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.hungForLocked() > 0 || time.Since(p.hungAt) < within
}

// AdmitRead returns ErrUnavailable if too many reads already wait for the hung disk of a replica.
// Otherwise the caller must call leave after its read.
func (s *Store) AdmitRead(id dfs.ChunkID) (leave func(), err error) {
	return s.admitWaiter(id, maxHungReads)
}

// AdmitStat is like AdmitRead for a call of State, but leaves half of the places to readers.
func (s *Store) AdmitStat(id dfs.ChunkID) (leave func(), err error) {
	return s.admitWaiter(id, maxHungReads/2)
}

func (s *Store) admitWaiter(id dfs.ChunkID, limit int32) (leave func(), err error) {
	if !s.Hung(id) || !s.Has(id) {
		return func() {}, nil
	}
	d := s.diskOf(id)
	if d.hungReads.Add(1) > limit {
		d.hungReads.Add(-1)
		return nil, d.errHung()
	}
	return func() { d.hungReads.Add(-1) }, nil
}

// Suspect starts a probe of the disk for which a chunk seems to wait, unless that disk has just
// completed a sync.
func (s *Store) Suspect(id dfs.ChunkID) { s.diskOf(id).startProbe(recently) }

// AwaitDisk waits until the disk of a chunk has completed a sync, or is hung.
func (s *Store) AwaitDisk(ctx context.Context, id dfs.ChunkID) (hung bool, err error) {
	d := s.diskOf(id)
	advanced := d.progress.advanced.Next()
	d.startProbe(0)
	for d.failed() == nil && !d.hung() {
		select {
		case <-advanced:
			return false, d.failed()
		case <-ctx.Done():
			return false, ctx.Err()
		case <-time.After(recently / 4):
		}
	}
	return true, d.failed()
}
