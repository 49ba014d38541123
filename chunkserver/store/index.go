package store

import (
	"cmp"
	"slices"

	"dfs/internal/dfs"
)

// markSpacing is how far apart in the log, in bytes, the entries of index.marks are.
const markSpacing = 256 * dfs.KiB

// maxPending is the most uncommitted mutations that a footer records.
const maxPending = 1 << 16

// pendingMut is a mutation that is not known to be committed: the bytes it changes, and the length
// of the chunk after it.
type pendingMut struct {
	seq      dfs.Seq
	off, end int64
	length   int64
}

// mark says that every mutation after seq lies in the log at or after off.
type mark struct {
	seq dfs.Seq
	off int64
}

// index is the in-memory state that results from a replica's log. It has no lock and does no I/O;
// apply updates it.
type index struct {
	version         dfs.Version
	lastSeq         dfs.Seq
	baseSeq         dfs.Seq
	committed       dfs.Seq
	length          int64
	committedLength int64
	truncVersion    dfs.Version
	epochs          []Epoch
	writers         *writerTable

	newest   dfs.Version // the highest effective version of a mutation; 0 if there is none
	pins     pinSet
	pinned   []pinnedState // oldest first
	retained int64         // the sum of their retained bytes
	// overcounted says that retained may be too high, and that no recount is queued yet.
	overcounted bool

	extents extentMap
	pending []pendingMut // ascending by seq, all above committed
	marks   []mark       // ascending in both fields

	end          int64  // of the log: where the next record goes
	chain        uint32 // crc of the last record, or of the file header
	baseEnd      int64  // end of the base and its extents; of the file header when there is no base
	baseExt      int    // number of extents and holes in the base
	baseOverhead int64  // bytes of the base that are not bytes of the chunk

	synced    int64 // the log before here is on stable storage
	syncedSeq dfs.Seq
	dirtyEnd  int64 // end of the last record that may need a sync, which a mark does not
}

// newIndex is the index of a log that consists of its file header.
func newIndex(h *fileHeader) *index {
	x := &index{
		version: h.created, writers: new(writerTable),
		end: fileHeaderSize, chain: h.crc, baseEnd: fileHeaderSize, dirtyEnd: fileHeaderSize,
	}
	x.epochs = []Epoch{{Version: h.created, First: 1}}
	return x
}

// apply adds a record, other than a base, to the index. The record must have been validated, or
// come from the log. The caller of a pins record calls setPins.
func (x *index) apply(r *record) {
	switch {
	case r.typ.inBase():
		x.applyInBase(r)
	case r.typ == recConfig:
		x.setVersion(r.version)
	case r.typ == recPins:
		x.setVersion(r.version)
		if r.logOff == x.baseEnd { // a compaction would write it again
			x.baseEnd, x.baseOverhead = r.end(), x.baseOverhead+r.end()-r.logOff
		}
	case r.typ.mutation():
		x.applyMutation(r)
	}
	if r.typ != recMark {
		x.dirtyEnd = r.end()
	}
	x.end, x.chain = r.end(), r.crc
}

// fitsBase reports whether a record of the base may come next.
func (x *index) fitsBase(r *record) bool {
	return x.lastSeq == x.baseSeq && (r.typ != recExtent || r.rangeEnd() <= x.length)
}

func (x *index) applyInBase(r *record) {
	switch r.typ {
	case recLayer:
		x.beginChange(r.firstVersion(), r.logOff)
		x.unmap(r.off, dfs.MaxChunkSize)
		x.newest, x.length, x.committedLength = r.version, r.off, r.off
	case recHole:
		x.unmap(r.off, r.rangeEnd())
		x.baseExt++
	default:
		x.put(r)
		x.baseExt++
	}
	x.baseEnd, x.baseOverhead = r.end(), x.baseOverhead+r.headerLen()
}

// put maps the range of a record to its payload.
func (x *index) put(r *record) {
	x.retain(r.off, r.rangeEnd())
	x.extents.add(r, x.pinnedEnd())
}

