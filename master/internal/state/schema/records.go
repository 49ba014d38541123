package schema

import (
	"iter"

	"dfs/internal/dfs"
	"dfs/internal/namespace"
	"dfs/internal/permission"
	"dfs/master/chunks"
)

// Records reads the state as of one index, for the packages that work on its records outside the
// state machine. fsm.View.Records returns one, and package fsm describes each method. Values are
// shared and must not be modified. It belongs to the view's goroutine.
type Records interface {
	namespace.Reader
	Index() dfs.Index
	BypassCache()
	// Past returns the records as a snapshot shows them. It keeps its own first error.
	Past(snapshot dfs.Index) Records

	// Err returns the first storage error, also of the methods that return none. Fail records one.
	Err() error
	Fail(err error) error
	// CheckDelegations returns ErrNamesHeld if a directory that was read may have pending changes,
	// and otherwise err.
	CheckDelegations(err error) error

	// Keys and their decoded values.
	Load(key []byte) (any, error)
	Scan(prefix, after []byte, fn func(suffix []byte, value any) bool) error
	ScanIDs(prefix []byte, after uint64, fn func(id uint64, value any) bool) error

	// The tree. SharedInode returns nil for an inode that does not exist.
	ResolveDir(c permission.Caller, ref namespace.Ref) (dfs.InodeID, namespace.Inode, error)
	SharedInode(id dfs.InodeID) (*namespace.Inode, error)
	Inodes(after dfs.InodeID, fn func(id dfs.InodeID, n *namespace.Inode) bool) error
	Ancestors(dir dfs.InodeID) iter.Seq[dfs.InodeID]
	IsWithin(dir, top dfs.InodeID) bool
	DirsWithNames(id dfs.InodeID, n *namespace.Inode, limit int) (dirs []dfs.InodeID, known bool)

	// Chunks.
	Chunk(id dfs.ChunkID) (chunks.Record, bool, error)
	Chunks(after dfs.ChunkID, fn func(id dfs.ChunkID, r *chunks.Record) bool) error
	FileChunks(inode dfs.InodeID, from int64, fn func(index int64, id dfs.ChunkID) bool) error
	GivenUp(id dfs.ChunkID) (bool, error)

	// Snapshots and their lists of old values.
	Snapshot(index dfs.Index) (Snapshot, error)
	SnapshotsOf(dir dfs.InodeID) ([]Snapshot, error)
	ScanSnapshots(kind byte, after dfs.Index, fn func(Snapshot) bool) error
	SnapshotsIn(s namespace.SnapshotRange) []uint64
	Previous(dir dfs.InodeID, first, before dfs.Index) dfs.Index
	ListsFrom(s Snapshot) []dfs.Index
	References(s dfs.Index, after []byte, fn func(oldKey []byte, first dfs.Index) bool)
}
