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
