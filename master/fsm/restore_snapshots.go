package fsm

import (
	"bytes"
	"cmp"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/namespace"
	"dfs/internal/planted"
	"dfs/master/chunks"
	"dfs/master/internal/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// A restore changes files that the backup's snapshots contain, and the chunkservers have writes
// whose pins the backup lacks. This file preserves the old values and adds the pins as a command
// would, so the restored master never sends a configuration without them. It runs a transaction
// over the part of the backup that this needs: the snapshots' records, the directories and the
// changed files.

// excerpt is a backend that holds some pairs of a backup in memory. It must be sorted before use.
type excerpt []pair

func (e *excerpt) add(key, value []byte) { *e = append(*e, pair{bytes.Clone(key), bytes.Clone(value)}) }

func (e excerpt) search(key []byte) (int, bool) {
	return slices.BinarySearchFunc(e, key, func(p pair, key []byte) int { return bytes.Compare(p.key, key) })
}

// Get returns the value of a key.
func (e excerpt) Get(key []byte) ([]byte, bool, error) {
	if i, ok := e.search(key); ok {
		return e[i].value, true, nil
	}
	return nil, false, nil
}

// Iterate is kv.Txn.Iterate.
func (e excerpt) Iterate(prefix, after []byte, fn func(key, value []byte) bool) error {
	for i, _ := e.search(prefix); i < len(e) && bytes.HasPrefix(e[i].key, prefix); i++ {
		if bytes.Compare(e[i].key, after) > 0 && !fn(e[i].key, e[i].value) {
			break
		}
	}
	return nil
}

func sortPairs(list []pair) {
	slices.SortFunc(list, func(a, b pair) int { return bytes.Compare(a.key, b.key) })
}

// describesSnapshots reports whether the transaction needs a key whatever has changed.
func describesSnapshots(key []byte) bool {
	return key[0] == schema.KindSnapshot || key[0] == schema.KindDirSnaps || bytes.Equal(key, schema.KeySnapshots) || bytes.Equal(key, schema.KeyCount)
}

// changedChunk is a chunk that may have been changed after a snapshot in the backup.
type changedChunk struct {
	id      dfs.ChunkID
	at      FileIndex
	written dfs.Index // it has no mutation with a higher version
	dropped bool      // a truncation has removed it from its file
}

// preserve returns the changes that the backup's snapshots need, which are none if there are no
// snapshots. part holds the pairs that describesSnapshots accepts.
func (r *Restoration) preserve(backup Pairs, part excerpt, truncated map[dfs.InodeID]*truncatedFile) (*changes, error) {
	t := &txn{reader: reader{kv: part, at: r.Backup, dirty: &changes{pos: map[string]int{}}}, index: r.Index}
	if t.snapshots = t.snapshotTotals(); !t.hasSnapshots() {
		return t.dirty, t.err
	}
	r.since = r.Index
	var oldest dfs.Index
	_ = t.scanSnapshots(schema.KindSnapshot, 0, func(s Snapshot) bool { oldest = s.Index; return false })
	changed, err := r.findChanged(backup, &part, oldest, truncated)
	if err == nil {
		err = part.addFiles(backup, changed)
	}
	if err != nil {
		return nil, err
	}
	sortPairs(part)
	t.kv = part
	for _, c := range changed {
		_, _, h := t.heldValue(schema.AppendFileKey(nil, c.at.Inode, c.at.Index))
		written := slices.ContainsFunc(h, func(s namespace.SnapshotRange) bool { return s.Last < c.written })
		if c.dropped || written && !planted.Bug("a restore adds no pins") {
			t.keepChunk(c.at.Inode, c.at.Index, c.id)
		}
	}
	for id := range r.modified {
		t.preserve(schema.AppendInodeKey(nil, id))
	}
	if r.foundFiles() > 0 {
		t.preserve(schema.AppendInodeKey(nil, dfs.RootInode))
	}
	return t.dirty, t.err
}

// findChanged returns the files' chunks that may have been changed after an index, and adds their
// records to part.
func (r *Restoration) findChanged(backup Pairs, part *excerpt, after dfs.Index, truncated map[dfs.InodeID]*truncatedFile) (list []changedChunk, err error) {
	err = backup(func(key, value []byte) error {
		if key[0] != schema.KindChunk {
			return nil
		}
		id, idErr := schema.IDAt(key, schema.PrefixLen)
		v, decodeErr := schema.Decode(key, value)
		found, ok, findErr := r.Find(dfs.ChunkID(id))
		if err := cmp.Or(idErr, decodeErr, findErr); err != nil {
			return err
		}
		rec := v.(*chunks.Record)
		c := changedChunk{id: dfs.ChunkID(id), at: FileIndex{Inode: rec.Inode, Index: rec.Index}, written: dfs.Index(max(found.WrittenAt, found.TruncatedAt))}
		if !ok || found.Stale { // a replica that returns later may have more
			c.written = r.Index
		}
		if f := truncated[rec.Inode]; f != nil {
			c.dropped = rec.Index > f.last
		}
		if rec.Inode != 0 && (c.dropped || c.written > after) {
			list = append(list, c)
			part.add(key, value)
		}
		return nil
	})
	return list, err
}

// addFiles adds the directories' inodes, and what the backup says about the files of some chunks.
func (e *excerpt) addFiles(backup Pairs, changed []changedChunk) error {
	files, places := map[dfs.InodeID]bool{}, map[string]bool{}
	for _, c := range changed {
		files[c.at.Inode], places[string(schema.AppendFileKey(nil, c.at.Inode, c.at.Index))] = true, true
	}
	return backup(func(key, value []byte) error {
		wanted := false
		switch key[0] {
		case schema.KindFile:
			wanted = places[string(key)]
		case schema.KindFurther:
			wanted = files[schema.InodeOfKey(key)]
		case schema.KindInode:
			v, err := schema.Decode(key, value)
			if err != nil {
				return err
			}
			wanted = files[schema.InodeOfKey(key)] || v.(*namespace.Inode).IsDir()
		}
		if wanted {
			e.add(key, value)
		}
		return nil
	})
}

// newPairs returns the v/ and w/ pairs among the changes that preserve has returned.
func newPairs(kept *changes) ([]pair, error) {
	var list []pair
	for _, c := range kept.list {
		switch c.value.(type) {
		case *dfsv1.OldValue, *dfsv1.OldValueReference:
			value, err := schema.Encode(c.value)
			if err != nil {
				return nil, err
			}
			list = append(list, pair{[]byte(c.key), value})
		}
	}
	return list, nil
}
