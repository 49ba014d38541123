package fsm

import (
	"iter"

	"dfs/internal/dfs"
	"dfs/internal/namespace"
	"dfs/master/internal/state/invariant"
	"dfs/master/internal/state/schema"
)

// Records opens the view to the packages in master/internal, which list, compare and check its
// records. The result is valid until the view is closed.
func (v *View) Records() schema.Records { return records{v} }

// records exports those helpers of a view that schema.Records names.
type records struct{ *View }

func (r records) Err() error                                           { return r.err }
func (r records) ListsFrom(s Snapshot) []dfs.Index                     { return r.listsFrom(s) }
func (r records) SnapshotsIn(s namespace.SnapshotRange) []uint64       { return r.snapshotsIn(s) }
func (r records) IsWithin(dir, top dfs.InodeID) bool                   { return r.isWithin(dir, top) }
func (r records) Ancestors(dir dfs.InodeID) iter.Seq[dfs.InodeID]      { return r.ancestors(dir) }
func (r records) SharedInode(id dfs.InodeID) (*namespace.Inode, error) { return r.sharedInode(id) }
func (r records) Load(key []byte) (any, error)                         { return r.load(key) }
func (r records) CheckDelegations(err error) error                     { return r.checkDelegations(err) }
func (r records) Fail(err error) error                                 { return r.fail(err) }

func (r records) Scan(prefix, after []byte, fn func(suffix []byte, value any) bool) error {
	return r.scan(prefix, after, fn)
}

func (r records) ScanIDs(prefix []byte, after uint64, fn func(id uint64, value any) bool) error {
	return r.scanIDs(prefix, after, fn)
}

func (r records) DirsWithNames(id dfs.InodeID, n *namespace.Inode, limit int) (dirs []dfs.InodeID, known bool) {
	return r.dirsWithNames(id, n, limit)
}

func (r records) ScanSnapshots(kind byte, after dfs.Index, fn func(Snapshot) bool) error {
	return r.scanSnapshots(kind, after, fn)
}

func (r records) Previous(dir dfs.InodeID, first, before dfs.Index) dfs.Index {
	return r.previous(dir, first, before)
}

func (r records) References(s dfs.Index, after []byte, fn func(oldKey []byte, first dfs.Index) bool) {
	r.references(s, after, fn)
}

func (r records) Past(snapshot dfs.Index) schema.Records {
	return records{&View{txn: r.txn, reader: r.pastReader(Snapshot{Index: snapshot})}}
}

// CheckServerIndex is invariant.ServerIndex for the benchmarks, which cannot import that package.
func (v *View) CheckServerIndex() error { return invariant.ServerIndex(v.Records()) }
