package store

import (
	"math"
	"slices"
	"sync"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/vfs"
)

// The kernel blocks a call that starts writeback once a hard disk has about 10 MiB to write. So the
// store makes those calls in the background, and a stream can leave a chunk in the page cache and
// move on to other disks (docs/design/wide-streams.md). Only Sync makes anything durable.

const (
	// writeOutStep is the unit in which the store starts the kernel's writeback of a log. The disk
	// then works during the appends, and not only when a client waits for a sync.
	writeOutStep = 4 * dfs.MiB
	// gentleStep is how much of the backlog is at a hard disk at a time. A stream keeps many disks
	// busy, and other clients' requests wait for that much.
	gentleStep = 1 * dfs.MiB
	// A device's backlog is at most what it writes in maxWriteLag, and at most maxWriteBacklog.
	maxWriteLag     = 700 * time.Millisecond
	maxWriteBacklog = 2 * dfs.DefaultChunkSize
	// writeMemoryShare is the part of Options.Memory that all backlogs may take. From a tenth on,
	// the kernel would start to write them itself.
	writeMemoryShare = 0.1
	// A step that takes less than cleanStep was already written, and says nothing about the rate.
	cleanStep = time.Millisecond
	// rateMemory is the time constant with which the measured rate forgets.
	rateMemory = 500 * time.Millisecond
)

// dirtyRange is a part of a log whose writeback has yet to start. It does not keep the log open.
type dirtyRange struct {
	dfs.Range
	log *logFile
	d   *disk
}

// writeback holds the backlog of one device. The zero value is ready, and it is safe for concurrent
// use.
type writeback struct {
	mu      sync.Mutex   // guards all fields
	queue   []dirtyRange // those of one log are adjacent, which saves seeks
	backlog int64        // the bytes in queue
	taken   int64        // all bytes that have left it
	rate    float64      // in bytes per second; 0: not measured yet
	running bool         // disk.drainBacklog
}

// dueRange returns the part of a log that is ready for writeback, if that is a whole step. The
// appender calls it after it has written the record r, whose last page may get more data.
func (l *logFile) dueRange(r *record) (due dfs.Range, ok bool) {
	from, to := max(l.out, r.synced), r.logOff-r.logOff%gentleStep
	if to-from < writeOutStep {
		return due, false
	}
	l.out = to
	return dfs.Range{Off: from, Len: to - from}, true
}

// writeOutLater adds a range to the backlog. It starts the writeback of any excess itself, and then
// waits if the kernel makes it.
func (d *disk) writeOutLater(log *logFile, due dfs.Range) {
	w := &d.budget.writeback
	if start := w.add(dirtyRange{due, log, d}); start {
		d.s.goUnlessClosed(d.drainBacklog)
	}
	// Each caller takes at most as much as it has added, so that no writer works for the others.
	if w.isFull() || d.s.exceedsShare(d.s.unwritten.Load(), writeMemoryShare) {
		if oldest, ok := w.take(false); ok {
			oldest.log.f.WriteOut(oldest.Off, oldest.Len)
		}
	}
}

// drainBacklog writes the backlog of the disk's device, until there is none.
func (d *disk) drainBacklog() {
	b := d.budget
	b.demand.enter()
	defer b.demand.leave()
	for d.s.background.Err() == nil {
		began, taken := time.Now(), b.writeback.total()
		next, ok := b.writeback.take(true)
		if !ok {
			return
		}
		if err := next.writeGently(); err != nil {
			_ = next.d.markFailed("write a log", err) // The next append or sync returns it.
		}
		b.writeback.measure(taken, time.Since(began))
	}
}

// writeGently writes a range with one short request at a time, and waits for the disk.
func (r dirtyRange) writeGently() error {
	step := int64(gentleStep)
	if r.d.seekless() { // It is quick with the whole range, and each wait costs CPU time.
		step = r.Len
	}
	for off := r.Off; off < r.End(); {
		end := min(off+step, r.End())
		r.log.f.WriteOut(off, end-off)
		if err := vfs.AwaitWriteOut(r.log.f, off, end-off); err != nil {
			return err
		}
		off = end
	}
	return nil
}

// add queues a range, and reports whether the caller must start drainBacklog.
func (w *writeback) add(r dirtyRange) (start bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	at := len(w.queue)
	for i, other := range w.queue {
		if other.log == r.log {
			at = i + 1
		}
	}
	w.queue = slices.Insert(w.queue, at, r)
	w.backlog += r.Len
	r.d.s.unwritten.Add(r.Len)
	start, w.running = !w.running, true
	return start
}

// take removes the first range. If there is none for drainBacklog, that must end.
func (w *writeback) take(draining bool) (r dirtyRange, ok bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.queue) == 0 {
		w.running = w.running && !draining
		return r, false
	}
	r = w.queue[0]
	w.queue = slices.Delete(w.queue, 0, 1)
	w.backlog, w.taken = w.backlog-r.Len, w.taken+r.Len
	r.d.s.unwritten.Add(-r.Len)
	return r, true
}

func (w *writeback) total() int64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.taken
}

func (w *writeback) bytes() int64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.backlog
}

// measure updates the rate after a step, given the total before it. The steps that appends have
// started meanwhile count too.
func (w *writeback) measure(before int64, took time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if took < cleanStep {
		return
	}
	rate := float64(w.taken-before) / took.Seconds()
	if w.rate > 0 {
		rate += (w.rate - rate) * math.Exp(-float64(took)/float64(rateMemory))
	}
	w.rate = rate
}

// isFull reports whether the backlog is above the device's limit.
func (w *writeback) isFull() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	rate := w.rate
	if rate == 0 {
		rate = hardDiskRate
	}
	return float64(w.backlog) > min(maxWriteBacklog, rate*maxWriteLag.Seconds())
}

// WriteBacklog returns the appended bytes whose writeback is due, and has not started.
func (s *Store) WriteBacklog() int64 { return s.unwritten.Load() }
