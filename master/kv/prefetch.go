package kv

import (
	"sync"

	"dfs/internal/dfs"
)

// maxPrefetchBytes bounds the prefetched values that the writer has not used yet.
const maxPrefetchBytes = 24 << 20

// prefetchCache holds values that readers have prefetched for the writer. A value is valid only if
// the writerCache covers every change since the index at which it was read. It is safe for
// concurrent use.
type prefetchCache struct {
	mu    sync.Mutex
	gen   *generation           // guarded by mu
	keys  map[string]prefetched // guarded by mu
	bytes int                   // guarded by mu
}

type prefetched struct {
	cachedValue
	at dfs.Index
}

// reset empties the cache and binds it to gen.
func (c *prefetchCache) reset(gen *generation) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.gen, c.keys, c.bytes = gen, make(map[string]prefetched), 0
}

// put adds a prefetched value, unless it comes from another generation.
func (c *prefetchCache) put(gen *generation, key string, k prefetched) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.gen != gen {
		return
	}
	if c.bytes > maxPrefetchBytes { // the writer has not used these values
		clear(c.keys)
		c.bytes = 0
	}
	if before, ok := c.keys[key]; ok {
		c.bytes -= len(before.value)
	} else {
		c.bytes += len(key) + cachedOverhead
	}
	c.bytes += len(k.value)
	c.keys[key] = k
}

// take removes and returns a key's value. It reports false unless the value was read at index since
// or later.
func (c *prefetchCache) take(key []byte, since dfs.Index) (cachedValue, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	k, ok := c.keys[string(key)]
	if ok {
		delete(c.keys, string(key))
		c.bytes -= len(key) + cachedOverhead + len(k.value)
	}
	return k.cachedValue, ok && k.at >= since
}

// Prefetch passes a value that was read through r to the writer, which is about to read or change
// the key and then need not query Badger. The writer takes ownership of value. It is not safe for
// concurrent use.
func (r *ReadTxn) Prefetch(key, value []byte) {
	k := cachedValue{change: change{value: value}, sum: r.hasher.sum(key, value), summed: true}
	r.db.prefetch.put(r.gen, string(key), prefetched{k, r.index})
}
