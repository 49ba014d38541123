package store

import (
	"errors"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// The index has the present, but only a scan of the record headers yields the states of snapshots.
// If that scan fails, RepairHeaders builds a timeline from what is left:
//
//  1. It merges the intact records, and the headers that other replicas have in place of the
//     damaged ones. The bytes that any other damaged record may have changed become unknown. That
//     is all of them, unless the index or the record's neighbors limit its range (damagedlog.go).
//  2. It goes back from the present, and fills in the unknown bytes that have not changed since
//     (this file).
//
// An unknown extent reads as corrupt, so Repair fetches it or gives it up like a bad block.

// ScanError says that the state of a snapshot cannot be found without RepairHeaders.
type ScanError struct{ error }

func (e ScanError) Unwrap() error { return e.error }

// HeaderSources describe a chunk and its other replicas for RepairHeaders.
type HeaderSources struct {
	ChunkSize int64
	// Headers returns the results of Replica.Headers on the other replicas. If one of them has not
	// answered, it also returns an error.
	Headers func(after, last dfs.Seq) ([][]byte, error)
	// Length returns the chunk's length as of an index, from a replica that can read the last byte.
	// ErrStateLost means that all have answered, and none can. Length may be nil, except before a
	// Repair or a salvage, which would give up the end of a state whose length is in doubt.
	Length func(asOf dfs.Index) (int64, error)
}

// RepairHeaders lets reads of snapshots, Repair and whole copies go on past damaged record headers,
// until the log is closed or replaced. It writes nothing, and does nothing if the log has no pinned
// state or no such damage. It fails if it needs a replica that has not answered.
func (r *Replica) RepairHeaders(opts HeaderSources) error {
	o, err := r.acquire()
	if err != nil {
		return err
	}
	defer r.release()
	log, x, drops, err := o.freeze()
	if err != nil {
		return err
	}
	defer o.releaseLog(log)
	if !x.pins.between(0, x.newest) {
		return nil
	}
	var repaired *timeline
	if _, err := log.rebuild(x.end); err != nil {
		h := newHeaderRepair(log, x, opts)
		if err := h.mergeLog(); err != nil {
			return err
		}
		if repaired, err = h.fillIn(); err != nil {
			return err
		}
		repaired.drops = drops
	}
	o.timelineMu.Lock()
	defer o.timelineMu.Unlock()
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.drops != drops {
		return dfserr.Errorf(dfserr.ErrBusy, "chunk %v: log was changed while its headers were repaired", r.id)
	}
	if o.repaired != nil && o.repaired.end >= x.end && opts.Length == nil { // It may have the lengths.
		return nil
	}
	o.repaired = repaired
	r.s.timelines.remove(o)
	return nil
}

// freeze returns the log, which the caller must release, and a copy of its index without the
// writers and the pending mutations.
func (o *openLog) freeze() (_ *logFile, _ *index, drops int, _ error) {
	o.mu.RLock()
	defer o.mu.RUnlock()
	if err := o.checkIntactLocked(); err != nil {
		return nil, nil, 0, err
	}
	x := *o.x
	x.epochs, x.pinned, x.marks, x.extents = slices.Clone(x.epochs), slices.Clone(x.pinned), slices.Clone(x.marks), x.extents.clone()
	x.writers, x.pending = nil, nil
	return o.log.acquire(), &x, o.drops, nil
}

// fillIn completes the merged layers from the index and the other replicas' lengths.
func (h *headerRepair) fillIn() (*timeline, error) {
	layers := make([]layer, len(h.layers))
	// These describe the state at the end of layer i.
	known, limit, exact := new(h.x.extents.clone()), h.x.length, true
	for i := len(h.layers) - 1; i >= 0; i-- {
		y, begin := &h.layers[i], int64(0)
		if i > 0 {
			begin = h.x.endOfState(h.layers[i-1].last)
		}
		written := y.extents.ranges()
		changed := mergeRanges(slices.Concat(written, y.holes))
		for _, span := range written {
			y.takeFrom(known, span, begin)
		}
		for _, span := range changed {
			known.forgetSince(span, begin)
		}
		if err := h.settleLength(&y.layer, limit, exact); err != nil {
			return nil, err
		}
		mayHaveGrown := slices.ContainsFunc(changed, func(r dfs.Range) bool { return r.End() >= y.length })
		if limit, exact = y.length, !y.mayBeShorter && !mayHaveGrown; y.resized {
			limit, exact = h.opts.ChunkSize, false
		}
		layers[i] = y.layer
	}
	markDoubtfulEnds(layers)
	if !h.x.isResultOf(layers) { // A repair must never change the live file.
		return nil, dfserr.Errorf(dfserr.ErrCorrupt, "chunk %v: the intact records of the log contradict its index", h.log.head.chunk)
	}
	return &timeline{layers: layers, end: h.x.end, borrowed: h.borrowed}, nil
}

// settleLength lowers a length that may be too high to that of another replica, or else to a limit.
// exact says that the limit is the true length.
func (h *headerRepair) settleLength(y *layer, limit int64, exact bool) error {
	if y.mayBeShorter && !exact && h.opts.Length != nil {
		switch length, err := h.opts.Length(dfs.Index(y.last) + 1); {
		case err == nil:
			limit, exact, h.borrowed = length, true, true
		case !errors.Is(err, dfserr.ErrStateLost):
			return err
		}
	}
	y.punch(limit, y.length)
	y.length, y.holes = min(y.length, limit), mergeRanges(y.holes)
	y.mayBeShorter = y.mayBeShorter && !exact && y.length > 0
	return nil
}

// markDoubtfulEnds makes the last byte of a state unknown if its length may be too high. A log has
// no other way to store that doubt, and the surplus must not read as zeros.
func markDoubtfulEnds(layers []layer) {
	for i := range layers[:len(layers)-1] {
		y, next := &layers[i], &layers[i+1]
		if !y.mayBeShorter {
			continue
		}
		switch last := visible(layers[:i+1], nil, y.length-1, y.length); {
		case len(last) == 0:
			next.holes = mergeRanges(append(next.holes, dfs.Range{Off: y.length - 1, Len: 1}))
		case !last[0].isUnknown():
			y.mayBeShorter = false
			continue
		}
		y.forget(y.length-1, y.length)
	}
	layers[0].holes = nil
}

// isResultOf reports whether the last state of the layers has exactly the index's bytes.
func (x *index) isResultOf(layers []layer) bool {
	var live int64
	for _, e := range visible(layers, nil, 0, x.length) {
		own := x.extents.within(dfs.Range{Off: e.off, Len: e.end - e.off})
		if len(own) != 1 || own[0].off != e.off || own[0].end != e.end || own[0].logEnd() != e.logEnd() {
			return false
		}
		live += e.end - e.off
	}
	return live == x.extents.live && layers[len(layers)-1].length == x.length
}

// endOfState returns a position of the log before which no record has an effective version above
// last.
func (x *index) endOfState(last dfs.Version) (end int64) {
	for _, s := range x.pinned {
		if s.last <= last {
			end = s.end
		}
	}
	return end
}

// takeFrom replaces a range of the layer by what is known of the state at its end. It leaves the
// extents before position begin of the log to the earlier layers, so that they are stored once.
func (y *layer) takeFrom(known *extentMap, span dfs.Range, begin int64) {
	at := span.Off
	for _, e := range known.within(span) {
		y.punch(at, e.off)
		switch at = e.end; {
		case e.isUnknown():
		case e.logEnd() <= begin:
			y.extents.remove(e.off, e.end)
		default:
			y.extents.insert(e)
		}
	}
	y.punch(at, span.End())
}

// forgetSince makes a range unknown, except for the extents before position begin of the log.
func (m *extentMap) forgetSince(span dfs.Range, begin int64) {
	before := m.within(span)
	m.insert(unknownExtent(span.Off, span.End()))
	for _, e := range before {
		if e.logEnd() <= begin {
			m.insert(e)
		}
	}
}

// within returns the parts of the extents that lie in a range.
func (m *extentMap) within(span dfs.Range) []extent {
	list := m.overlapping(nil, span.Off, span.End())
	for i := range list {
		list[i].off, list[i].end = max(list[i].off, span.Off), min(list[i].end, span.End())
	}
	return list
}

// unknownExtent stands for bytes that a damaged record may have changed. Only a repaired timeline
// has such extents. They lie far before the log, so none overlaps or continues a real one there.
func unknownExtent(off, end int64) extent {
	return extent{off: off, end: end, recOff: off, recEnd: end, pos: -2 * dfs.MaxChunkSize}
}

func (e extent) isUnknown() bool { return e.pos < 0 }

// errUnknown returns the error for a read of unknown bytes.
func (l *logFile) errUnknown() error {
	return dfserr.Errorf(dfserr.ErrCorrupt, "chunk %v: the bytes of a snapshot depend on a record whose header is damaged", l.head.chunk)
}
