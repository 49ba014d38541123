package kv

import (
	"cmp"
	"slices"
	"sort"
	"sync"

	"dfs/internal/dfs"
)

// gapIndex remembers ranges of keys that hold only tombstones, so that a scan passes each with one
// seek. Badger keeps tombstones until a renewal, which is rare in a large state. Without the index,
// every listing of a directory would step over all names that it has held since.
//
// The first scan that steps over a run of tombstones records it as a gap. The writer splits a gap
// before it creates a key in it. The index is only a cache: it changes no result, is bounded, and
// starts empty with each generation and each process. It is safe for concurrent use.
type gapIndex struct {
	mu   sync.Mutex
	gaps []gap // ascending and disjoint. Guarded by mu.
	// created lists the keys that the writer has created above index horizon, oldest first. A scan
	// reads an older state, so its gaps may already contain some of them. Guarded by mu.
	created []createdKey
	horizon dfs.Index // Guarded by mu.
}

// gap is the keys from start up to, but not including, end. None of them exists at index since, or
// at any later one.
type gap struct {
	start, end string
	since      dfs.Index
	tombstones int // an estimate, which decides what to evict
}

type createdKey struct {
	key   string
	index dfs.Index
}

const (
	// maxGaps bounds the index. When it is full, the half that saves the least work is evicted.
	maxGaps = 2048
	// maxCreated bounds gapIndex.created.
	maxCreated = 16 << 10
	// A scan records a run that has cost it minRunSteps steps. A seek over a known gap counts as
	// half of that, so two neighbouring gaps are merged.
	minRunSteps = 16
	seekSteps   = minRunSteps / 2
	// A scan records a long run every pieceSteps steps, because the horizon may pass its view
	// before the run ends. The next scan then continues from there.
	pieceSteps = 4096
	// checksPerTombstone bounds the created keys that are checked to record a gap, so that
	// recording never costs more than stepping over the tombstones did.
	checksPerTombstone = 16
)

// begin declares that the writer reports the keys that it creates above index.
func (x *gapIndex) begin(index dfs.Index) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.horizon = index
}

// create must be called before a transaction that creates key at index is handed to Badger.
func (x *gapIndex) create(key string, index dfs.Index) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if len(x.created) == maxCreated {
		x.horizon = x.created[maxCreated/2-1].index
		x.created = slices.Delete(x.created, 0, maxCreated/2)
	}
	x.created = append(x.created, createdKey{key, index})
	x.splitLocked(key)
	x.evictLocked()
}

// searchLocked returns the position of the first gap that ends above key.
func (x *gapIndex) searchLocked(key string) int {
	return sort.Search(len(x.gaps), func(i int) bool { return x.gaps[i].end > key })
}

// splitLocked takes key out of the gap that contains it, if any.
func (x *gapIndex) splitLocked(key string) {
	i := x.searchLocked(key)
	if i == len(x.gaps) || x.gaps[i].start > key {
		return
	}
	g := x.gaps[i]
	parts := []gap{{g.start, key, g.since, g.tombstones / 2}, {key + "\x00", g.end, g.since, g.tombstones / 2}}
	x.gaps = slices.Replace(x.gaps, i, i+1, slices.DeleteFunc(parts, func(p gap) bool { return p.start >= p.end })...)
}

func (x *gapIndex) evictLocked() {
	if len(x.gaps) <= maxGaps {
		return
	}
	slices.SortFunc(x.gaps, func(a, b gap) int { return cmp.Compare(b.tombstones, a.tombstones) })
	x.gaps = slices.Delete(x.gaps, maxGaps/2, len(x.gaps))
	slices.SortFunc(x.gaps, func(a, b gap) int { return cmp.Compare(a.start, b.start) })
}

// find returns the gap that contains key and holds at index.
func (x *gapIndex) find(key []byte, index dfs.Index) (gap, bool) {
	x.mu.Lock()
	defer x.mu.Unlock()
	i := x.searchLocked(string(key))
	if i == len(x.gaps) || x.gaps[i].start > string(key) || x.gaps[i].since > index {
		return gap{}, false
	}
	return x.gaps[i], true
}

// record adds g, which a scan found that saw at least the changes up to index seen. It replaces the
// gaps that g overlaps. It does nothing if one of those is newer, or if the scan is too old.
func (x *gapIndex) record(g gap, seen dfs.Index) {
	x.mu.Lock()
	defer x.mu.Unlock()
	unseen := x.created[sort.Search(len(x.created), func(i int) bool { return x.created[i].index > seen }):]
	if seen < x.horizon || len(unseen) > checksPerTombstone*g.tombstones {
		return
	}
	from := x.searchLocked(g.start)
	to := from
	for ; to < len(x.gaps) && x.gaps[to].start < g.end; to++ {
		if x.gaps[to].since > g.since {
			return
		}
	}
	x.gaps = slices.Replace(x.gaps, from, to, g)
	for _, c := range unseen {
		if g.start <= c.key && c.key < g.end {
			x.splitLocked(c.key)
		}
	}
	x.evictLocked()
}

// gapScan uses and extends a gapIndex during one scan, which sees all changes up to index oldest
// and none above newest. The two differ only for the writer, whose commits may be in flight. The
// zero value does nothing.
type gapScan struct {
	index          *gapIndex
	oldest, newest dfs.Index

	// The current run of tombstones, and the steps that it has cost since it was last recorded.
	start, end        []byte
	tombstones, steps int
}

// tombstone adds a deleted key to the run. It returns the key to seek to if a gap is known there,
// and otherwise nil. The result is valid until the next call.
func (s *gapScan) tombstone(key []byte) (seek []byte) {
	if s.index == nil {
		return nil
	}
	if s.tombstones == 0 {
		s.start = append(s.start[:0], key...)
	}
	if g, known := s.index.find(key, s.newest); known {
		if g.start < string(s.start) {
			s.start = append(s.start[:0], g.start...)
		}
		s.end = append(s.end[:0], g.end...)
		s.tombstones += max(1, g.tombstones)
		s.steps += seekSteps
		seek = s.end
	} else {
		s.end = append(append(s.end[:0], key...), 0)
		s.tombstones++
		s.steps++
	}
	if s.steps >= pieceSteps {
		s.record()
	}
	return seek
}

// endRun is called at a live key, and at the end of the scan.
func (s *gapScan) endRun() {
	if s.steps >= minRunSteps {
		s.record()
	}
	s.tombstones, s.steps = 0, 0
}

func (s *gapScan) record() {
	s.index.record(gap{string(s.start), string(s.end), s.newest, s.tombstones}, s.oldest)
	s.steps = minRunSteps - 1 // any further tombstone extends the gap
}
