package kv

import (
	"bytes"
	"slices"
	"sort"
)

// Reserve returns the free space in bytes that Badger's compactions may need next. A compaction
// writes all its input again before it frees any, and a full disk would kill the process.
func (db *DB) Reserve() int64 {
	db.mu.Lock()
	gen := db.gen
	db.mu.Unlock()
	if gen == nil {
		return 0
	}
	return max(0, gen.watcher.needed.Load()-gen.watcher.written.Load())
}

// withMemtables adds the tables of level 0 that n full memtables will become.
func withMemtables(tables []tableInfo, n int, opts Options) []tableInfo {
	return slices.Concat(tables, slices.Repeat([]tableInfo{{bytes: opts.MemtableBytes}}, n))
}

// compactionBytes returns how much Badger's two compactors may write at the same time. Either can
// merge one table of a level that is over its target with the tables below it. One can instead
// merge all of level 0 with the base level.
func compactionBytes(tables []tableInfo, opts Options) int64 {
	var (
		levels [numLevels][]tableInfo
		sizes  [numLevels]int64
	)
	for _, t := range tables {
		levels[t.level] = append(levels[t.level], t)
		sizes[t.level] += t.bytes
	}
	// As in Badger, a level's target is a tenth of the next one's, and level 0 goes to the deepest
	// level whose target is the least. A level above that one takes its place unless it is empty.
	var targets [numLevels]int64
	base := 0
	for i, size := numLevels-1, sizes[numLevels-1]; i > 0; i, size = i-1, size/levelMultiplier {
		targets[i] = max(size, baseLevelBytes)
		if base == 0 && (size <= baseLevelBytes || i == 1) {
			base = i
		}
	}
	top := sizes[0]
	if i := 1 + slices.IndexFunc(sizes[1:], func(size int64) bool { return size > 0 }); i > 0 && (i <= base || sizes[i] <= baseLevelBytes) {
		top += sizes[i]
	}
	var deep int64
	incoming := sizes[0] + opts.MemtableBytes
	for i := 1; i < numLevels-1; i++ {
		if sizes[i]+incoming >= targets[i] {
			deep = max(deep, largestMerge(levels[i], levels[i+1]))
		}
	}
	return max(top, deep) + deep
}

// largestMerge returns the most bytes that one table of a level and those that it overlaps in the
// next level have together.
func largestMerge(upper, lower []tableInfo) (largest int64) {
	slices.SortFunc(lower, func(a, b tableInfo) int { return bytes.Compare(a.first, b.first) })
	before := make([]int64, len(lower)+1) // the bytes of the tables before each
	for i, t := range lower {
		before[i+1] = before[i] + t.bytes
	}
	for _, t := range upper {
		from, to := 0, min(len(lower), levelMultiplier+2) // the usual overlap, if the keys are unknown
		if t.first != nil {
			from = sort.Search(len(lower), func(i int) bool { return bytes.Compare(lower[i].last, t.first) >= 0 })
			to = sort.Search(len(lower), func(i int) bool { return bytes.Compare(lower[i].first, t.last) > 0 })
		}
		largest = max(largest, t.bytes+before[to]-before[from])
	}
	return largest
}
