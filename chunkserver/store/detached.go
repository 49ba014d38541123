package store

import (
	"sync/atomic"
	"time"

	"dfs/internal/async"
	"dfs/internal/vfs"
)

// Nothing can interrupt a call to a disk. Work that also serves other disks therefore makes such
// calls on another goroutine, and stops waiting for it if the disk hangs.

// usageTimeout is how long a caller waits for a disk's free space.
const usageTimeout = 250 * time.Millisecond

// detach runs f on a goroutine that Close waits for, or on the caller's once Close has begun.
func (s *Store) detach(f func()) <-chan struct{} {
	done := make(chan struct{})
	run := func() { f(); close(done) }
	s.mu.Lock()
	closed := s.closed
	if !closed {
		s.wg.Go(run)
	}
	s.mu.Unlock()
	if closed {
		run()
	}
	return done
}

// await waits for a detached call, and returns false if the disk is hung first. A failed disk gets
// no probes, so there the call's own time decides.
func (d *disk) await(done <-chan struct{}) bool {
	for began := time.Now(); !d.hung(); {
		if d.failed() != nil && time.Since(began) >= hungAfter {
			d.countUntil(&d.overdueCalls, done)
			break
		}
		select {
		case <-done:
			return true
		case <-time.After(recently):
			d.startProbe(recently)
		}
	}
	return false
}

// countUntil counts a call that is late until it is done.
func (d *disk) countUntil(late *atomic.Int32, done <-chan struct{}) {
	late.Add(1)
	d.s.detach(func() { <-done; late.Add(-1) })
}

// call runs f, which uses the disk. If the disk hangs, it returns false and leaves f running.
func (d *disk) call(f func()) bool { return d.await(d.s.detach(f)) }

// space is a result of vfs.FS.Usage.
type space struct {
	capacity, free int64
	err            error
	inodesPercent  int
}

// measure calls FS.Usage, and keeps the result for usage.
func (d *disk) measure() (capacity, free int64, err error) {
	capacity, free, err = d.FS.Usage()
	d.space.Store(&space{capacity, free, err, vfs.InodesPercent(d.FS)})
	return capacity, free, err
}

// usage is like FS.Usage, but returns the last result while a call is late.
func (d *disk) usage() (capacity, free int64, err error) {
	if d.lateUsages.Load() == 0 {
		done := d.s.detach(func() { _, _, _ = d.measure() })
		if over, err := async.WaitFor(d.s.background, done, usageTimeout); !over && err == nil {
			d.countUntil(&d.lateUsages, done)
		}
	}
	last := d.space.Load()
	return last.capacity, last.free, last.err
}
