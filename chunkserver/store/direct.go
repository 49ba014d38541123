package store

import (
	"math/big"
	"sync"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/vfs"
)

// On a disk that does not seek, filling the page cache costs a scan more than reading does. Large
// reads of uncached bytes therefore bypass it, unless the bytes are read for the second time
// (docs/design/storage.md).

const (
	// minDirect is the shortest direct read. Clients that send shorter ones have too few in flight
	// to do without the kernel's read-ahead.
	minDirect = 512 * dfs.KiB
	// kernelAhead is more than the kernel reads ahead for a few of those.
	kernelAhead = 4 * dfs.MiB
	// minSeekless is the shortest read that a fast disk serves without advice.
	minSeekless = 64 * dfs.KiB
	// directSlack is the room in a read buffer for the alignment and the record headers.
	directSlack = 32 * dfs.KiB

	// seeklessProbe is less than a hard disk needs for the probe, unless it has a write cache.
	seeklessProbe = 3 * time.Millisecond
	// seekingRead is less than a read takes while two scans share a hard disk.
	seekingRead = 12 * time.Millisecond
	// A disk counts as a hard disk for seekingFor, once such reads have taken seekingExcess longer
	// than the others.
	seekingExcess = time.Second
	seekingFor    = time.Minute
)

// seekWatch unmasks a hard disk whose probe is fast. It weighs reads by their time, so that cached
// ones hide nothing. It is safe for concurrent use.
type seekWatch struct {
	mu     sync.Mutex
	excess time.Duration // guarded by mu
	until  time.Time     // guarded by mu
}

// note records the time of a scan's read. One stall counts little.
func (w *seekWatch) note(took time.Duration) {
	if took < seekingRead {
		took = -took
	}
	w.add(min(took, 4*seekingRead))
}

func (w *seekWatch) add(excess time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.excess = max(0, w.excess+excess); w.excess >= seekingExcess {
		w.excess, w.until = 0, time.Now().Add(seekingFor)
	}
}

func (w *seekWatch) seeks() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return time.Now().Before(w.until)
}

// seekless reports whether the disk is known to be fast. Its own claim would not do, because
// virtual disks claim to rotate.
func (d *disk) seekless() bool {
	probe := d.latency.least() // The others may have waited behind writers.
	return probe > 0 && probe < seeklessProbe && !d.seeking.seeks()
}

// readOnce records the parts of a chunk that were read directly. It is safe for concurrent use.
type readOnce struct {
	mu    sync.Mutex
	parts big.Int // guarded by mu: one bit for every minDirect bytes
}

// first records a read of at least minDirect bytes, and reports whether it is the first there.
func (o *readOnce) first(off, n int64) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	first := o.parts.Bit(int(off/minDirect)) == 0
	for i := off / minDirect; i < (off+n)/minDirect; i++ {
		o.parts.SetBit(&o.parts, int(i), 1)
	}
	return first
}

// spanOf returns the part of the log that has a range of the chunk in its order, with little in
// between. ok is false if there is none, as after overwrites.
func spanOf(extents []extent, want dfs.Range) (span dfs.Range, ok bool) {
	if len(extents) == 0 {
		return span, false
	}
	span.Off = extents[0].logRange(want).Off
	at := want.Off
	for _, e := range extents {
		part := e.logRange(want)
		if e.isRun() || e.off > at || part.Off < span.End() {
			return span, false
		}
		at, span.Len = e.end, part.End()-span.Off
	}
	return span, at >= want.End() && span.Len+2*vfs.DirectAlign <= want.Len+directSlack
}

// readSeekless is readRange for a span on a fast disk. It leaves reading ahead to the kernel, which
// allocates larger pages without advice.
func (o *openLog) readSeekless(d *disk, l *logFile, extents []extent, want, span dfs.Range, res *ReadResult) error {
	defer func(began time.Time) { d.seeking.note(time.Since(began)) }(time.Now())
	if want.Len >= minDirect && !l.staysCached(span) && o.readOnce.first(want.Off, want.Len) {
		if l.readDirect(extents, want, span, res) {
			return nil
		}
		res.Release() // The usual read decides what is damaged.
		d.seeking.add(seekingExcess)
	}
	return l.readRange(extents, want.Off, want.Len, res)
}

// staysCached reports whether a span is cached, and not merely by the kernel's read-ahead for the
// short reads with which a scan begins. Reading those pages would fetch the next ones, and so on.
func (l *logFile) staysCached(span dfs.Range) bool {
	if !vfs.Cached(l.f, span.Off, span.Len) {
		return false
	}
	size, err := l.f.Size()
	return err != nil || span.End()+kernelAhead >= size || vfs.Cached(l.f, span.End()+kernelAhead, 1)
}

// readDirect reads a span with one request, and reports whether it has verified the range. The
// first extent stays where it arrives, and the others move down over the record headers.
func (l *logFile) readDirect(extents []extent, want, span dfs.Range, res *ReadResult) bool {
	res.buf = largeBufs.Get().(*[]byte) // Go aligns such a large object to a page.
	from, to := span.Off&^(vfs.DirectAlign-1), (span.End()+vfs.DirectAlign-1)&^(vfs.DirectAlign-1)
	loaded := (*res.buf)[slack:][:to-from]
	if n, _ := l.f.(vfs.DirectReader).ReadDirect(loaded, from); from+int64(n) < span.End() {
		return false
	}
	rr := rangeReader{log: l, buf: (*res.buf)[extents[0].logPos(want.Off)-from:], loaded: loaded, loadedPos: from}
	return rr.assemble(extents, want.Off, want.Len, res) == nil
}
