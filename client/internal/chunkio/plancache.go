package chunkio

import (
	"context"
	"sync"

	"dfs/internal/dfs"
	"dfs/internal/lru"
)

// The cache of read plans (docs/design/read-path.md). A plan can be reused while the file's data
// version stays the same, so small random reads need no RPC each.

const (
	// stretchBytes is the size of a stretch, the aligned range of a chunk that one cached plan
	// covers.
	stretchBytes = dfs.MaxPlan
	// maxStretches bounds the tracked stretches, with or without a plan. It covers maxLogs chunks
	// of the default size. With a larger working set, plans would be evicted before their reuse, so
	// none are fetched.
	maxStretches = maxLogs * dfs.DefaultChunkSize / stretchBytes
	// maxPlanBytes bounds the memory of the plans. The plan of a stretch that a mount has written
	// sequentially takes 14 KiB.
	maxPlanBytes = 16 * dfs.MiB
	// readsForPlan is the number of reads of a stretch, within one data version, at which its plan
	// is fetched. A plan costs slightly more than a small read.
	readsForPlan = 2
)

// stretchKey names a stretch of a replica.
type stretchKey struct {
	server  dfs.ServerID
	chunk   dfs.ChunkID
	version dfs.Version // as located; a new version needs a new plan
	index   int64
	asOf    dfs.Index
}

func stretchOf(l *Location, r Replica, off int64) stretchKey {
	return stretchKey{r.Server, l.Chunk, l.Version, off / stretchBytes, l.AsOf}
}

// stretch is the cache entry of one stretch. planCache.mu guards it.
type stretch struct {
	key         stretchKey
	dataVersion uint64 // of the file, for which p is valid
	reads       int    // reads of that data version without a plan
	p           *plan  // nil if not fetched
}

// planCache is an LRU cache of read plans by stretch.
type planCache struct {
	mu    sync.Mutex                    // a leaf
	m     lru.Map[stretchKey, *stretch] // guarded by mu
	bytes int64                         // guarded by mu: of plans
}

// find returns a stretch's plan for a data version, or nil. If due is true, the caller must fetch
// the plan and then call keep or drop.
func (c *planCache) find(key stretchKey, dataVersion uint64) (p *plan, due bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.m.Use(key)
	if s == nil {
		s = &stretch{key: key, dataVersion: dataVersion}
		c.m.Put(key, s)
		c.shrinkLocked()
	}
	if s.dataVersion != dataVersion {
		c.bytes -= s.p.memory()
		s.dataVersion, s.reads, s.p = dataVersion, 0, nil
	}
	if s.p != nil {
		return s.p, false
	}
	s.reads++
	return nil, s.reads == readsForPlan
}

// keep stores a plan that was requested after the caller read the data version.
func (c *planCache) keep(key stretchKey, dataVersion uint64, p *plan) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if s := c.m.Peek(key); s != nil && s.dataVersion == dataVersion {
		c.bytes += p.memory() - s.p.memory()
		s.p = p
		c.shrinkLocked()
	}
}

// drop forgets a stretch.
func (c *planCache) drop(key stretchKey) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if s := c.m.Peek(key); s != nil {
		c.dropLocked(s)
	}
}

func (c *planCache) dropLocked(s *stretch) {
	c.m.Delete(s.key)
	c.bytes -= s.p.memory()
}

// shrinkLocked evicts the least recently used stretches beyond the limits.
func (c *planCache) shrinkLocked() {
	for c.m.Len() > maxStretches || c.bytes > maxPlanBytes {
		c.dropLocked(c.m.Oldest())
	}
}

// clear forgets everything.
func (c *planCache) clear() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.m.Clear()
	c.bytes = 0
}

// memory returns a plan's approximate size in bytes.
func (p *plan) memory() int64 {
	const whole, perExtent = 256, 96
	if p == nil {
		return 0
	}
	return whole + 4*int64(len(p.crcs)) + perExtent*int64(len(p.extents))
}

// reaches reports whether a plan covers an offset, or shows that the chunk ends before it.
func (p *plan) reaches(off int64) bool {
	return off >= p.off && (off < p.off+p.len || p.off+p.len >= p.chunkLength)
}

// planFor returns a plan that covers off, and up to n bytes from there. It returns errNotLocal if a
// plan is not worth fetching.
func (q *localRead) planFor(ctx context.Context, off, n int64) (*plan, error) {
	if q.dataVersion != 0 {
		key := stretchOf(q.l, q.r, off)
		p, due := q.x.plans.find(key, q.dataVersion)
		if due {
			var err error
			from := key.index * stretchBytes
			if length := min(stretchBytes, q.l.ChunkSize-from); q.small {
				p, err = q.x.plan(ctx, q.l, q.r, q.s, from, length, true)
			} else {
				p, err = q.x.planner.get(ctx, q.l, q.r, q.s, from, length)
			}
			if err != nil {
				q.x.plans.drop(key)
				return nil, err
			}
			q.x.plans.keep(key, q.dataVersion, p)
		}
		if p != nil && p.reaches(off) {
			return p, nil
		}
	}
	if q.small {
		return nil, errNotLocal
	}
	return q.x.planner.get(ctx, q.l, q.r, q.s, off, n)
}
