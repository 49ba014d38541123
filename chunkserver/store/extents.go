package store

import (
	"iter"
	"slices"
	"sort"

	"dfs/internal/dfs"
)

// extent says that bytes [off, end) of the chunk are found in the log, inside the payload of one
// record, or in a run of records (runs.go).
type extent struct {
	off, end       int64 // in the chunk
	recOff, recEnd int64 // the range of the whole record, in the chunk; contains [off, end)
	pos            int64 // in the log, of the byte at recOff; for a run, of its first record
	crcs           []uint32
	runEnd         int64 // in the log; 0 unless it is a run
}

// logPos returns where the byte at offset off of the chunk is in the log.
func (e *extent) logPos(off int64) int64 { return e.pos + off - e.recOff }

// pieceStart returns the start of the piece that holds offset off, and pieceEnd the end of the one
// that holds off-1. A piece is the part of a record within one block, and has its own checksum.
func (e *extent) pieceStart(off int64) int64 { return max(e.recOff, off&^(dfs.BlockSize-1)) }

func (e *extent) pieceEnd(off int64) int64 {
	return min(e.recEnd, (off+dfs.BlockSize-1)&^(dfs.BlockSize-1))
}

// crc returns the checksum of the piece that begins at off.
func (e *extent) crc(off int64) uint32 { return e.crcs[off/dfs.BlockSize-e.recOff/dfs.BlockSize] }

// trimmed returns the extent without the pieces of its record that it does not touch.
func (e extent) trimmed() extent {
	if e.isRun() {
		return e
	}
	start, end := e.pieceStart(e.off), e.pieceEnd(e.end)
	first := start/dfs.BlockSize - e.recOff/dfs.BlockSize
	e.crcs = e.crcs[first : first+int64(dfs.BlockPieces(start, end-start))]
	e.pos, e.recOff, e.recEnd = e.logPos(start), start, end
	return e
}

// extentOf describes the whole payload of a record of data.
func extentOf(r *record) extent {
	return extent{off: r.off, end: r.rangeEnd(), recOff: r.off, recEnd: r.rangeEnd(), pos: r.payloadAt(), crcs: r.crcs}
}

// extentSpan is the size of a bucket of extents. An update moves only the extents in its bucket.
const extentSpan = dfs.FrameSize

// extentMap holds the live bytes of a chunk: extents in ascending order that do not overlap, none
// of them across a multiple of extentSpan. What no extent covers reads as zero. Not safe for
// concurrent use.
type extentMap struct {
	spans [][]extent // by offset / extentSpan
	count int
	live  int64 // total length
	// stretches counts the groups of adjacent extents in a span. A base needs a record for each.
	stretches int
}

// all iterates over the extents in order. The caller must not modify them.
func (m *extentMap) all() iter.Seq[*extent] {
	return func(yield func(*extent) bool) {
		for _, span := range m.spans {
			for i := range span {
				if !yield(&span[i]) {
					return
				}
			}
		}
	}
}

// clone returns a copy that later changes to m do not affect.
func (m *extentMap) clone() extentMap {
	c := *m
	c.spans = make([][]extent, len(m.spans))
	for i, span := range m.spans {
		c.spans[i] = slices.Clone(span)
	}
	return c
}

// overlapping appends to list the extents that share a byte with [off, end).
func (m *extentMap) overlapping(list []extent, off, end int64) []extent {
	for at := off; at < end; at = (at/extentSpan + 1) * extentSpan {
		k := int(at / extentSpan)
		if k >= len(m.spans) {
			break
		}
		span := m.spans[k]
		for _, e := range span[firstAfter(span, off):] {
			if e.off >= end {
				return list
			}
			list = append(list, e)
		}
	}
	return list
}

// firstAfter returns the index of the first extent that ends after off.
func firstAfter(span []extent, off int64) int {
	return sort.Search(len(span), func(i int) bool { return span[i].end > off })
}

// remove unmaps [off, end).
func (m *extentMap) remove(off, end int64) {
	end = min(end, int64(len(m.spans))*extentSpan)
	for off < end {
		to := min(end, (off/extentSpan+1)*extentSpan)
		m.replace(off, to, nil)
		off = to
	}
}

// insert maps the extent's range to it, in place of any earlier extents there.
func (m *extentMap) insert(e extent) {
	if n := int((e.end-1)/extentSpan) + 1; n > len(m.spans) {
		m.spans = append(m.spans, make([][]extent, n-len(m.spans))...)
	}
	for end := e.end; e.off < end; e.off = e.end {
		e.end = min(end, (e.off/extentSpan+1)*extentSpan)
		m.replace(e.off, e.end, &e)
	}
}

// replace unmaps [off, end), which lies in one span, and maps it to with unless that is nil.
func (m *extentMap) replace(off, end int64, with *extent) {
	span := m.spans[off/extentSpan]
	i := firstAfter(span, off)
	j := i
	for ; j < len(span) && span[j].off < end; j++ {
		m.live -= span[j].end - span[j].off
	}
	var put [3]extent
	n := 0
	if i < j && span[i].off < off {
		put[n] = span[i]
		put[n].end = off
		n++
	}
	if with != nil {
		put[n] = *with
		n++
	}
	if i < j && span[j-1].end > end {
		put[n] = span[j-1]
		put[n].off = end
		n++
	}
	for _, e := range put[:n] {
		m.live += e.end - e.off
	}
	m.count += n - (j - i)
	m.stretches -= stretchesAt(span, i, j)
	span = slices.Replace(span, i, j, put[:n]...)
	m.stretches += stretchesAt(span, i, i+n)
	m.spans[off/extentSpan] = span
}

// stretchesAt returns how many stretches begin with one of the extents from first to last.
func stretchesAt(span []extent, first, last int) (n int) {
	for k := first; k <= last && k < len(span); k++ {
		if k == 0 || span[k-1].end != span[k].off {
			n++
		}
	}
	return n
}
