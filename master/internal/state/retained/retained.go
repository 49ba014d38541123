// Package retained lists the file data that snapshots retain and the live tree has lost, for a
// leader that measures it and for fsck. It only reads, in pages, on the caller's goroutine.
package retained

import (
	"bytes"
	"encoding/binary"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/master/chunks"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// Data is the old values of one key that name the same chunk, or that have inline data.
type Data struct {
	Key    []byte      // several in a row may have the same
	Chunk  dfs.ChunkID // 0 for inline data
	Record chunks.Record
	Values []Value
}

// Value is one old value.
type Value struct {
	Bytes    int64     // exact for inline data, and an upper bound for a chunk
	Pin      dfs.Index // for a chunk
	Only     dfs.Index // the only snapshot in the cluster that needs it, or 0
	Released bool      // the directory's snapshots that needed it are deleted, but not purged yet
}

// By returns the data that a directory's own snapshots retain, in the order of the keys
// that follow after. It ends with the key at which it has looked at limit values, and returns that
// key as next. next is nil at the end.
func By(v schema.Records, dir dfs.InodeID, after []byte, limit int) (list []Data, next []byte, err error) {
	all, err := v.SnapshotsOf(dir)
	if len(all) == 0 || err != nil {
		return nil, nil, err
	}
	for _, kind := range []byte{schema.KindFile, schema.KindInode} { // in the order of their keys
		from := []byte{schema.KindOld, '/', kind}
		if len(after) > 0 && after[0] > kind {
			continue
		} else if len(after) > 0 && after[0] == kind {
			from = schema.AppendOldKey(nil, after, 1<<64-1)
		}
		merged := referenceMerge{v: v, kind: kind}
		for _, index := range v.ListsFrom(all[0]) {
			merged.advance(&referenceList{index: index, after: from})
		}
		for len(merged.lists) > 0 && v.Err() == nil {
			key, refs := merged.takeKey()
			list = append(list, retainedUnder(v, dir, key, refs)...)
			if limit -= len(refs); limit <= 0 {
				return list, key, v.Err()
			}
		}
	}
	return list, nil, v.Err()
}

// retainedUnder describes the old values of one key.
func retainedUnder(v schema.Records, dir dfs.InodeID, key []byte, refs []reference) (list []Data) {
	for _, ref := range refs {
		old := schema.Record[*dfsv1.OldValue](v.Load, ref.oldKey)
		if old == nil {
			_ = v.Fail(dfserr.Errorf(dfserr.ErrCorrupt, "snapshot %d needs the old value %q, which does not exist", ref.list, ref.oldKey))
			return nil
		}
		holders := v.SnapshotsIn(namespace.SnapshotRange{Dir: dir, First: ref.first, Last: ref.list})
		value := Value{Bytes: old.GetBytes(), Pin: dfs.Index(old.GetPin()), Released: len(holders) == 0}
		if len(holders) == 1 && old.GetReferences() == 1 {
			value.Only = dfs.Index(holders[0])
		}
		var id dfs.ChunkID
		if key[0] == schema.KindFile {
			var err error
			if id, err = schema.PinnedChunk(key, old); err != nil {
				_ = v.Fail(err)
			}
			if givenUp, _ := v.GivenUp(id); givenUp { // it holds nothing
				continue
			}
			if !value.Released {
				value.Bytes = max(value.Bytes, openBytes(v, key, dfs.Index(holders[len(holders)-1])))
			}
		} else if value.Bytes == 0 {
			continue
		}
		at := slices.IndexFunc(list, func(r Data) bool { return r.Chunk == id })
		if at < 0 {
			at, list = len(list), append(list, Data{Key: key, Chunk: id})
			if id != 0 {
				list[at].Record, _, _ = v.Chunk(id)
			}
		}
		list[at].Values = append(list[at].Values, value)
	}
	return list
}

// openBytes returns the size of the chunk under a c/ key if it could reach beyond its file's
// recorded length in a snapshot, and otherwise 0.
func openBytes(v schema.Records, key []byte, snapshot dfs.Index) int64 {
	past := v.Past(snapshot)
	n := schema.Record[*namespace.Inode](past.Load, schema.AppendInodeKey(nil, schema.InodeOfKey(key)))
	_ = v.Fail(past.Err())
	if n == nil || !n.TailOpen || int64(binary.BigEndian.Uint64(key[schema.PrefixLen+8:])) < n.Length>>n.ChunkSizeLog2 {
		return 0
	}
	return n.ChunkSize()
}

// reference is a w/ key.
type reference struct {
	oldKey      []byte
	first, list dfs.Index
}

// referenceList is a position in one snapshot's w/ keys.
type referenceList struct {
	index dfs.Index
	after []byte      // the last old key that was read
	ahead []reference // read, but not taken yet
	ended bool        // nothing follows ahead
}

// referencesAhead is how many keys of one list a merge reads at a time.
const referencesAhead = 32

// referenceMerge yields the w/ keys of several snapshots that concern one kind of key, in order.
type referenceMerge struct {
	v     schema.Records
	kind  byte
	lists []*referenceList // those with keys ahead, by the first of these
}

// advance puts a list into its place, unless it has no keys left.
func (m *referenceMerge) advance(l *referenceList) {
	if len(l.ahead) == 0 && !l.ended {
		m.v.References(l.index, l.after, func(oldKey []byte, first dfs.Index) bool {
			if oldKey[schema.PrefixLen] != m.kind {
				return false
			}
			l.after = bytes.Clone(oldKey)
			l.ahead = append(l.ahead, reference{l.after, first, l.index})
			return len(l.ahead) < referencesAhead
		})
		l.ended = len(l.ahead) < referencesAhead
	}
	if len(l.ahead) > 0 {
		at, _ := slices.BinarySearchFunc(m.lists, l, func(a, b *referenceList) int { return bytes.Compare(a.ahead[0].oldKey, b.ahead[0].oldKey) })
		m.lists = slices.Insert(m.lists, at, l)
	}
}

// takeKey removes and returns the references to all old values of the lowest key.
func (m *referenceMerge) takeKey() (key []byte, refs []reference) {
	key, _ = schema.SplitOldKey(m.lists[0].ahead[0].oldKey)
	for len(m.lists) > 0 {
		l := m.lists[0]
		if other, _ := schema.SplitOldKey(l.ahead[0].oldKey); !bytes.Equal(other, key) {
			break
		}
		refs, l.ahead, m.lists = append(refs, l.ahead[0]), l.ahead[1:], m.lists[1:]
		m.advance(l)
	}
	return key, refs
}