// unmap makes [off, end) read as zero.
func (x *index) unmap(off, end int64) {
	x.retain(off, end)
	x.extents.remove(off, end)
}

func (x *index) applyMutation(r *record) {
	last := mark{off: x.baseEnd, seq: x.baseSeq}
	if n := len(x.marks); n > 0 {
		last = x.marks[n-1]
	}
	if r.logOff >= last.off+markSpacing {
		x.marks = append(x.marks, mark{seq: x.lastSeq, off: r.logOff})
	}
	x.recordEpoch(r.version, r.seq)
	x.beginChange(r.firstVersion(), r.logOff)
	x.lastSeq, x.newest = r.seq, max(x.newest, r.firstVersion())
	p := pendingMut{seq: r.seq, off: r.off, end: r.rangeEnd()}
	switch r.typ {
	case recWrite:
		x.put(r)
		x.length = max(x.length, r.rangeEnd())
	case recZero:
		x.unmap(r.off, r.rangeEnd())
	case recTruncate:
		x.unmap(r.off, dfs.MaxChunkSize)
		p.off, p.end = min(r.off, x.length), dfs.MaxChunkSize
		x.length = r.off
		x.truncVersion = max(x.truncVersion, r.effective)
	}
	p.length = x.length
	x.pending = append(x.pending, p)
	x.writers.put(r.writer, r.request, done{off: r.off, seq: r.seq})
}

// setVersion raises the replica's version to v.
func (x *index) setVersion(v dfs.Version) {
	if v <= x.version {
		return
	}
	x.version = v
	x.epochs = append(x.epochs, Epoch{Version: v, First: x.lastSeq + 1})
}

// recordEpoch records that mutation seq was ordered under version v. v may be below the replica's
// version; the later epochs then have no mutations yet, and begin after seq.
func (x *index) recordEpoch(v dfs.Version, seq dfs.Seq) {
	i, found := slices.BinarySearchFunc(x.epochs, v, func(e Epoch, v dfs.Version) int {
		switch {
		case e.Version < v:
			return -1
		case e.Version > v:
			return 1
		}
		return 0
	})
	if !found {
		x.epochs = slices.Insert(x.epochs, i, Epoch{Version: v, First: seq})
	}
	for j := range x.epochs {
		if j <= i {
			x.epochs[j].First = min(x.epochs[j].First, seq) // a dropped tail may have moved it up
		} else {
			x.epochs[j].First = max(x.epochs[j].First, seq+1)
		}
	}
}

// clampEpochs makes empty epochs begin right after the last mutation, even if mutations that were
// later dropped had moved them up.
func (x *index) clampEpochs() {
	for j := range x.epochs {
		x.epochs[j].First = min(x.epochs[j].First, x.lastSeq+1)
	}
}

// lastMutationVersion returns the version under which the last mutation was ordered, 0 when there
// is none.
func (x *index) lastMutationVersion() dfs.Version { return x.versionOf(x.lastSeq) }

// versionOf returns the version under which a mutation from the base's on was ordered.
func (x *index) versionOf(seq dfs.Seq) dfs.Version {
	for i := len(x.epochs) - 1; i >= 0; i-- {
		if x.epochs[i].First <= seq {
			return x.epochs[i].Version
		}
	}
	return 0
}

// storedNewest returns newest as a base or trailer stores it: 0 if it is the version of the last
// mutation, which is also what earlier releases wrote there.
func (x *index) storedNewest() dfs.Version {
	if x.newest == x.lastMutationVersion() {
		return 0
	}
	return x.newest
}

// setCommitted raises the committed seq, at most to the last one.
func (x *index) setCommitted(seq dfs.Seq) {
	if seq = min(seq, x.lastSeq); seq <= x.committed {
		return
	}
	x.committed = seq
	n := 0
	for ; n < len(x.pending) && x.pending[n].seq <= seq; n++ {
		x.committedLength = x.pending[n].length
	}
	x.pending = x.pending[n:]
	if len(x.pending) == 0 {
		x.pending = nil
	}
}

