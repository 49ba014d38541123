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
func (a *prefetchCache) reset(gen *generation) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.gen, a.keys, a.bytes = gen, make(map[string]prefetched), 0
}

// put adds a prefetched value, unless it comes from another generation.
func (a *prefetchCache) put(gen *generation, key string, k prefetched) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.gen != gen {
		return
	}
	if a.bytes > maxPrefetchBytes { // the writer has not used these values
		clear(a.keys)
		a.bytes = 0
	}
	if before, ok := a.keys[key]; ok {
		a.bytes -= len(before.value)
	} else {
		a.bytes += len(key) + cachedOverhead
	}
	a.bytes += len(k.value)
	a.keys[key] = k
}

// take removes and returns a key's value. It reports false unless the value was read at index since
// or later.
func (a *prefetchCache) take(key []byte, since dfs.Index) (cachedValue, bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	k, ok := a.keys[string(key)]
	if ok {
		delete(a.keys, string(key))
		a.bytes -= len(key) + cachedOverhead + len(k.value)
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
