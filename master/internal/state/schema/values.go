package schema

import (
	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// FileIndex is the position of a chunk in a file.
type FileIndex struct {
	Inode dfs.InodeID
	Index int64
}

// Snapshot is a snapshot's index and its record, which is shared.
type Snapshot struct {
	Index dfs.Index
	*dfsv1.SnapshotRecord
}

// Dir returns the directory of which the snapshot was taken.
func (s Snapshot) Dir() dfs.InodeID { return dfs.InodeID(s.GetDirectory()) }

// Record returns the value of a key, or the zero value if load finds none.
func Record[T any](load func(key []byte) (any, error), key []byte) T {
	v, _ := load(key)
	typed, _ := v.(T)
	return typed
}

// PinnedChunk returns the chunk that an old value of a c/ key names.
func PinnedChunk(key []byte, old *dfsv1.OldValue) (dfs.ChunkID, error) {
	v, err := Decode(key, old.GetValue())
	id, _ := v.(FileChunk)
	return dfs.ChunkID(id), err
}

// ChangedChunk is a chunk that may have been changed after a snapshot in a backup.
type ChangedChunk struct {
	ID      dfs.ChunkID
	At      FileIndex
	Written dfs.Index // it has no mutation with a higher version
	Dropped bool      // a truncation has removed it from its file
}

// Store has the stored form of a state. kv.Txn and kv.ReadTxn implement it.
type Store interface {
	Get(key []byte) ([]byte, bool, error)
	Iterate(prefix, after []byte, fn func(key, value []byte) bool) error
}
