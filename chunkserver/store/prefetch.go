package store

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"dfs/internal/dfs"
)

// A client that scans a file announces the ranges that it will read next. The store brings them
// into the page cache while their disks have nothing else to do (docs/design/wide-streams.md).
// These are only hints, and no result depends on them.

const (
	// prefetchStep is how much a prefetch reads at a time. Another request waits no longer than
	// that.
	prefetchStep = 2 * dfs.MiB
	// prefetchLife is how long a prefetch waits for its disk and its reader.
	prefetchLife = 5 * time.Second
	// maxPrefetches bounds those of one device, and prefetchMemoryShare the part of Options.Memory
	// that all may take.
	maxPrefetches       = 64
	prefetchMemoryShare = 0.25
)

// prefetch is an announced range. It ends when the range has been read, or after prefetchLife.
type prefetch struct {
	r    *Replica
	asOf dfs.Index
	dfs.Range
	expiry *time.Timer

	// Guarded by prefetchQueue.mu.
	requested int64 // the disk has been asked for the range up to here
	unread    int64 // bytes that its readers have yet to read
}

func (p *prefetch) needsDisk() bool { return p.requested < p.End() }

// advanceLocked returns up to n bytes for the caller to request, from off on if that is further.
func (p *prefetch) advanceLocked(off, n int64) dfs.Range {
	from := max(p.requested, off)
	p.requested = min(from+n, p.End())
	return dfs.Range{Off: from, Len: p.requested - from}
}

// prefetchQueue holds the prefetches of one device. The zero value is ready, and it is safe for
// concurrent use.
type prefetchQueue struct {
	length atomic.Int32 // of all

	mu      sync.Mutex
	all     []*prefetch // guarded by mu; the oldest first
	running bool        // guarded by mu: disk.runPrefetches
}

// Prefetch announces that a client will soon read a range of at most dfs.PrefetchSize bytes. It
// does not wait for the disk. Unless declineAt is 0, it declines if the disk already has that many
// times dfs.PrefetchSize to read or write, and returns that load. It refuses with a load of 0 if
// the disk hangs, or the server has too many prefetches.
func (r *Replica) Prefetch(asOf dfs.Index, want dfs.Range, declineAt int) (accepted bool, load int) {
	d := r.onDisk()
	if d.hung() {
		return false, 0
	}
	if o := r.logIfOpen(); o != nil && asOf == 0 {
		o.mu.RLock()
		want.Len = min(want.Len, o.x.length-want.Off)
		o.mu.RUnlock()
	}
	if want.Len <= 0 {
		return true, 0
	}
	p := &prefetch{r: r, asOf: asOf, Range: want, requested: want.Off, unread: want.Len}
	if r.isCached(asOf, want) {
		p.requested = want.End()
	} else if declineAt > 0 && r.isInterleaved(asOf, want) {
		declineAt = 0 // Another replica would have to read the bytes of the other ranges again.
	}
	q, otherLoad := &d.budget.prefetches, d.budget.loadOfDemand()
	q.mu.Lock()
	defer q.mu.Unlock()
	if same := q.findLocked(r, asOf, want.Off); same != nil && same.Range == want { // Several clients read the file.
		same.unread += want.Len
		return true, 0
	}
	if load = otherLoad + q.loadLocked(); p.needsDisk() && declineAt > 0 && load >= declineAt {
		return false, load
	}
	if len(q.all) >= maxPrefetches || r.s.exceedsShare(r.s.promised.Load()+want.Len, prefetchMemoryShare) {
		return false, 0
	}
	q.addLocked(p)
	if !q.running && p.needsDisk() {
		q.running = true
		r.s.goUnlessClosed(d.runPrefetches)
	}
	return true, 0
}

// LoadIfClosed returns the load by which Prefetch would decline, or 0 if the replica's log is open.
// It lets a caller decline without the seeks that open the log.
func (r *Replica) LoadIfClosed() int {
	if r.logIfOpen() != nil {
		return 0
	}
	b := r.onDisk().budget
	load := b.loadOfDemand()
	b.prefetches.mu.Lock()
	defer b.prefetches.mu.Unlock()
	return load + b.prefetches.loadLocked()
}

// loadOfDemand returns what the device has to do besides prefetches, in units of dfs.PrefetchSize.
func (b *budget) loadOfDemand() int {
	load := int(b.writeback.bytes() / dfs.PrefetchSize)
	if !b.demand.isIdle() {
		load++
	}
	return load
}

// isCached is cached for a caller that does not use the replica yet.
func (r *Replica) isCached(asOf dfs.Index, want dfs.Range) bool {
	if _, err := r.use(); err != nil {
		return false
	}
	defer r.release()
	return r.cached(asOf, want.Off, want.Len)
}

// Prefetched returns the bytes that prefetches have requested since the store was opened.
func (s *Store) Prefetched() int64 { return s.prefetched.Load() }

func (q *prefetchQueue) addLocked(p *prefetch) {
	q.all = append(q.all, p)
	q.length.Add(1)
	p.r.s.promised.Add(p.Len)
	p.expiry = time.AfterFunc(prefetchLife, func() { q.remove(p) })
}

