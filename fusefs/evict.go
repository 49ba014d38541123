package fusefs

import (
	"cmp"
	"errors"
	"slices"
	"sync/atomic"

	"github.com/hashicorp/go-hclog"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// DefaultMaxInodes is the default of Options.MaxInodes.
const DefaultMaxInodes = 500_000

// evictor bounds the inodes that the kernel caches. The mount needs memory for each of them, and by
// itself the kernel evicts only when the whole machine runs short.
//
// The kernel decides which inodes are in use, and reports evictions later, by FORGET. So the
// evictor waits for no result. It runs a round whenever the count is above the limit and has had a
// tenth of new inodes since the last round, which keeps the work per lookup constant even if
// nothing can be evicted.
type evictor struct {
	limit int64
	attrs *attrTracker
	pages *pages
	log   hclog.Logger
	// prune evicts those of the given inodes that are unused. evictUnused evicts all unused inodes,
	// and so loses all cached pages of closed files.
	prune       func([]dfs.InodeID) error
	evictUnused func() error

	wake chan struct{} // holds one token
	next atomic.Uint64 // no round starts before attrs.added has reached it

	// Only run uses these.
	lastRound uint64 // attrs.added at the start of the last round, or 0
	oldKernel bool   // the kernel does not support prune
	warned    bool
}

// due reports whether a round should run.
func (e *evictor) due() bool {
	return e.attrs.count.Load() > e.limit && e.attrs.added.Load() >= e.next.Load()
}

// check wakes the evictor if a round is due. It is called for each new inode, and never blocks.
func (e *evictor) check() {
	if e.due() {
		select {
		case e.wake <- struct{}{}:
		default:
		}
	}
}

// run evicts until serving has ended.
func (e *evictor) run() {
	for {
		select {
		case <-e.wake:
		case <-e.attrs.done:
			return
		}
		if !e.due() {
			continue
		}
		if err := e.round(); err != nil && !errors.Is(err, dfserr.ErrClosed) && !e.warned {
			e.warned = true
			e.log.Warn("the kernel caches more inodes than max_inodes, and the mount's memory may keep growing: evicting them needs Linux 6.18, or a mount by root", "error", err)
		}
	}
}

// round brings the count down to nine tenths of the limit.
func (e *evictor) round() error {
	count, added := e.attrs.count.Load(), e.attrs.added.Load()
	survivors := count - int64(added-e.lastRound)
	e.lastRound = added
	step := e.limit / 10
	if survivors > e.limit {
		step = survivors / 10
	}
	defer func() { e.next.Store(e.attrs.added.Load() + uint64(step)) }()
	if !e.oldKernel {
		err := e.prune(e.attrs.leastRecentlyUsed(count-e.limit+e.limit/10, e.pages.inodes()))
		e.oldKernel = unknownNotification(err)
		// Pruning cannot evict a directory that has negative dentries.
		if !e.oldKernel && (err != nil || survivors < e.limit+e.limit/2) {
			return err
		}
	}
	return e.evictUnused()
}

// leastRecentlyUsed returns the n inodes that should be evicted first; those in spared come last.
// It marks them as used, so that inodes that the kernel keeps do not block the next round.
func (h *attrTracker) leastRecentlyUsed(n int64, spared map[dfs.InodeID]bool) []dfs.InodeID {
	type candidate struct {
		inode dfs.InodeID
		rank  uint64
	}
	all, now := make([]candidate, 0, h.count.Load()+h.count.Load()/16), h.added.Load()
	for i := range h.shards {
		s := &h.shards[i]
		s.mu.Lock()
		for inode, e := range s.inodes {
			switch {
			case inode == h.root:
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
		s := h.shard(inode)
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
func (p *pages) inodes() map[dfs.InodeID]bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	set := make(map[dfs.InodeID]bool, len(p.files))
	for inode := range p.files {
		set[inode] = true
	}
	return set
}

// evicted forgets a file that the kernel has evicted with its pages, unless it is open again.
func (p *pages) evicted(inode dfs.InodeID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if f := p.files[inode]; f != nil && f.handles == 0 {
		delete(p.files, inode)
		p.idle--
	}
}
