package fsm

import (
	"encoding/binary"
	"hash/maphash"
	"sync"

	"dfs/internal/dfs"
	"dfs/internal/namespace"
	"dfs/master/chunks"
	"dfs/master/internal/state/locks"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// cache is an LRU cache of decoded values, so that hot reads need neither a Badger lookup nor
// decoding. Its size is bounded in bytes, as estimated by sizeOf. Values are shared and never
// modified.
//
// # Consistency
//
// A view as of index V must see exactly the state as of V. Each entry has an index, since, and
// holds the key's value from that index until now. Three rules ensure consistency:
//
//   - The writer puts every change of a cached kind, including deletions, with since set to its
//     index, before that index becomes visible in kv.
//   - get at V returns an entry only if since <= V. The newest change is either in the cache or
//     evicted, so a present entry is the newest value, and therefore the value as of any V >=
//     since.
//   - fill adds a value that a reader found in kv as of V, but only if the key is absent and V >=
//     the shard's floor, which is the highest since of any change evicted from the shard. If a
//     change after V had been put, it would be present, or evicted with floor > V. If it is put
//     later, it replaces the filled value; views that could miss it are older than its index and
//     must not see it.
//
// A cache belongs to one generation of the state: installing a snapshot replaces it.
type cache struct {
	seed    maphash.Seed
	shards  [cacheShards]shard
	masters cachedMasters
}

const cacheShards = 32

type shard struct {
	mu    sync.Mutex
	ids   map[idKey]*entry  // guarded by mu; keys that consist of one id
	names map[string]*entry // guarded by mu; all other keys
	lru   entry             // guarded by mu; ring: lru.next is the most recently used
	bytes int64             // guarded by mu
	max   int64
	floor dfs.Index // guarded by mu
}

// idKey is a key that consists of one id, such as an inode's. A map with these keys is much faster
// than one with strings, whose bytes need another memory access.
type idKey struct {
	id   uint64
	kind byte
}

// asID parses a key that consists of one id.
func asID(key []byte) (k idKey, ok bool) {
	if len(key) == schema.PrefixLen+8 {
		switch key[0] {
		case schema.KindInode, schema.KindChunk, schema.KindSession, schema.KindLocks, schema.KindSums, schema.KindSnapshot, schema.KindDirSnaps,
			schema.KindUnsynced, schema.KindAccess:
			return idKey{binary.BigEndian.Uint64(key[schema.PrefixLen:]), key[0]}, true
		}
	}
	return idKey{}, false
}

// find returns the entry of a key, or nil.
func (s *shard) find(key []byte) *entry {
	if k, ok := asID(key); ok {
		return s.ids[k]
	}
	return s.names[string(key)]
}

type entry struct {
	prev, next *entry
	id         idKey
	name       string // the key, if it is not an idKey
	byID       bool
	value      any // nil: the key does not exist
	size       int64
	since      dfs.Index
	written    bool // added by put, not by fill: its eviction raises floor
}

// newCache returns a cache for a state whose newest change has index at.
func newCache(maxBytes int64, at dfs.Index) *cache {
	c := &cache{seed: maphash.MakeSeed()}
	for i := range c.shards {
		s := &c.shards[i]
		s.ids, s.names = make(map[idKey]*entry), make(map[string]*entry)
		s.lru.prev, s.lru.next = &s.lru, &s.lru
		s.max = max(maxBytes/cacheShards, 1)
		s.floor = at
	}
	return c
}

func (c *cache) shard(key []byte) *shard {
	if k, ok := asID(key); ok {
		return &c.shards[k.id%cacheShards]
	}
	return &c.shards[maphash.Bytes(c.seed, key)%cacheShards]
}

// cached reports whether values of a key's kind are cached.
func cached(key []byte) bool {
	switch key[0] {
	case schema.KindInode, schema.KindDentry, schema.KindFile, schema.KindChunk, schema.KindSession, schema.KindLocks, schema.KindSums, schema.KindSnapshot, schema.KindDirSnaps,
		schema.KindUnsynced, schema.KindAccess:
		return true
	case schema.KindSetting:
		return string(key) == string(schema.KeyCounters) || string(key) == string(schema.KeyClock) || string(key) == string(schema.KeyCount) ||
			string(key) == string(schema.KeySnapshots)
	}
	return false
}

// get returns the value as of index at. nil and true mean that the key does not exist.
func (c *cache) get(key []byte, at dfs.Index) (any, bool) {
	s := c.shard(key)
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.find(key)
	if e == nil || e.since > at {
		return nil, false
	}
	if s.lru.next != e {
		e.unlink()
		e.linkAfter(&s.lru)
	}
	return e.value, true
}

// put records a change made by index.
func (c *cache) put(key string, value any, index dfs.Index) {
	c.store([]byte(key), key, value, index, true)
}

// fill offers the cache a value that kv holds as of index.
func (c *cache) fill(key []byte, value any, index dfs.Index) {
	c.store(key, "", value, index, false)
}

func (c *cache) store(key []byte, name string, value any, index dfs.Index, written bool) {
	s := c.shard(key)
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.find(key)
	if !written && (e != nil || index < s.floor) {
		return
	}
	if e == nil {
		e = &entry{}
		if e.id, e.byID = asID(key); e.byID {
			s.ids[e.id] = e
		} else {
			if name == "" {
				name = string(key)
			}
			e.name = name
			s.names[name] = e
		}
	} else {
		s.bytes -= e.size
		e.unlink()
	}
	e.value, e.since, e.written, e.size = value, index, written, sizeOf(key, value)
	e.linkAfter(&s.lru)
	s.bytes += e.size
	for s.bytes > s.max {
		old := s.lru.prev
		old.unlink()
		if old.byID {
			delete(s.ids, old.id)
		} else {
			delete(s.names, old.name)
		}
		s.bytes -= old.size
		if old.written {
			s.floor = max(s.floor, old.since)
		}
	}
}

func (e *entry) unlink() {
	e.prev.next, e.next.prev = e.next, e.prev
}

func (e *entry) linkAfter(at *entry) {
	e.prev, e.next = at, at.next
	at.next.prev, at.next = e, e
}

// entryOverhead is what an entry costs besides its key and value: itself, its share of the map, and
// allocation headers.
const entryOverhead = 176

// sizeOf estimates an entry's size in memory.
func sizeOf(key []byte, value any) int64 {
	n := int64(entryOverhead + len(key))
	switch v := value.(type) {
	case *namespace.Inode:
		n += 256 + int64(len(v.Target)+len(v.Inline))
	case *chunks.Record:
		n += 184 + int64(8*len(v.Replicas)+len(v.Seed)+8*len(v.Pins)) + codingWeight(v)
	case *dfsv1.AccessTimes:
		n += 64 + int64(8*cap(v.GetAtNs()))
	case *dfsv1.DirectorySnapshots:
		n += 128 + int64(8*len(v.GetSnapshots())+64*len(v.GetSchedules()))
	case *dfsv1.SnapshotRecord:
		n += 128 + int64(len(v.GetName()))
	case *locks.Record:
		n += 64 * int64(1+len(v.Flock)+len(v.Posix))
	case nil:
	default:
		n += 96
	}
	return n
}
