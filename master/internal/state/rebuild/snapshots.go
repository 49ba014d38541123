package rebuild

import (
	"bytes"
	"cmp"
	"maps"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/namespace"
	"dfs/master/chunks"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// A restore changes files that the backup's snapshots contain, and the chunkservers have writes
// whose pins the backup lacks. This file preserves the old values and adds the pins as a command
// would, so the restored master never sends a configuration without them. It runs a transaction
// over the part of the backup that this needs: the snapshots' records, the directories and the
// changed files.

// excerpt is a schema.Store that holds some pairs of a backup in memory. It must be sorted before
// use.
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

// Preserve is fsm.Preserve, which runs the transaction.
type Preserve func(state schema.Store, at, index dfs.Index, changed []schema.ChangedChunk, inodes []dfs.InodeID) (map[string]any, error)

// preserve returns the changes that the backup's snapshots need, which are none if there are no
// snapshots. part holds the pairs that describesSnapshots accepts, in key order.
func (r *Restoration) preserve(backup Pairs, run Preserve, part excerpt, truncated map[dfs.InodeID]*truncatedFile) (map[string]any, error) {
	first := slices.IndexFunc(part, func(p pair) bool { return p.key[0] == schema.KindSnapshot })
	if first < 0 {
		return nil, nil
	}
	r.since = r.Index
	oldest, idErr := schema.IDAt(part[first].key, schema.PrefixLen)
	changed, err := r.findChanged(backup, &part, dfs.Index(oldest), truncated)
	if err = cmp.Or(idErr, err); err == nil {
		err = part.addFiles(backup, changed)
	}
	if err != nil {
		return nil, err
	}
	sortPairs(part)
	inodes := slices.Collect(maps.Keys(r.modified))
	if r.foundFiles() > 0 {
		inodes = append(inodes, dfs.RootInode)
	}
	return run(part, r.Backup, r.Index, changed, inodes)
}

// findChanged returns the files' chunks that may have been changed after an index, and adds their
// records to part.
func (r *Restoration) findChanged(backup Pairs, part *excerpt, after dfs.Index, truncated map[dfs.InodeID]*truncatedFile) (list []schema.ChangedChunk, err error) {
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
		c := schema.ChangedChunk{ID: dfs.ChunkID(id), At: schema.FileIndex{Inode: rec.Inode, Index: rec.Index}}
		c.Written = dfs.Index(max(found.WrittenAt, found.TruncatedAt))
		if !ok || found.Stale { // a replica that returns later may have more
			c.Written = r.Index
		}
		if f := truncated[rec.Inode]; f != nil {
			c.Dropped = rec.Index > f.last
		}
		if rec.Inode != 0 && (c.Dropped || c.Written > after) {
			list = append(list, c)
			part.add(key, value)
		}
		return nil
	})
	return list, err
}

// addFiles adds the directories' inodes, and what the backup says about the files of some chunks.
func (e *excerpt) addFiles(backup Pairs, changed []schema.ChangedChunk) error {
	files, places := map[dfs.InodeID]bool{}, map[string]bool{}
	for _, c := range changed {
		files[c.At.Inode], places[string(schema.AppendFileKey(nil, c.At.Inode, c.At.Index))] = true, true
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
func newPairs(kept map[string]any) ([]pair, error) {
	var list []pair
	for key, v := range kept {
		switch v.(type) {
		case *dfsv1.OldValue, *dfsv1.OldValueReference:
			value, err := schema.Encode(v)
			if err != nil {
				return nil, err
			}
			list = append(list, pair{[]byte(key), value})
		}
	}
	return list, nil
}
