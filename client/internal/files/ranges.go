package files

import (
	"sort"

	"dfs/internal/dfs"
)

// ranges is a set of bytes, as ascending ranges that neither are empty nor overlap.
type ranges []dfs.Range

// add adds [from, to), which must not begin before the last range.
func (s *ranges) add(from, to int64) {
	if from >= to {
		return
	}
	if n := len(*s); n > 0 && (*s)[n-1].End() >= from {
		last := &(*s)[n-1]
		last.Len = max(last.Len, to-last.Off)
		return
	}
	*s = append(*s, dfs.Range{Off: from, Len: to - from})
}

// within returns the bytes that lie in r.
func (s ranges) within(r dfs.Range) (in ranges) {
	for i := sort.Search(len(s), func(i int) bool { return s[i].End() > r.Off }); i < len(s) && s[i].Off < r.End(); i++ {
		in.add(max(s[i].Off, r.Off), min(s[i].End(), r.End()))
	}
	return in
}

// minus returns the bytes that other lacks.
func (s ranges) minus(other ranges) (rest ranges) {
	for _, r := range s {
		at := r.Off
		for _, cut := range other.within(r) {
			rest.add(at, cut.Off)
			at = cut.End()
		}
		rest.add(at, r.End())
	}
	return rest
}

// widened returns the aligned units that have any of the bytes, as far as they lie before end.
func (s ranges) widened(unit, end int64) (wide ranges) {
	for _, r := range s {
		wide.add(r.Off/unit*unit, min(end, (r.End()+unit-1)/unit*unit))
	}
	return wide
}

// split returns the same bytes in ranges of at most size bytes.
func (s ranges) split(size int64) (parts ranges) {
	for _, r := range s {
		for off := r.Off; off < r.End(); off += size {
			parts = append(parts, dfs.Range{Off: off, Len: min(size, r.End()-off)})
		}
	}
	return parts
}
