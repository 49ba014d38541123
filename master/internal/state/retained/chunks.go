package retained

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"slices"

	"dfs/internal/dfs"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file lists the chunks that only snapshots have, for fsck and storage policies.

// KeptChunk is a chunk of a file in a snapshot that the live file has lost or overwritten since.
type KeptChunk struct {
	schema.FileIndex
	Chunk dfs.ChunkID
	// The directory's snapshots from First to Last have the same chunk. Last is the newest of them
	// that exists, or 0 if all are deleted.
	First, Last dfs.Index
	Cursor      []byte // where KeptChunks continues after this one
}

// Lists returns the snapshots that have a list of old values, ascending. These include deleted
// ones, whose values the older snapshots have not inherited yet.
func Lists(v schema.Records) (all []schema.Snapshot, err error) {
	for _, kind := range []byte{schema.KindSnapshot, schema.KindDeleted} {
		_ = v.ScanSnapshots(kind, 0, func(s schema.Snapshot) bool { all = append(all, s); return true })
	}
	slices.SortFunc(all, func(a, b schema.Snapshot) int { return cmp.Compare(a.Index, b.Index) })
	return all, v.Err()
}

// KeptChunks returns at most limit of the chunks in a snapshot's list. It begins after a cursor, or
// at the first if that is empty.
func KeptChunks(v schema.Records, s schema.Snapshot, cursor []byte, limit int) (list []KeptChunk, err error) {
	files := []byte{schema.KindOld, '/', schema.KindFile, '/'}
	if len(cursor) == 0 {
		cursor = files
	}
	v.References(s.Index, cursor, func(oldKey []byte, first dfs.Index) bool {
		key, _ := schema.SplitOldKey(oldKey)
		if key[0] != schema.KindFile {
			return false
		}
		k := KeptChunk{First: first, Last: v.Previous(s.Dir(), first, s.Index+1), Cursor: slices.Clone(oldKey)}
		k.Inode, k.Index = schema.InodeOfKey(key), int64(binary.BigEndian.Uint64(key[schema.PrefixLen+8:]))
		k.Chunk, err = schema.PinnedChunk(key, schema.Record[*dfsv1.OldValue](v.Load, oldKey))
		list = append(list, k)
		return err == nil && len(list) < limit
	})
	return list, cmp.Or(err, v.Err())
}

// KeptBy is KeptChunks for the list that a snapshot will have once the deleted ones are purged, so
// a purge between two calls changes nothing. A deleted snapshot has no such list.
func KeptBy(v schema.Records, s schema.Snapshot, cursor []byte, limit int) ([]KeptChunk, error) {
	if v.Previous(s.Dir(), s.Index, s.Index+1) == 0 {
		return nil, v.Err()
	}
	lists := []schema.Snapshot{s}
	_ = v.ScanSnapshots(schema.KindDeleted, s.Index, func(deleted schema.Snapshot) bool { // v keeps the error
		if deleted.Dir() != s.Dir() {
			return true
		}
		inherits := v.Previous(s.Dir(), s.Index, deleted.Index) == s.Index
		if inherits {
			lists = append(lists, deleted)
		}
		return inherits
	})
	var all []KeptChunk
	for _, list := range lists {
		kept, err := KeptChunks(v, list, cursor, limit)
		if err != nil {
			return nil, err
		}
		all = append(all, kept...)
	}
	slices.SortFunc(all, func(a, b KeptChunk) int { return bytes.Compare(a.Cursor, b.Cursor) })
	return all[:min(len(all), limit)], nil
}

// KeptLater reports whether some later lists have a chunk too, for a snapshot after k.Last.
// later is ascending, pins are the chunk's, and only the directories that covers accepts count. The
// answer is wrongly false only if another file has adopted the chunk, and the newest snapshot that
// had it in that file has been deleted.
func KeptLater(v schema.Records, k *KeptChunk, pins []dfs.Index, later []schema.Snapshot, covers func(dir dfs.InodeID) bool) (bool, error) {
	if len(later) == 0 || len(pins) == 0 || pins[len(pins)-1] < later[0].Index {
		return false, nil
	}
	for _, pin := range slices.Backward(pins) { // a snapshot lists the values that it has pinned
		if pin < later[0].Index {
			break
		}
		if s, _ := v.Snapshot(pin); s.SnapshotRecord != nil && covers(s.Dir()) {
			return true, v.Err()
		}
	}
	found, prefix := false, k.Cursor[:len(k.Cursor)-8]
	key, _ := schema.SplitOldKey(k.Cursor)
	_ = v.Scan(prefix, nil, func(until []byte, value any) bool {
		old := value.(*dfsv1.OldValue)
		if id, _ := schema.PinnedChunk(key, old); id != k.Chunk {
			return true
		}
		i, _ := slices.BinarySearchFunc(later, dfs.Index(old.GetSince()), func(s schema.Snapshot, at dfs.Index) int { return cmp.Compare(s.Index, at) })
		for ; !found && i < len(later) && uint64(later[i].Index) <= old.GetPin(); i++ {
			s := later[i]
			ref := schema.Record[*dfsv1.OldValueReference](v.Load, schema.AppendReferenceKey(nil, s.Index, slices.Concat(prefix, until)))
			found = ref != nil && v.Previous(s.Dir(), dfs.Index(ref.GetFirst()), s.Index+1) > k.Last && covers(s.Dir())
		}
		return !found
	})
	return found, v.Err()
}
