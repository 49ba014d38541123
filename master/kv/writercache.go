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

func (r *writerCache) get(key []byte) (cachedValue, bool) {
	if k, ok := r.young[string(key)]; ok {
		return k, true
	}
	k, ok := r.old[string(key)]
	if ok {
		r.put(string(key), k)
	}
	return k, ok
}

func (r *writerCache) put(key string, k cachedValue) {
	if before, ok := r.young[key]; ok {
		r.bytes -= len(before.value)
	} else {
		r.bytes += len(key) + cachedOverhead
	}
	r.bytes += len(k.value)
	r.young[key] = k
	if r.bytes > writerCacheBytes {
		r.young, r.old, r.bytes = make(map[string]cachedValue), r.young, 0
		r.since, r.rotatedAt = r.rotatedAt, r.now
	}
}
