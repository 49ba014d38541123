package fsm

import (
	"context"
	"encoding/binary"

	"dfs/internal/dfs"
	"dfs/master/chunks"
	"dfs/master/internal/state/schema"
)

// ChunkChange is what one command does to the record of a chunk or a stripe. The records are shared
// and must not be modified.
type ChunkChange struct {
	ID            dfs.ChunkID
	Before, After *chunks.Record // nil: there is no record
}

// An Observer lets a test check each command's changes of chunk records, which may be none. It is
// called on Raft's goroutine before any view can see them, also when the log is replayed. It must
// not block.
type Observer func(index dfs.Index, changes []ChunkChange)

type observerKey struct{}

// WithObserver returns a context that gives an observer to the master that is started with it. This
// keeps the records out of the public configuration of a master.
func WithObserver(ctx context.Context, o Observer) context.Context {
	return context.WithValue(ctx, observerKey{}, o)
}

// ObserverOf returns the observer of a context, or nil.
func ObserverOf(ctx context.Context) Observer {
	o, _ := ctx.Value(observerKey{}).(Observer)
	return o
}

// chunkChanges returns the running command's changes of chunk records. It must be called before
// stage, which replaces the stored ones.
func (t *txn) chunkChanges() (list []ChunkChange) {
	for _, c := range t.dirty.list {
		if c.key[0] != schema.KindChunk {
			continue
		}
		key := []byte(c.key)
		before, _ := typed[*chunks.Record](t.stored(key)) // fail has kept any error, which stops the replica
		after, _ := c.value.(*chunks.Record)
		list = append(list, ChunkChange{dfs.ChunkID(binary.BigEndian.Uint64(key[schema.PrefixLen:])), before, after})
	}
	return list
}
