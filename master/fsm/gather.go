package fsm

import (
	"cmp"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/namespace"
	"dfs/master/chunks"
	"dfs/master/internal/state/schema"
)

// This file reads many records at once. Each method takes its keys in any order, with repeats, and
// calls fn in key order with the position and the value of each key that exists. The reads bypass
// the cache, so that a pass over the whole tree does not evict what clients use.

// GatherInodes reads inodes.
func (v *View) GatherInodes(ids []dfs.InodeID, fn func(i int, n *namespace.Inode)) error {
	return gather(v, ids, cmp.Compare, schema.AppendInodeKey, fn)
}

// GatherChunks reads chunk records.
func (v *View) GatherChunks(ids []dfs.ChunkID, fn func(i int, r *chunks.Record)) error {
	return gather(v, ids, cmp.Compare, schema.AppendChunkKey, fn)
}

// FileIndex is the position of a chunk in a file.
type FileIndex = schema.FileIndex

// GatherFileChunks reads which chunks are at some positions of files. It leaves out holes.
func (v *View) GatherFileChunks(at []FileIndex, fn func(i int, id dfs.ChunkID)) error {
	return gather(v, at,
		func(a, b FileIndex) int { return cmp.Or(cmp.Compare(a.Inode, b.Inode), cmp.Compare(a.Index, b.Index)) },
		func(b []byte, p FileIndex) []byte { return schema.AppendFileKey(b, p.Inode, p.Index) },
		func(i int, id schema.FileChunk) { fn(i, dfs.ChunkID(id)) })
}

func gather[K, V any](v *View, keys []K, compare func(a, b K) int, appendKey func([]byte, K) []byte, fn func(int, V)) error {
	order := make([]int, len(keys))
	for i := range order {
		order[i] = i
	}
	slices.SortFunc(order, func(a, b int) int { return compare(keys[a], keys[b]) })
	var key []byte
	if v.past != nil {
		for _, i := range order {
			if value, _ := v.load(appendKey(nil, keys[i])); value != nil {
				fn(i, value.(V))
			}
		}
		return v.err
	}
	err := v.txn.ViewSorted(len(order), func(i int) []byte {
		key = appendKey(key[:0], keys[order[i]])
		return key
	}, func(i int, value []byte) error {
		decoded, err := schema.Decode(key, value)
		if err == nil {
			fn(order[i], decoded.(V))
		}
		return err
	})
	if err != nil {
		return v.fail(err)
	}
	return nil
}
