package kv

import (
	"sync"

	"dfs/internal/dfs"
)

// maxPrefetchBytes bounds what is read ahead and not yet asked for.
const maxPrefetchBytes = 24 << 20

// prefetchCache holds what others have read for the writer (see ForWriter). Each key counts from the index
// that it was read as of, as long as recent knows of every change since. Safe for concurrent use.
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

// reset forgets everything and belongs to gen from now on.
func (a *prefetchCache) reset(gen *generation) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.gen, a.keys, a.bytes = gen, make(map[string]prefetched), 0
}

// put takes in a value that was read.
func (a *prefetchCache) put(gen *generation, key string, k prefetched) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.gen != gen {
		return
	}
	if a.bytes > maxPrefetchBytes { // nobody has asked for it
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

// take gives out what was read of a key as of an index since then, once.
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

// ForWriter gives the writer, who is about to ask for it or to change it, a value that was read
// through r, so that it need not ask Badger. The value belongs to it from here on. Not safe for
// concurrent use.
func (r *ReadTxn) ForWriter(key, value []byte) {
	k := cachedValue{change: change{value: value}, sum: r.hasher.sum(key, value), summed: true}
	r.db.prefetch.put(r.gen, string(key), prefetched{k, r.index})
}
