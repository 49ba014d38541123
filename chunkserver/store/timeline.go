package store

import (
	"math"
	"slices"
	"sort"
	"sync"

	"dfs/internal/dfs"
	"dfs/internal/lru"
)

// timeline is the beginning of a log, merged into one layer for each effective version. The chunk's
// state in any snapshot is a prefix of the layers, so one scan of the log serves all snapshots,
// whatever the pins are. A timeline is immutable.
type timeline struct {
	layers []layer // never empty
	end    int64   // it has the records before this position of the log
	drops  int     // openLog.drops of the log that it describes
	// borrowed says that RepairHeaders has needed another replica to build it.
	borrowed bool
}

// allVersions is an index above every version.
const allVersions = dfs.Index(math.MaxUint64)

// timeline returns a timeline with the state of snapshot asOf, which the records before end must
// contain. It scans only the part of the log that the cached timeline lacks. log, drops and end
// must belong to one instant. Its error is a ScanError.
func (o *openLog) timeline(log *logFile, drops int, end int64, asOf dfs.Index) (*timeline, error) {
	cache := &o.r.s.timelines
	cached := func() (t *timeline, enough bool) {
		if t = cache.get(o); t == nil {
			o.mu.RLock()
			t = o.repaired
			o.mu.RUnlock()
		}
		if t == nil || t.drops != drops {
			return &timeline{layers: make([]layer, 1), end: fileHeaderSize, drops: drops}, false
		}
		return t, t.end >= end || dfs.Index(t.layers[len(t.layers)-1].last) >= asOf
	}
	if t, enough := cached(); enough {
		return t, nil
	}
	o.timelineMu.Lock()
	defer o.timelineMu.Unlock()
	t, enough := cached()
	if enough {
		return t, nil
	}
	t, err := t.extend(log, end, func(last, next dfs.Version) bool { return last < next })
	if err != nil {
		o.markCorruptIf(log, err)
		return nil, ScanError{err}
	}
	o.mu.RLock()
	defer o.mu.RUnlock()
	if o.ended == nil && o.drops == drops {
		cache.put(o, t)
	}
	return t, nil
}

// extend returns a timeline that also has the records up to end. split is as for merge.
func (t *timeline) extend(log *logFile, end int64, split func(last, next dfs.Version) bool) (*timeline, error) {
	var chain *uint32
	if t.end == fileHeaderSize {
		chain = &log.head.crc
	}
	records, err := log.history(t.end, end, chain)
	if err != nil {
		return nil, err
	}
	n := len(t.layers) - 1
	top := t.layers[n]
	top.holes, top.extents = slices.Clone(top.holes), top.extents.clone()
	added, err := records.merge(top, noLimit, split)
	if err != nil {
		return nil, err
	}
	return &timeline{layers: slices.Concat(t.layers[:n], added), end: end, drops: t.drops}, nil
}

// state returns the layers that make up the chunk's state in snapshot asOf, or none if a compaction
// has merged that state with later mutations.
func (t *timeline) state(asOf dfs.Index) []layer {
	n := sort.Search(len(t.layers), func(i int) bool { return dfs.Index(t.layers[i].last) >= asOf })
	if n < len(t.layers) && dfs.Index(t.layers[n].first) < asOf {
		return nil
	}
	return t.layers[:n]
}

// memory estimates the timeline's size in bytes.
func (t *timeline) memory() (n int64) {
	const perLayer, perSpan, perExtent, perHole, perBlock = 128, 24, 80, 16, 4
	for i := range t.layers {
		y := &t.layers[i]
		n += perLayer + perSpan*int64(cap(y.extents.spans)) + perHole*int64(cap(y.holes)) + perBlock*y.extents.live/dfs.BlockSize
		for _, span := range y.extents.spans {
			n += perExtent * int64(cap(span))
		}
	}
	return n
}

// timelineMemory bounds the cached timelines of a store, in bytes.
const timelineMemory = 128 * dfs.MiB

// timelineCache holds the most recently used timelines of a store's open logs. It keeps the newest
// one even if that alone exceeds the limit, because every read would otherwise scan its log.
type timelineCache struct {
	limit int64

	mu     sync.Mutex // no other lock is taken under it; guards the fields below
	byLog  lru.Map[*openLog, cachedTimeline]
	memory int64
}

type cachedTimeline struct {
	open   *openLog
	t      *timeline
	memory int64
}

// get returns the timeline of a log, or nil.
func (c *timelineCache) get(o *openLog) *timeline {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.byLog.Use(o).t
}

// put replaces the timeline of a log, and evicts others to stay within the limit.
func (c *timelineCache) put(o *openLog, t *timeline) {
	memory := t.memory()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.removeLocked(o)
	for c.memory+memory > c.limit && c.byLog.Len() > 0 {
		c.removeLocked(c.byLog.Oldest().open)
	}
	c.byLog.Put(o, cachedTimeline{o, t, memory})
	c.memory += memory
}

// remove drops the timeline of a log that was closed or replaced.
func (c *timelineCache) remove(o *openLog) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.removeLocked(o)
}

func (c *timelineCache) removeLocked(o *openLog) {
	c.memory -= c.byLog.Peek(o).memory
	c.byLog.Delete(o)
}
