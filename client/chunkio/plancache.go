package chunkio

import (
	"container/list"
	"context"
	"sync"

	"dfs/internal/dfs"
)

// Kept plans (docs/adr/0042-kept-plans.md). A plan may be used again for as long as nobody changes
// the file, which the caller knows by the file's edition. So small reads at random places of a file
// need no call each.

const (
	// stretchBytes is how much of a chunk one kept plan is for, aligned.
	stretchBytes = dfs.MaxPlan
	// maxStretches is how many stretches are remembered, with a plan or without: as much of files
	// as maxLogs logs of chunks of the usual size have. Where reads go about in more than that,
	// plans would be gone before they are used, and none are asked for.
	maxStretches = maxLogs * dfs.DefaultChunkSize / stretchBytes
	// maxPlanBytes bounds the memory of the plans. One of a stretch that a mount has written in
	// order takes 14 KiB.
	maxPlanBytes = 16 * dfs.MiB
	// readsForPlan is with which read of a stretch, of one edition, a plan of all of it is worth
	// asking for: it costs a little more than a small read.
	readsForPlan = 2
)

// stretchKey names a stretch of a replica.
type stretchKey struct {
	server  dfs.ServerID
	chunk   dfs.ChunkID
	version dfs.Version // as located: who learns of another asks anew
	index   int64
}

func stretchOf(l *Location, r Replica, off int64) stretchKey {
	return stretchKey{r.Server, l.Chunk, l.Version, off / stretchBytes}
}

// stretch is what is known of one; keptPlans.mu guards it.
type stretch struct {
	key     stretchKey
	dataVersion uint64 // of the file, of which p is
	reads   int    // of that edition, without a plan
	p       *plan  // nil: there is none
	at      *list.Element
}

// planCache remembers plans of stretches.
type planCache struct {
	mu     sync.Mutex              // a leaf
	m      map[stretchKey]*stretch // guarded by mu
	recent list.List               // guarded by mu: of *stretch, most recently used first
	bytes  int64                   // guarded by mu: of plans
}

// find returns the plan of a stretch that holds for an edition, nil when there is none. due says
// that it is time to ask for it; keep or drop follows.
func (t *planCache) find(key stretchKey, dataVersion uint64) (p *plan, due bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.m[key]
	if s == nil {
		s = &stretch{key: key, dataVersion: dataVersion}
		s.at = t.recent.PushFront(s)
		t.m[key] = s
		t.shrinkLocked()
	}
	t.recent.MoveToFront(s.at)
	if s.dataVersion != dataVersion {
		t.bytes -= s.p.memory()
		s.dataVersion, s.reads, s.p = dataVersion, 0, nil
	}
	if s.p != nil {
		return s.p, false
	}
	s.reads++
	return nil, s.reads == readsForPlan
}

// keep remembers a plan that was asked for after the file was seen to be of an edition.
func (t *planCache) keep(key stretchKey, dataVersion uint64, p *plan) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if s := t.m[key]; s != nil && s.dataVersion == dataVersion {
		t.bytes += p.memory() - s.p.memory()
		s.p = p
		t.shrinkLocked()
	}
}

// drop forgets a stretch.
func (t *planCache) drop(key stretchKey) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if s := t.m[key]; s != nil {
		t.dropLocked(s)
	}
}

func (t *planCache) dropLocked(s *stretch) {
	delete(t.m, s.key)
	t.recent.Remove(s.at)
	t.bytes -= s.p.memory()
}

// shrinkLocked forgets what was not used for longest.
func (t *planCache) shrinkLocked() {
	for t.recent.Len() > maxStretches || t.bytes > maxPlanBytes {
		t.dropLocked(t.recent.Back().Value.(*stretch))
	}
}

// clear forgets everything.
func (t *planCache) clear() {
	t.mu.Lock()
	defer t.mu.Unlock()
	clear(t.m)
	t.recent.Init()
	t.bytes = 0
}

// memory is about how many bytes a plan takes.
func (p *plan) memory() int64 {
	const whole, perExtent = 256, 96
	if p == nil {
		return 0
	}
	return whole + 4*int64(len(p.crcs)) + perExtent*int64(len(p.extents))
}

// reaches reports whether a plan tells what is at an offset, be it that the chunk has ended before.
func (p *plan) reaches(off int64) bool {
	return off >= p.off && (off < p.off+p.len || p.off+p.len >= p.chunkLength)
}

// planFor returns a plan that tells what is at off and, unless it ends before, in the n bytes from
// there. errNotLocal: none is worth asking for.
func (q *localRead) planFor(ctx context.Context, off, n int64) (*plan, error) {
	if q.dataVersion != 0 {
		key := stretchOf(q.l, q.r, off)
		p, due := q.x.plans.find(key, q.dataVersion)
		if due {
			var err error
			from := key.index * stretchBytes
			if p, err = q.x.planner.get(ctx, q.l, q.r, q.s, from, min(stretchBytes, q.l.ChunkSize-from)); err != nil {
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