func (q *prefetchQueue) remove(p *prefetch) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.removeLocked(p)
}

func (q *prefetchQueue) removeLocked(p *prefetch) {
	if i := slices.Index(q.all, p); i >= 0 {
		q.all = slices.Delete(q.all, i, i+1)
		q.length.Add(-1)
		p.r.s.promised.Add(-p.Len)
		p.expiry.Stop()
	}
}

// findLocked returns the prefetch that has a byte of a replica, or nil.
func (q *prefetchQueue) findLocked(r *Replica, asOf dfs.Index, off int64) *prefetch {
	for _, p := range q.all {
		if p.r == r && p.asOf == asOf && p.Off <= off && off < p.End() {
			return p
		}
	}
	return nil
}

// loadLocked counts the prefetches that wait for the disk.
func (q *prefetchQueue) loadLocked() (n int) {
	for _, p := range q.all {
		if p.needsDisk() {
			n++
		}
	}
	return n
}

// nextStep returns a step of the oldest prefetch that needs the disk. If there is none,
// runPrefetches must end.
func (q *prefetchQueue) nextStep() (*prefetch, dfs.Range) {
	q.mu.Lock()
	defer q.mu.Unlock()
	i := slices.IndexFunc(q.all, (*prefetch).needsDisk)
	if q.running = i >= 0; !q.running {
		return nil, dfs.Range{}
	}
	p := q.all[i]
	return p, p.advanceLocked(p.Off, prefetchStep)
}

// widen extends a step to the end of its prefetch.
func (q *prefetchQueue) widen(p *prefetch, step dfs.Range) dfs.Range {
	q.mu.Lock()
	defer q.mu.Unlock()
	p.requested = p.End()
	return dfs.Range{Off: step.Off, Len: p.End() - step.Off}
}

// runPrefetches reads steps while the device is idle, until no prefetch needs it.
func (d *disk) runPrefetches() {
	b := d.budget
	for b.demand.awaitIdle(d.s.background) == nil {
		p, step := b.prefetches.nextStep()
		if p == nil {
			return
		}
		b.noteClient()
		if len(p.r.places(p.asOf, step)) >= scatteredWindow { // Each step would seek to all those places.
			step = b.prefetches.widen(p, step)
		}
		if err := p.r.fetch(p.asOf, step); err != nil { // The read reports any damage.
			b.prefetches.remove(p)
		}
	}
}

// places returns the ranges of the log that a fetch would read, or nil if the log is not open.
func (r *Replica) places(asOf dfs.Index, want dfs.Range) []dfs.Range {
	if _, err := r.use(); err != nil {
		return nil
	}
	defer r.release()
	o := r.logIfOpen()
	if o == nil {
		return nil
	}
	at, err := o.locate(asOf, want.Off, want.Len, nil)
	if err != nil { // The read reports it.
		return nil
	}
	defer o.releaseLog(at.log)
	return placesOf(at.extents, want, aheadGap)
}

// isInterleaved reports whether random writes have mixed a range with others in the log, so that
// most of what a fetch reads belongs to those.
func (r *Replica) isInterleaved(asOf dfs.Index, want dfs.Range) bool {
	var n int64
	for _, place := range r.places(asOf, want) {
		n += place.Len
	}
	return n > 2*want.Len
}

// fetch brings a range into the page cache, and waits for the disk.
func (r *Replica) fetch(asOf dfs.Index, want dfs.Range) error {
	o, err := r.acquire()
	if err != nil {
		return err
	}
	defer r.release()
	at, err := o.locate(asOf, want.Off, want.Len, nil)
	if err != nil {
		return err
	}
	defer o.releaseLog(at.log)
	if len(at.extents) == 0 {
		return nil
	}
	o.scans.scattered.Store(at.log.request(at.extents, want, aheadGap))
	r.s.prefetched.Add(want.Len)
	var end int64
	for _, e := range at.extents {
		end = max(end, e.logRange(want).End())
	}
	return readFull(at.log.f, make([]byte, 1), end-1)
}

// readAnnounced records a read, and reports whether a prefetch has announced it. The reader then
// needs no other read-ahead, which would run on into bytes that another replica caches. If it has
// caught up with the prefetch, it gets the next window at once.
func (o *openLog) readAnnounced(b *budget, asOf dfs.Index, off, n int64) bool {
	q := &b.prefetches
	if q.length.Load() == 0 || n < minSeekless {
		return false
	}
	var next dfs.Range
	q.mu.Lock()
	p := q.findLocked(o.r, asOf, off)
	if p != nil {
		if p.requested < off+n {
			next = p.advanceLocked(max(p.Off, off-aheadWindow), max(windowLimit(o.scans.scattered.Load()), off+n-p.requested))
		}
		if p.unread -= min(n, p.End()-off); p.unread <= 0 {
			q.removeLocked(p)
		}
	}
	q.mu.Unlock()
	o.requestWindow(asOf, next)
	return p != nil
}
