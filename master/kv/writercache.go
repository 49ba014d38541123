package kv

import "dfs/internal/dfs"

// cachedValue is the newest committed state of one key, with the hash of the pair once that has been
// computed.
type cachedValue struct {
	change
	sum    Hash
	summed bool
}

// writerCacheBytes bounds each half of a recent.
const writerCacheBytes = 8 << 20

// cachedOverhead is what one entry takes besides its key and value.
const cachedOverhead = 128

// writerCache keeps the newest state of the keys that the writer has read or changed last, so that it
// seldom asks Badger: the same directories, counters and replies change again and again. It is in
// two halves: what is used goes to young; when young is full it becomes old, and what was old is
// forgotten. What is in young is never older than what is in old. It is owned by the writer's
// goroutine and belongs to one generation.
type writerCache struct {
	young, old map[string]cachedValue
	bytes      int       // of young
	now        dfs.Index // being written
	rotatedAt  dfs.Index // when old was young last
	since      dfs.Index // every later change is here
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
