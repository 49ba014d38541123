package store

import (
	"cmp"
	"slices"

	"dfs/internal/dfs"
)

// layer is the merged result of consecutive mutations. Compaction and whole copies write one layer
// for each pinned state and one for the present, so a byte that several states share is stored
// once. To apply a layer to the state before it, set the length, unmap the holes, and then map the
// extents.
type layer struct {
	first   dfs.Version // effective version of its first mutation; 0 in the first layer
	last    dfs.Version // the highest effective version in it and the layers before it
	length  int64       // of the chunk
	logOff  int64       // where its first record is in the log; 0 in the first layer
	holes   []dfs.Range // ascending; none in the first layer
	extents extentMap
	// mayBeShorter says that a damaged header has left only an upper bound of the length
	// (repairheaders.go).
	mayBeShorter bool
}

// merge applies a history, up to mutation limit, to the layer top, which is empty if the history
// starts at the beginning of the log. It begins a new layer wherever split holds for the effective
// versions of two changes, and returns all layers from top on. The history must have passed replay,
// or be part of an open log.
func (h *history) merge(top layer, limit dfs.Seq, split func(last, next dfs.Version) bool) ([]layer, error) {
	out := []layer{top}
	err := h.each(func(r *record) error {
		top := &out[len(out)-1]
		if r.typ.mutation() && r.seq > limit {
			return nil
		}
		if first := r.firstVersion(); split(top.last, first) {
			out = append(out, layer{first: first, last: top.last, length: top.length, logOff: r.logOff})
			top = &out[len(out)-1]
		}
		if r.typ != recBase {
			top.apply(r)
			return nil
		}
		x := newIndex(&h.log.head)
		err := h.log.readBase(r, x)
		top.last, top.length = x.newest, x.length // the first layer record, if there is one, replaces both
		return err
	})
	if err != nil {
		return nil, err
	}
	if out[0].first == 0 {
		out[0].holes = nil
	}
	for i := range out {
		out[i].holes = mergeRanges(out[i].holes)
	}
	return out, nil
}

// apply merges a record into the layer.
func (y *layer) apply(r *record) {
	switch r.typ {
	case recWrite, recExtent:
		y.extents.add(r, 0)
		y.length = max(y.length, r.rangeEnd())
	case recZero, recHole:
		y.punch(r.off, r.rangeEnd())
	case recTruncate, recLayer:
		y.punch(r.off, y.length)
		y.length = r.off
	}
	if r.typ == recLayer {
		y.last = r.version
	} else if r.typ.mutation() {
		y.last = max(y.last, r.firstVersion())
	}
}

// punch makes [off, end) a hole.
func (y *layer) punch(off, end int64) {
	if end = min(end, y.length); off < end {
		y.extents.remove(off, end)
		y.holes = append(y.holes, dfs.Range{Off: off, Len: end - off})
	}
}

// mergeRanges sorts ranges in place, and joins those that overlap or touch.
func mergeRanges(list []dfs.Range) []dfs.Range {
	slices.SortFunc(list, func(a, b dfs.Range) int { return cmp.Compare(a.Off, b.Off) })
	out := list[:0]
	for _, r := range list {
		if n := len(out); n > 0 && r.Off <= out[n-1].End() {
			out[n-1].Len = max(out[n-1].End(), r.End()) - out[n-1].Off
		} else {
			out = append(out, r)
		}
	}
	return out
}
