package fsm

import (
	"bytes"
	"cmp"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/namespace"
	"dfs/master/internal/state/schema"
)

// ReadAhead prefetches what the commands that delete the next n names of a directory will read: the
// dentries that follow after, their inodes, and the inodes' locks. It returns the names.
func (v *View) ReadAhead(dir dfs.InodeID, after []byte, n int) (names [][]byte, err error) {
	var ids []dfs.InodeID
	prefix := schema.AppendDentryKey(nil, dir, nil)
	var inner error
	err = v.txn.Iterate(prefix, append(bytes.Clone(prefix), after...), func(key, value []byte) bool {
		var d any
		if d, inner = schema.Decode(key, value); inner != nil {
			return false
		}
		v.txn.Prefetch(key, bytes.Clone(value))
		names, ids = append(names, bytes.Clone(key[len(prefix):])), append(ids, d.(namespace.Dentry).Inode)
		return len(ids) < n
	})
	if err = cmp.Or(err, inner); err != nil || len(ids) == 0 {
		return nil, err
	}
	slices.Sort(ids)
	ids = slices.Compact(ids)
	for _, run := range runs(ids) {
		if err := v.readRun(schema.KindInode, run); err != nil {
			return nil, err
		}
	}
	return names, v.scanRun(schema.KindLocks, ids) // few files have locks, so one scan is cheapest
}

// Files that were created in sequence have consecutive inode numbers. A range scan over them is
// several times cheaper than point lookups, as long as few other inodes lie between them.
const (
	runGap    = 8
	minRunLen = 8
	// maxSkippedPerID is how many unwanted keys a scan may skip for each wanted one.
	maxSkippedPerID = runGap
)

// runs splits ascending ids at gaps wider than runGap.
func runs(ids []dfs.InodeID) [][]dfs.InodeID {
	var out [][]dfs.InodeID
	from := 0
	for i := 1; i <= len(ids); i++ {
		if i == len(ids) || ids[i]-ids[i-1] > runGap {
			out = append(out, ids[from:i])
			from = i
		}
	}
	return out
}

// readRun prefetches the value of one kind for each of the ascending ids.
func (v *View) readRun(kind byte, ids []dfs.InodeID) error {
	if len(ids) >= minRunLen {
		return v.scanRun(kind, ids)
	}
	for _, id := range ids {
		key := schema.AppendID(nil, kind, uint64(id))
		value, ok, err := v.txn.Get(key)
		if err != nil {
			return err
		}
		if !ok {
			value = nil
		}
		if err := v.cachePrefetched(key, value); err != nil {
			return err
		}
	}
	return nil
}

// scanRun prefetches the values of one kind for the ids with a range scan. It stops early if it has
// to skip too many other keys.
func (v *View) scanRun(kind byte, ids []dfs.InodeID) error {
	next, passed := 0, 0
	var inner error
	// till records the remaining ids below id as absent.
	till := func(id dfs.InodeID) {
		for ; next < len(ids) && ids[next] < id && inner == nil; next++ {
			inner = v.cachePrefetched(schema.AppendID(nil, kind, uint64(ids[next])), nil)
		}
	}
	last := ids[len(ids)-1]
	err := v.txn.Range(schema.AppendID(nil, kind, uint64(ids[0])), schema.AppendID(nil, kind, uint64(last)), func(key, value []byte) bool {
		var id uint64
		if id, inner = schema.IDAt(key, schema.PrefixLen); inner != nil {
			return false
		}
		till(dfs.InodeID(id))
		switch {
		case inner != nil:
		case ids[next] == dfs.InodeID(id):
			next++
			inner = v.cachePrefetched(bytes.Clone(key), bytes.Clone(value))
		default:
			passed++
		}
		return inner == nil && passed <= maxSkippedPerID*len(ids)
	})
	if err = cmp.Or(err, inner); err == nil && passed <= maxSkippedPerID*len(ids) {
		till(last + 1)
	}
	return cmp.Or(err, inner)
}

// cachePrefetched puts a prefetched value (nil: the key is absent) into the caches. The kv writer
// takes ownership of value.
func (v *View) cachePrefetched(key, value []byte) error {
	var decoded any
	if value != nil {
		v.txn.Prefetch(key, value)
		var err error
		if decoded, err = schema.Decode(key, value); err != nil {
			return err
		}
	}
	if v.cache != nil {
		v.cache.fill(key, decoded, v.at)
	}
	return nil
}
