package fsm

import (
	"bytes"
	"cmp"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/namespace"
)

// ReadAhead has commands to come that delete n names of a directory after one find all that they
// ask for in memory: the names, which it returns, the inodes that they stand for, and whether those
// have locks.
func (v *View) ReadAhead(dir dfs.InodeID, after []byte, n int) (names [][]byte, err error) {
	var ids []dfs.InodeID
	prefix := appendDentryKey(nil, dir, nil)
	var inner error
	err = v.txn.Iterate(prefix, append(bytes.Clone(prefix), after...), func(key, value []byte) bool {
		var d any
		if d, inner = decode(key, value); inner != nil {
			return false
		}
		v.txn.ForWriter(key, bytes.Clone(value))
		names, ids = append(names, bytes.Clone(key[len(prefix):])), append(ids, d.(namespace.Dentry).Inode)
		return len(ids) < n
	})
	if err = cmp.Or(err, inner); err != nil || len(ids) == 0 {
		return nil, err
	}
	slices.Sort(ids)
	ids = slices.Compact(ids)
	for _, run := range runs(ids) {
		if err := v.readRun(kindInode, run); err != nil {
			return nil, err
		}
	}
	return names, v.scanRun(kindLocks, ids) // hardly any file has locks
}

// Files that were made one after the other have numbers in a row. To walk along them is several
// times cheaper than to look each up, as long as few others lie between.
const (
	runGap    = 8
	minRunLen = 8
	// maxSkippedPerID is how many others a walk passes at most for each that is asked for.
	maxSkippedPerID = runGap
)

// runs cuts ascending ids where a gap is wide.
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

// readRun reads what there is of a kind for each of the ids, which are ascending.
func (v *View) readRun(kind byte, ids []dfs.InodeID) error {
	if len(ids) >= minRunLen {
		return v.scanRun(kind, ids)
	}
	for _, id := range ids {
		key := appendID(nil, kind, uint64(id))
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

// scanRun reads what there is of a kind from the first of the ids to the last, and keeps what
// they ask for. Where too much else lies between them it leaves the rest.
func (v *View) scanRun(kind byte, ids []dfs.InodeID) error {
	next, passed := 0, 0
	var inner error
	// till keeps that there is nothing for the ids below one.
	till := func(id dfs.InodeID) {
		for ; next < len(ids) && ids[next] < id && inner == nil; next++ {
			inner = v.cachePrefetched(appendID(nil, kind, uint64(ids[next])), nil)
		}
	}
	last := ids[len(ids)-1]
	err := v.txn.Range(appendID(nil, kind, uint64(ids[0])), appendID(nil, kind, uint64(last)), func(key, value []byte) bool {
		var id uint64
		if id, inner = idAt(key, prefixLen); inner != nil {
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

// cachePrefetched keeps what was read of a key, nil for nothing. The value belongs to the writer from
// here on.
func (v *View) cachePrefetched(key, value []byte) error {
	var decoded any
	if value != nil {
		v.txn.ForWriter(key, value)
		var err error
		if decoded, err = decode(key, value); err != nil {
			return err
		}
	}
	if v.cache != nil {
		v.cache.fill(key, decoded, v.at)
	}
	return nil
}
