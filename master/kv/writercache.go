package kv

import "dfs/internal/dfs"

// cachedValue is the newest committed state of one key, with the pair's hash once it is computed.
type cachedValue struct {
	change
	sum    Hash
	summed bool
}

// writerCacheBytes bounds each half of a writerCache.
const writerCacheBytes = 8 << 20

// cachedOverhead is the size of an entry without its key and value.
const cachedOverhead = 128

// writerCache holds the keys that the writer has recently read or changed, so that it seldom
// queries Badger: the same directories, counters and replies change repeatedly. It has two halves.
// Each used key goes into young; when young is full it replaces old. A value in young is never
// older than the one in old. The cache belongs to the writer's goroutine and to one generation.
type writerCache struct {
	young, old map[string]cachedValue
	bytes      int       // size of young
	now        dfs.Index // the index being written
	rotatedAt  dfs.Index // the index at which young last became old
	since      dfs.Index // the cache holds every change after this index
}

func newWriterCache(at dfs.Index) *writerCache {
	return &writerCache{young: make(map[string]cachedValue), now: at, rotatedAt: at, since: at}
}

func (c *writerCache) get(key []byte) (cachedValue, bool) {
	if k, ok := c.young[string(key)]; ok {
		return k, true
	}
	k, ok := c.old[string(key)]
	if ok {
		c.put(string(key), k)
	}
	return k, ok
}

func (c *writerCache) put(key string, k cachedValue) {
	if before, ok := c.young[key]; ok {
		c.bytes -= len(before.value)
	} else {
		c.bytes += len(key) + cachedOverhead
	}
	c.bytes += len(k.value)
	c.young[key] = k
	if c.bytes > writerCacheBytes {
		c.young, c.old, c.bytes = make(map[string]cachedValue), c.young, 0
		c.since, c.rotatedAt = c.rotatedAt, c.now
	}
}
