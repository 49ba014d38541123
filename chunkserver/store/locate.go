package store

import (
	"cmp"
	"slices"
	"sort"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// This file finds the state that a read is about: the present, or the chunk's state in a snapshot.
// If no mutation is as new as the snapshot, the two are the same. Otherwise the log's timeline has
// the answer.

// located is a range of one state of the chunk.
type located struct {
	Seen
	log     *logFile // the caller must release it
	extents []extent // those that overlap the range
}

// locate finds [off, off+n) in the state of snapshot asOf, or in the present if asOf is 0. It
// appends the extents to buf.
func (o *openLog) locate(asOf dfs.Index, off, n int64, buf []extent) (located, error) {
	o.mu.RLock()
	if err := o.checkIntactLocked(); err != nil {
		o.mu.RUnlock()
		return located{}, err
	}
	x, log := o.x, o.log.acquire()
	if asOf == 0 || dfs.Index(x.newest) < asOf {
		defer o.mu.RUnlock()
		return located{x.seen(off, n), log, x.extents.overlapping(buf, off, off+n)}, nil
	}
	version, drops, end := x.version, o.drops, x.end
	for _, s := range x.pinned {
		if dfs.Index(s.last) < asOf && asOf <= dfs.Index(s.next) {
			end = s.end
		}
	}
	o.mu.RUnlock()
	t, err := o.timeline(log, drops, end, asOf)
	if err != nil {
		o.releaseLog(log)
		return located{}, err
	}
	past := t.state(asOf)
	if len(past) == 0 {
		o.releaseLog(log)
		return located{}, dfserr.Errorf(dfserr.ErrStateLost, "chunk %v as of index %d: no pin has kept that state from being merged with later writes",
			o.r.id, asOf)
	}
	// Nothing in the state is uncommitted: a primary orders mutations of a later version only after
	// its activation has given every replica the whole log.
	length := past[len(past)-1].length
	seen := Seen{Length: length, CommittedLength: length, Version: version}
	extents := visible(past, buf, off, min(off+n, length))
	if slices.ContainsFunc(extents, extent.isUnknown) || past[len(past)-1].mayBeShorter && off+n >= length {
		o.releaseLog(log)
		return located{}, log.errUnknown()
	}
	return located{seen, log, extents}, nil
}

// visible appends to list, in ascending order, the extents that make up [off, end) once the layers
// are applied. It searches from the newest layer down, until it has found the whole range.
func visible(layers []layer, list []extent, off, end int64) []extent {
	if off >= end {
		return list
	}
	var missing extentMap
	missing.insert(extent{off: off, end: end})
	var extents, gaps []extent
	start := len(list)
	for i := len(layers) - 1; i >= 0 && missing.count > 0; i-- {
		y := &layers[i]
		extents = y.extents.overlapping(extents[:0], off, end)
		for _, e := range extents {
			gaps = missing.overlapping(gaps[:0], e.off, e.end)
			for _, gap := range gaps {
				part := e
				part.off, part.end = max(e.off, gap.off), min(e.end, gap.end)
				list = append(list, part)
				missing.remove(part.off, part.end)
			}
		}
		first := sort.Search(len(y.holes), func(j int) bool { return y.holes[j].End() > off })
		for _, hole := range y.holes[first:] {
			if hole.Off >= end {
				break
			}
			missing.remove(max(hole.Off, off), hole.End())
		}
	}
	slices.SortFunc(list[start:], func(a, b extent) int { return cmp.Compare(a.off, b.off) })
	return list
}

// releaseLog drops a reader's reference, which closes a log that was replaced meanwhile.
func (o *openLog) releaseLog(log *logFile) {
	if err := log.release(); err != nil {
		o.r.s.logger.Warn("cannot close replica log", "chunk", o.r.id, "error", err)
	}
}

// LengthAsOf returns the chunk's length in the snapshot with index asOf, including mutations that
// are not known to be committed. It returns ErrStateLost if the log no longer has that state.
func (r *Replica) LengthAsOf(asOf dfs.Index) (int64, error) {
	o, err := r.acquire()
	if err != nil {
		return 0, err
	}
	defer r.release()
	at, err := o.locate(asOf, dfs.MaxChunkSize, 1, nil)
	if err != nil {
		return 0, err
	}
	o.releaseLog(at.log)
	return at.Length, nil
}
