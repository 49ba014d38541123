package store

import (
	"slices"

	"dfs/internal/dfs"
)

// A snapshot is a Raft index, and so is a version. The chunk's state in a snapshot is the result of
// the mutations whose effective version is lower. A pin is such an index whose state the log must
// keep. This file has the pins, and counts the bytes that only they need.

// pinSet holds pins in ascending order. It is never modified, so indexes may share it.
type pinSet []dfs.Index

// with returns the union of p and more, which may be in any order.
func (p pinSet) with(more []dfs.Index) pinSet {
	all := slices.Concat(p, more)
	slices.Sort(all)
	return slices.Compact(all)
}

// includes reports whether p has all pins of q.
func (p pinSet) includes(q pinSet) bool { return len(p.with(q)) == len(p) }

// between reports whether a pin separates a mutation of version last from one of version next.
func (p pinSet) between(last, next dfs.Version) bool {
	i, found := slices.BinarySearch(p, dfs.Index(last))
	if found {
		i++
	}
	return i < len(p) && p[i] <= dfs.Index(next)
}

func (p pinSet) encode(e *encoder) {
	e.u32(uint32(len(p)))
	for _, pin := range p {
		e.u64(uint64(pin))
	}
}

func decodePins(d *decoder) (p pinSet) {
	last := dfs.Index(0)
	for range d.count(8, maxBasePayload) {
		pin := dfs.Index(d.u64())
		if pin <= last {
			d.fail("pins out of order")
			return nil
		}
		p, last = append(p, pin), pin
	}
	return p
}

// record returns the record that gives a log the version and these pins, and its payload.
func (p pinSet) record(version dfs.Version, lastSeq dfs.Seq) (record, []byte) {
	var e encoder
	p.encode(&e)
	return record{typ: recPins, version: version, seq: lastSeq, payloadLen: len(e.b), crcs: []uint32{dfs.CRC(e.b)}}, e.b
}

// parsePins decodes the payload of a pins record. The error wraps ErrCorrupt.
func parsePins(payload []byte) (pinSet, error) {
	d := decoder{b: payload}
	p := decodePins(&d)
	return p, d.finish()
}

// configRecord returns the record that gives the log a version and pins, and its payload, if any.
func (x *index) configRecord(version dfs.Version, pins pinSet) (record, []byte) {
	if slices.Equal(pins, x.pins) {
		return record{typ: recConfig, version: version, seq: x.lastSeq}, nil
	}
	return pins.record(version, x.lastSeq)
}

// pinnedState is an earlier state of the chunk that a pin needs.
type pinnedState struct {
	last, next dfs.Version // effective versions of its last mutation and of the one after it
	end        int64       // the records before this position of the log produce it
	retained   int64       // its bytes that were overwritten before the next pinned state
}

// beginChange is called for each mutation and layer, with its lowest effective version and its
// position in the log. It notes the state before it, if a pin needs that.
func (x *index) beginChange(first dfs.Version, logOff int64) {
	if len(x.pins) > 0 && x.pins.between(x.newest, first) {
		x.pinned = append(x.pinned, pinnedState{last: x.newest, next: first, end: logOff})
	}
}

// pinnedEnd returns where the newest pinned state ends in the log, or 0. No run may cross that
// position, because retain goes by the start of an extent.
func (x *index) pinnedEnd() int64 {
	if len(x.pinned) == 0 {
		return 0
	}
	return x.pinned[len(x.pinned)-1].end
}

// retain is called before [off, end) is overwritten. It counts the bytes there that the newest
// pinned state needs. An older state needs none of the others.
func (x *index) retain(off, end int64) {
	if len(x.pinned) == 0 {
		return
	}
	s := &x.pinned[len(x.pinned)-1]
	var local [8]extent
	for _, e := range x.extents.overlapping(local[:0], off, end) {
		if e.pos < s.end {
			n := min(e.end, end) - max(e.off, off)
			s.retained += n
			x.retained += n
		}
	}
}

// setPins replaces the pins. The bytes that the oldest state has retained are garbage once it is
// released. Those of another state may be needed by the one before it, so they count for that one
// until recountRetained has scanned the log.
func (x *index) setPins(pins pinSet) {
	kept := x.pinned[:0]
	for _, s := range x.pinned {
		switch {
		case pins.between(s.last, s.next):
			kept = append(kept, s)
		case len(kept) == 0:
			x.retained -= s.retained
		default:
			kept[len(kept)-1].retained += s.retained
			x.overcounted = true
		}
	}
	x.pins, x.pinned = pins, kept
}

// encodePinned appends the pins and their states to a footer. Without pins it appends nothing, so
// that earlier releases can read the footer.
func (x *index) encodePinned(e *encoder) {
	if len(x.pins) == 0 {
		return
	}
	x.pins.encode(e)
	e.u32(uint32(len(x.pinned)))
	for _, s := range x.pinned {
		e.u64(uint64(s.last))
		e.u64(uint64(s.next))
		e.u64(uint64(s.end))
		e.u64(uint64(s.retained))
	}
}

// decodePinned reads what encodePinned wrote at the end of a footer.
func (x *index) decodePinned(d *decoder) {
	if len(d.b) == 0 {
		return
	}
	if x.pins = decodePins(d); len(x.pins) == 0 {
		d.fail("empty list of pins")
	}
	for range d.count(32, len(x.pins)) {
		s := pinnedState{last: dfs.Version(d.u64()), next: dfs.Version(d.u64()), end: int64(d.u64()), retained: d.off()}
		if s.end < fileHeaderSize || s.end > x.end || !x.pins.between(s.last, s.next) {
			d.fail("pinned state at %d", s.end)
		}
		x.pinned = append(x.pinned, s)
		x.retained += s.retained
	}
}
