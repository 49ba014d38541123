// Package metacache holds a client's cached metadata. It is implementation.
//
// [Cache] holds chunk locations by inode and chunk index. It bounds their number and age, evicts
// the least recently used, and can invalidate a file from an index on. [Tree] holds attributes and
// names under cache leases, which the leader recalls. [InDoubt] tracks the files that have writes
// with an unknown outcome.
//
// The package does no I/O and starts no goroutines. Tree.mu comes before InDoubt.mu.
package metacache

import (
	"sync"
	"time"

	"dfs/internal/boottime"
	"dfs/internal/dfs"
	"dfs/internal/lru"
)

// Cache maps (inode, chunk index) to V. The zero value is not usable; use New. Safe for concurrent
// use.
type Cache[V any] struct {
	boot   *boottime.Clock
	limit  int
	ttl    time.Duration
	maxAge time.Duration // the age up to which Last returns entries

	mu     sync.Mutex
	recent lru.Map[chunkKey, *entry[V]]        // guarded by mu
	byFile map[dfs.InodeID]map[int64]*entry[V] // guarded by mu: no empty inner maps
}

type chunkKey struct {
	inode dfs.InodeID
	index int64
}

type entry[V any] struct {
	chunkKey
	value V
	asOf  boottime.Instant
}

// New returns a cache of at most limit chunks, and at least one. Get returns an entry for ttl after
// the time at which it was valid, and Last for maxAge. If ttl is not positive, the cache stores
// nothing.
func New[V any](boot *boottime.Clock, limit int, ttl, maxAge time.Duration) *Cache[V] {
	return &Cache[V]{boot: boot, limit: max(1, limit), ttl: ttl, maxAge: max(ttl, maxAge), byFile: map[dfs.InodeID]map[int64]*entry[V]{}}
}

// Get returns what Put last stored, if it is still there and not older than the ttl.
func (c *Cache[V]) Get(inode dfs.InodeID, index int64) (V, bool) { return c.get(inode, index, c.ttl) }

// Last is Get with the longer age limit, for a caller that cannot reach the leader now.
func (c *Cache[V]) Last(inode dfs.InodeID, index int64) (V, bool) {
	return c.get(inode, index, c.maxAge)
}

func (c *Cache[V]) get(inode dfs.InodeID, index int64, age time.Duration) (V, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	var none V
	e := c.byFile[inode][index]
	if e == nil {
		return none, false
	}
	if old := c.boot.Since(e.asOf); old >= age {
		if old >= c.maxAge {
			c.removeLocked(e)
		}
		return none, false
	}
	c.recent.Use(e.chunkKey)
	return e.value, true
}

// Put stores or replaces a value. For a reply, asOf must precede the sending of the request: the
// leader counts from when it replied, and the reply may have been delayed for any time.
func (c *Cache[V]) Put(asOf boottime.Instant, inode dfs.InodeID, index int64, value V) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ttl <= 0 {
		return
	}
	key := chunkKey{inode, index}
	if e := c.recent.Use(key); e != nil {
		e.value, e.asOf = value, asOf
		return
	}
	if c.recent.Len() >= c.limit {
		c.removeLocked(c.recent.Oldest())
	}
	file := c.byFile[inode]
	if file == nil {
		file = map[int64]*entry[V]{}
		c.byFile[inode] = file
	}
	file[index] = &entry[V]{key, value, asOf}
	c.recent.Put(key, file[index])
}

// Drop forgets one chunk.
func (c *Cache[V]) Drop(inode dfs.InodeID, index int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e := c.byFile[inode][index]; e != nil {
		c.removeLocked(e)
	}
}

// InvalidateFrom forgets the chunks of a file from an index on, as after a truncation; from 0 it
// forgets the file.
func (c *Cache[V]) InvalidateFrom(inode dfs.InodeID, index int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i, e := range c.byFile[inode] {
		if i >= index {
			c.removeLocked(e)
		}
	}
}

// Len returns the number of entries, including expired ones that have not been removed yet.
func (c *Cache[V]) Len() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.recent.Len()
}

func (c *Cache[V]) removeLocked(e *entry[V]) {
	c.recent.Delete(e.chunkKey)
	file := c.byFile[e.inode]
	delete(file, e.index)
	if len(file) == 0 {
		delete(c.byFile, e.inode)
	}
}
