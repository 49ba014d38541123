package kcache

import (
	"cmp"
	"errors"
	"slices"
	"sync/atomic"

	"github.com/hashicorp/go-hclog"

	"dfs/fusefs/internal/wire"
	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// Evictor bounds the inodes that the kernel caches. The mount needs memory for each of them, and by
// itself the kernel evicts only when the whole machine runs short.
//
// The kernel decides which inodes are in use, and reports evictions later, by FORGET. So the
// Evictor waits for no result. It runs a round whenever the count is above the limit and has had a
// tenth of new inodes since the last round, which keeps the work per lookup constant even if
// nothing can be evicted.
type Evictor struct {
	EvictorConfig

	wake chan struct{} // holds one token
	next atomic.Uint64 // no round starts before attrs.added has reached it

	// Only Run uses these.
	lastRound uint64 // attrs.added at the start of the last round, or 0
	oldKernel bool   // the kernel does not support prune
	warned    bool
}

// EvictorConfig is what an Evictor works with.
type EvictorConfig struct {
	Limit int64 // number of inodes
	Attrs *AttrTracker
	Pages *Pages
	Log   hclog.Logger
	// Prune evicts those of the given inodes that are unused. EvictUnused evicts all unused inodes,
	// and so loses all cached pages of closed files.
	Prune       func([]dfs.InodeID) error
	EvictUnused func() error
}

// NewEvictor returns an Evictor. The caller runs it.
func NewEvictor(cfg EvictorConfig) *Evictor {
	return &Evictor{EvictorConfig: cfg, wake: make(chan struct{}, 1)}
}

// due reports whether a round should run.
func (e *Evictor) due() bool {
	return e.Attrs.count.Load() > e.Limit && e.Attrs.added.Load() >= e.next.Load()
}

// Check wakes the evictor if a round is due. It is called for each new inode, and never blocks.
func (e *Evictor) Check() {
	if e.due() {
		async.Wake(e.wake)
	}
}

// Run evicts until serving has ended.
func (e *Evictor) Run() {
	for {
		select {
		case <-e.wake:
		case <-e.Attrs.done:
			return
		}
		if !e.due() {
			continue
		}
		if err := e.round(); err != nil && !errors.Is(err, dfserr.ErrClosed) && !e.warned {
			e.warned = true
			e.Log.Warn("the kernel caches more inodes than max_inodes, and the mount's memory may keep growing: eviction requires Linux 6.18, or Linux 5.2 and mounting as root", "error", err)
		}
	}
}

// round brings the count down to nine tenths of the limit.
func (e *Evictor) round() error {
	count, added := e.Attrs.count.Load(), e.Attrs.added.Load()
	survivors := count - int64(added-e.lastRound)
	e.lastRound = added
	step := e.Limit / 10
	if survivors > e.Limit {
		step = survivors / 10
	}
	defer func() { e.next.Store(e.Attrs.added.Load() + uint64(step)) }()
	if !e.oldKernel {
		err := e.Prune(e.Attrs.leastRecentlyUsed(count-e.Limit+e.Limit/10, e.Pages.inodes()))
		e.oldKernel = wire.UnknownNotification(err)
		// Pruning cannot evict a directory that has negative dentries.
		if !e.oldKernel && (err != nil || survivors < e.Limit+e.Limit/2) {
			return err
		}
	}
	return e.EvictUnused()
}

// leastRecentlyUsed returns the n inodes that should be evicted first; those in spared come last.
// It marks them as used, so that inodes that the kernel keeps do not block the next round.
func (t *AttrTracker) leastRecentlyUsed(n int64, spared map[dfs.InodeID]bool) []dfs.InodeID {
	type candidate struct {
		inode dfs.InodeID
		rank  uint64
	}
	all, now := make([]candidate, 0, t.count.Load()+t.count.Load()/16), t.added.Load()
	for i := range t.shards {
		s := &t.shards[i]
		s.mu.Lock()
		for inode, e := range s.inodes {
			switch {
			case inode == t.root:
			case spared[inode]:
				all = append(all, candidate{inode, e.usedAt + now})
			default:
				all = append(all, candidate{inode, e.usedAt})
			}
		}
		s.mu.Unlock()
	}
	slices.SortFunc(all, func(a, b candidate) int { return cmp.Compare(a.rank, b.rank) })
	oldest := make([]dfs.InodeID, max(0, min(n, int64(len(all)))))
	for i := range oldest {
		inode := all[i].inode
		oldest[i] = inode
		s := t.shard(inode)
		s.mu.Lock()
		if e, ok := s.inodes[inode]; ok {
			e.usedAt = now
			s.inodes[inode] = e
		}
		s.mu.Unlock()
	}
	return oldest
}

// inodes returns the files that are open, or whose cached pages the next open may keep.
func (p *Pages) inodes() map[dfs.InodeID]bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	set := make(map[dfs.InodeID]bool, len(p.files))
	for inode := range p.files {
		set[inode] = true
	}
	return set
}

// Evicted forgets a file that the kernel has evicted with its pages, unless it is open again.
func (p *Pages) Evicted(inode dfs.InodeID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if f := p.files[inode]; f != nil && f.openFile == nil {
		delete(p.files, inode)
		p.idle--
	}
}
