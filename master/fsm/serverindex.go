package fsm

import (
	"cmp"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/chunks"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// The server index has a key e/<server><chunk> for each replica that a chunk record lists
// (docs/design/metadata.md). From levelServerIndex on, every change of a record updates it. Records
// that are older, or that a restore has written, get their keys from IndexChunksCommand. The index
// therefore never has a key too many, and lacks none once the record z/index says so.

// updateServerIndex changes the index from the replicas in a chunk's stored record to the given
// ones. SetChunk and DeleteChunk call it, so no command can forget it.
func (t *txn) updateServerIndex(id dfs.ChunkID, replicas []dfs.ServerID) {
	if !t.rules.serverIndex {
		return
	}
	old, _, err := t.Chunk(id)
	if err != nil {
		return // fail has kept the error, which stops the replica
	}
	for _, s := range old.Replicas {
		if !slices.Contains(replicas, s) {
			t.buf = schema.AppendReplicaKey(t.buf[:0], s, id)
			t.dirty.set(t.buf, nil)
		}
	}
	for _, s := range replicas {
		if !slices.Contains(old.Replicas, s) {
			t.addToServerIndex(s, id)
		}
	}
}

func (t *txn) addToServerIndex(server dfs.ServerID, id dfs.ChunkID) {
	t.buf = schema.AppendReplicaKey(t.buf[:0], server, id)
	t.dirty.set(t.buf, schema.IndexEntry{})
}

// beginServerIndex runs when the level reaches levelServerIndex. The index of a state without
// chunks is complete at once.
func (t *txn) beginServerIndex() error {
	totals, err := t.ChunkTotals()
	if err == nil && totals.Chunks == 0 {
		t.dirty.set(schema.KeyServerIndex, &dfsv1.ServerIndexRecord{Complete: true})
	}
	return err
}

// indexChunks adds the next chunk records to the index. Result.More says that some are left.
func (o op) indexChunks() (*dfsv1.Result, error) {
	if !o.t.rules.serverIndex {
		return nil, dfserr.Errorf(dfserr.ErrUnsupported, "build the server index: the apply level is below %d", levelServerIndex)
	}
	progress, err := o.t.serverIndex()
	if err != nil || progress.GetComplete() {
		return &dfsv1.Result{}, err
	}
	next := &dfsv1.ServerIndexRecord{Complete: true}
	err = o.t.scanIDs([]byte{schema.KindChunk, '/'}, progress.GetAfter(), func(id uint64, value any) bool {
		for _, s := range value.(*chunks.Record).Replicas {
			o.t.addToServerIndex(s, dfs.ChunkID(id))
		}
		if len(o.t.dirty.list) >= maxIndexKeys {
			next = &dfsv1.ServerIndexRecord{After: id}
		}
		return next.GetComplete()
	})
	o.t.dirty.set(schema.KeyServerIndex, next)
	return &dfsv1.Result{More: !next.GetComplete()}, err
}

// serverIndex returns the progress of building the index, or nil if that has not begun.
func (r *reader) serverIndex() (*dfsv1.ServerIndexRecord, error) {
	return typed[*dfsv1.ServerIndexRecord](r.load(schema.KeyServerIndex))
}

// ServerIndexComplete reports whether the server index has all replicas.
func (v *View) ServerIndexComplete() (bool, error) {
	progress, err := v.serverIndex()
	return progress.GetComplete(), err
}

// ServerChunks calls fn with the ids above after that the index has for a server, ascending, until
// it returns false. They are all chunks that list the server only if ServerIndexComplete holds.
func (v *View) ServerChunks(server dfs.ServerID, after dfs.ChunkID, fn func(id dfs.ChunkID) bool) error {
	from := schema.AppendReplicaKey(nil, server, after)
	prefix := from[:schema.PrefixLen+8]
	var inner error
	err := v.kv.Iterate(prefix, from, func(key, _ []byte) bool {
		var id uint64
		id, inner = schema.IDAt(key, len(prefix))
		return inner == nil && fn(dfs.ChunkID(id))
	})
	if err = cmp.Or(err, inner); err != nil {
		return v.fail(err)
	}
	return nil
}