// dirtyUpTo returns the highest uncommitted mutation that changes a byte of [off, end), 0 for none.
func (x *index) dirtyUpTo(off, end int64) dfs.Seq {
	for i := len(x.pending) - 1; i >= 0; i-- {
		if p := &x.pending[i]; p.off < end && off < p.end {
			return p.seq
		}
	}
	return 0
}

// seen describes the chunk to a reader of [off, off+n).
func (x *index) seen(off, n int64) Seen {
	return Seen{Length: x.length, CommittedLength: x.committedLength, Version: x.version, DirtyUpTo: x.dirtyUpTo(off, off+n)}
}

// garbage returns how many bytes of the log compaction would save, roughly.
func (x *index) garbage() int64 {
	newHeaders := int64(max(0, x.extents.stretches-x.baseExt)) * (recordHeaderSize + 4)
	return x.end - fileHeaderSize - x.extents.live - x.retained - x.baseOverhead - newHeaders
}

// encodeState appends the chunk state that base records and footers share. The table of writers
// must follow.
func (x *index) encodeState(e *encoder) {
	e.u64(uint64(x.version))
	e.u64(uint64(x.lastSeq))
	e.u64(uint64(x.baseSeq))
	e.u64(uint64(x.committed))
	e.u64(uint64(x.length))
	e.u64(uint64(x.committedLength))
	e.u64(uint64(x.truncVersion))
	e.u32(uint32(len(x.epochs)))
	for _, p := range x.epochs {
		e.u64(uint64(p.Version))
		e.u64(uint64(p.First))
	}
}

func (x *index) decodeState(d *decoder) {
	x.version = dfs.Version(d.u64())
	x.lastSeq = dfs.Seq(d.u64())
	x.baseSeq = dfs.Seq(d.u64())
	x.committed = dfs.Seq(d.u64())
	x.length = d.off()
	x.committedLength = d.off()
	x.truncVersion = dfs.Version(d.u64())
	x.epochs = nil
	for range d.count(16, maxBasePayload) {
		p := Epoch{Version: dfs.Version(d.u64()), First: dfs.Seq(d.u64())}
		if n := len(x.epochs); n > 0 && (x.epochs[n-1].Version >= p.Version || x.epochs[n-1].First > p.First) {
			d.fail("epochs out of order")
			return
		}
		x.epochs = append(x.epochs, p)
	}
	if x.baseSeq > x.committed || x.committed > x.lastSeq || len(x.epochs) == 0 ||
		x.epochs[len(x.epochs)-1].Version > x.version {
		d.fail("sequence numbers or epochs contradict one another")
	}
}

// encodeBase returns the payload of a base record: the index must have nothing uncommitted.
func (x *index) encodeBase() []byte { return x.encodeBaseWith(x.writers.encode) }

// encodeBaseWith is encodeBase with a given form of the table of writers.
func (x *index) encodeBaseWith(table func(*encoder)) []byte {
	var e encoder
	base := *x
	base.baseSeq, base.committed, base.committedLength = x.lastSeq, x.lastSeq, x.length
	// Drop the epochs that ended before the base: no tail copy can start inside them.
	for len(base.epochs) > 1 && base.epochs[1].First <= base.baseSeq {
		base.epochs = base.epochs[1:]
	}
	base.encodeState(&e)
	table(&e)
	return e.b
}

// applyBase starts the index from a base record, which must be the first after the file header.
func (x *index) applyBase(r *record, payload []byte) error {
	d := decoder{b: payload}
	x.decodeState(&d)
	x.writers = decodeWriters(&d)
	if x.lastSeq != x.baseSeq || x.committed != x.baseSeq || x.committedLength != x.length {
		d.fail("base has uncommitted mutations")
	}
	if err := d.finish(); err != nil {
		return err
	}
	x.baseEnd, x.dirtyEnd, x.end, x.chain = r.end(), r.end(), r.end(), r.crc
	x.baseOverhead = r.end() - r.logOff
	x.newest = cmp.Or(r.effective, x.lastMutationVersion())
	return nil
}
