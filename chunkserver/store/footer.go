package store

import (
	"cmp"

	"dfs/internal/dfs"
)

// runBit marks the position of a run in a footer.
const runBit = 1 << 63

// encodeFooter returns the index footer. ok is false when the index is too big for one.
func (x *index) encodeFooter() (payload []byte, ok bool) {
	if len(x.pending) > maxPending {
		return nil, false
	}
	e := encoder{b: make([]byte, 0, 256+48*x.extents.count)}
	x.encodeState(&e)
	switch {
	case !x.hasLongTable():
		x.writers.encode(&e)
	case x.lastSeq == x.baseSeq:
		e.u32(tableInBase)
	default:
		x.writers.encodeShort(&e)
	}
	e.u64(uint64(x.baseEnd))
	e.u64(uint64(x.baseExt))
	e.u64(uint64(x.baseOverhead))
	e.u32(uint32(len(x.pending)))
	for _, p := range x.pending {
		e.u64(uint64(p.seq))
		e.u64(uint64(p.off))
		e.u64(uint64(p.end))
		e.u64(uint64(p.length))
	}
	e.u32(uint32(len(x.marks)))
	for _, m := range x.marks {
		e.u64(uint64(m.seq))
		e.u64(uint64(m.off))
	}
	e.u32(uint32(x.extents.count))
	for ext := range x.extents.all() {
		t := ext.trimmed()
		e.u64(uint64(t.off))
		e.u64(uint64(t.end))
		e.u64(uint64(t.recOff))
		e.u64(uint64(t.recEnd))
		if t.isRun() {
			e.u64(uint64(t.pos) | runBit)
			e.u64(uint64(t.runEnd))
			continue
		}
		e.u64(uint64(t.pos))
		for _, c := range t.crcs {
			e.u32(c)
		}
	}
	x.encodePinned(&e)
	return e.b, len(e.b) <= maxFooter
}

// decodeFooter restores the index of a log that ends at t.end. The error wraps ErrCorrupt; then the
// log must be scanned. It calls base if the footer leaves the table of writers to the log's base.
func decodeFooter(payload []byte, t *trailer, base func() (*index, error)) (*index, error) {
	d := decoder{b: payload}
	x := &index{end: t.end, chain: t.chain, synced: t.end, dirtyEnd: t.end}
	x.decodeState(&d)
	if d.skip(tableInBase) {
		y, err := base()
		if err != nil {
			return nil, err
		}
		x.writers = y.writers
	} else {
		x.writers = decodeWriters(&d)
	}
	x.syncedSeq, x.newest = x.lastSeq, cmp.Or(t.newest, x.lastMutationVersion())
	x.baseEnd, x.baseExt, x.baseOverhead = int64(d.u64()), int(d.u64()&0xffffffff), int64(d.u64())
	for range d.count(32, maxPending) {
		p := pendingMut{seq: dfs.Seq(d.u64()), off: d.off(), end: d.off(), length: d.off()}
		if p.seq <= x.committed || p.seq > x.lastSeq {
			d.fail("pending mutation %d", p.seq)
		}
		x.pending = append(x.pending, p)
	}
	for range d.count(16, maxFooter) {
		x.marks = append(x.marks, mark{seq: dfs.Seq(d.u64()), off: int64(d.u64())})
	}
	last := int64(0)
	for range d.count(44, maxFooter) {
		t := extent{off: d.off(), end: d.off(), recOff: d.off(), recEnd: d.off()}
		pos := d.u64()
		if t.pos = int64(pos &^ runBit); pos&runBit != 0 {
			t.runEnd = int64(d.u64())
		}
		if d.err == nil && (t.off < last || !t.valid(x)) {
			d.fail("extent %d to %d", t.off, t.end)
		}
		if d.err != nil {
			break
		}
		if !t.isRun() {
			t.crcs = make([]uint32, dfs.BlockPieces(t.recOff, t.recEnd-t.recOff))
		}
		for i := range t.crcs {
			t.crcs[i] = d.u32()
		}
		x.extents.insert(t)
		last = t.end
	}
	x.decodePinned(&d)
	return x, d.finish()
}

// valid reports whether a decoded extent is consistent with the index.
func (e *extent) valid(x *index) bool {
	if e.isRun() && (e.runEnd <= e.pos || e.runEnd > x.end || e.runEnd-e.pos > maxRun) {
		return false
	}
	return e.off < e.end && e.recOff <= e.off && e.end <= e.recEnd && e.recEnd-e.recOff <= dfs.FrameSize &&
		e.end <= x.length && e.pos >= fileHeaderSize && e.pos <= x.end-(e.recEnd-e.recOff)
}
