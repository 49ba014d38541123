package store

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"

	"dfs/internal/dfs"
	"dfs/internal/vfs"
)

// The kernel's own read-ahead is too short for a hard disk with several readers, and follows the
// log instead of the chunk. So the store tells the kernel what a scan will need
// (docs/design/storage.md). These are only hints, and no result depends on them.

const (
	// aheadWindow is the most that the store usually reads ahead at a time. It takes a hard disk
	// five times as long as a seek.
	aheadWindow = 8 * dfs.MiB
	// wideWindow replaces aheadWindow after a window whose bytes lay in scatteredWindow or more
	// places of the log. A database adds such a place with each checkpoint.
	wideWindow      = 32 * dfs.MiB
	scatteredWindow = 3
	// aheadGap is the longest gap that a hard disk reads across faster than it seeks.
	aheadGap = dfs.MiB
	// gapsPerByte bounds the bytes of such gaps, for each byte of a window.
	gapsPerByte = 8

	// minScan is the length from which adjacent reads may be a scan.
	minScan = 128 * dfs.KiB
	// scatteredRead is the number of extents from which a single read requests them all at once.
	scatteredRead = 8

	// A log of up to smallLog bytes is read whole when it is opened. Of a longer one, the last
	// usualFooter bytes are read at once.
	smallLog    = 256 * dfs.KiB
	usualFooter = 128 * dfs.KiB
)

// readRun is a range of a chunk that adjacent reads have covered.
type readRun struct {
	asOf     dfs.Index
	off, end int64
	ahead    int64 // the store has read ahead up to here
}

// scanDetector finds the scans among the reads of a log. The reads of one scan may arrive out of
// order, and between those of others. It is safe for concurrent use.
type scanDetector struct {
	scattered atomic.Bool // the last window was scattered

	mu   sync.Mutex
	runs [8]readRun // guarded by mu; the latest first
}

// note records a read, and returns the range to read ahead, which is mostly empty. With early,
// it returns that range before a read needs it.
func (d *scanDetector) note(asOf dfs.Index, off, n int64, early bool) dfs.Range {
	d.mu.Lock()
	defer d.mu.Unlock()
	run := readRun{asOf, off, off + n, off}
	if before, ok := d.takeLocked(func(r readRun) bool { return r.asOf == asOf && r.end == off && off > 0 }); ok {
		run.off, run.ahead = before.off, max(off, before.ahead)
	}
	if after, ok := d.takeLocked(func(r readRun) bool { return r.asOf == asOf && r.off == off+n }); ok {
		run.end, run.ahead = after.end, max(run.ahead, after.ahead)
	}
	var next dfs.Range
	window := min(run.window(n), windowLimit(d.scattered.Load()))
	if window > 0 && (run.ahead < run.end || early && run.ahead < run.end+window/4) {
		next = dfs.Range{Off: max(run.ahead, run.end-n), Len: window}
		run.ahead = next.End()
	}
	copy(d.runs[1:], d.runs[:])
	d.runs[0] = run
	return next
}

// takeLocked removes the latest run that matches.
func (d *scanDetector) takeLocked(matches func(readRun) bool) (run readRun, ok bool) {
	i := slices.IndexFunc(d.runs[:], matches)
	if i < 0 {
		return run, false
	}
	run = d.runs[i]
	_ = slices.Delete(d.runs[:], i, i+1) // it clears the last element
	return run, true
}

// windowLimit returns the most to read ahead, given whether the previous window was scattered.
func windowLimit(scattered bool) int64 {
	if scattered {
		return wideWindow
	}
	return aheadWindow
}

// window returns how much read-ahead a run justifies whose last read had n bytes.
func (r *readRun) window(n int64) int64 {
	switch length := r.end - r.off; {
	case length < minScan:
		return 0
	case r.off < minScan: // the scan of a file enters each chunk here, or behind a fragment's header
		return 8 * length
	case length >= 4*n:
		return length
	}
	return 0
}

// WillRead announces a read that another process makes by a Plan, so that the store reads ahead as
// it does for ReadAsOf.
func (r *Replica) WillRead(asOf dfs.Index, off, n int64) {
	if o, err := r.acquire(); err == nil {
		defer r.release()
		if !o.readAnnounced(r.onDisk().budget, asOf, off, n) {
			o.readAhead(asOf, off, n, true)
		}
	}
}

// readAhead records a read. If that continues a scan, it may start to read the next window.
func (o *openLog) readAhead(asOf dfs.Index, off, n int64, early bool) {
	o.requestWindow(asOf, o.scans.note(asOf, off, n, early))
}

// requestWindow starts to read a range of the chunk, which may be empty.
func (o *openLog) requestWindow(asOf dfs.Index, next dfs.Range) {
	if next.Len == 0 {
		return
	}
	if at, err := o.locate(asOf, next.Off, next.Len, nil); err == nil { // the read reports errors
		o.scans.scattered.Store(at.log.request(at.extents, next, aheadGap))
		o.releaseLog(at.log)
	}
}

// request starts to read a range of the chunk from its extents, in the order of the log, and across
// gaps of up to maxGap bytes. It reports whether the range is scattered over the log.
func (l *logFile) request(extents []extent, want dfs.Range, maxGap int64) (scattered bool) {
	places := placesOf(extents, want, maxGap)
	for _, p := range places {
		vfs.ReadAhead(l.f, p.Off, p.Len)
	}
	return len(places) >= scatteredWindow
}

// placesOf returns the ranges of the log that request reads. Each costs a hard disk a seek.
func placesOf(extents []extent, want dfs.Range, maxGap int64) []dfs.Range {
	parts := make([]dfs.Range, len(extents))
	for i, e := range extents {
		parts[i] = e.logRange(want)
	}
	slices.SortFunc(parts, func(a, b dfs.Range) int { return cmp.Compare(a.Off, b.Off) })
	var places []dfs.Range
	for spare := gapsPerByte * want.Len; len(parts) > 0; {
		from, to := parts[0].Off, parts[0].Off
		for ; len(parts) > 0 && parts[0].Off-to <= min(maxGap, spare); parts = parts[1:] {
			spare -= max(0, parts[0].Off-to)
			to = max(to, parts[0].End())
		}
		places = append(places, dfs.Range{Off: from, Len: to - from})
	}
	return places
}

// logRange returns where the log has the extent's pieces that a range of the chunk touches.
func (e *extent) logRange(want dfs.Range) dfs.Range {
	if e.isRun() {
		return dfs.Range{Off: e.pos, Len: e.runEnd - e.pos}
	}
	from, to := e.pieceStart(max(e.off, want.Off)), e.pieceEnd(min(e.end, want.End()))
	return dfs.Range{Off: e.logPos(from), Len: to - from}
}

// requestIndex starts to read what the opening of a log needs, and all data of a small one.
func requestIndex(f vfs.File, size int64) {
	if size <= smallLog {
		vfs.ReadAhead(f, 0, size)
	} else {
		vfs.ReadAhead(f, size-usualFooter, usualFooter)
	}
}
