// Package invariant checks that the records which the state machine derives agree with those from
// which it derives them: the server index, the directories' sums, and the bookkeeping of snapshots.
// Each check reads the whole state and changes nothing. Tests and benchmarks run them.
package invariant

import (
	"cmp"
	"encoding/binary"
	"hash/maphash"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/chunks"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// ServerIndex compares the index with the chunk records, and returns ErrCorrupt for the first
// difference. It reads all of both.
func ServerIndex(v schema.Records) error {
	// Two scans that sum up the keys are much cheaper than a lookup for each key.
	var sum uint64
	var key []byte
	seed := maphash.MakeSeed()
	err := v.Chunks(0, func(id dfs.ChunkID, r *chunks.Record) bool {
		for _, s := range r.Replicas {
			key = schema.AppendReplicaKey(key[:0], s, id)
			sum += maphash.Bytes(seed, key)
		}
		return true
	})
	if err != nil {
		return err
	}
	prefix := []byte{schema.KindReplica, '/'}
	err = v.Scan(prefix, nil, func(suffix []byte, _ any) bool {
		key = append(append(key[:0], prefix...), suffix...)
		sum -= maphash.Bytes(seed, key)
		return true
	})
	if err != nil || sum == 0 {
		return err
	}
	return findIndexDifference(v)
}

// findIndexDifference looks up each key and each replica. It accepts the keys that an incomplete
// index does not have yet.
func findIndexDifference(v schema.Records) error {
	progress := schema.Record[*dfsv1.ServerIndexRecord](v.Load, schema.KeyServerIndex)
	err := v.Err()
	if err != nil {
		return err
	}
	var problem error
	err = v.Scan([]byte{schema.KindReplica, '/'}, nil, func(suffix []byte, _ any) bool {
		var id uint64
		var r chunks.Record
		if id, problem = schema.IDAt(suffix, 8); problem == nil {
			r, _, problem = v.Chunk(dfs.ChunkID(id))
		}
		if problem != nil {
			return false
		}
		if s := dfs.ServerID(binary.BigEndian.Uint64(suffix)); !slices.Contains(r.Replicas, s) {
			problem = dfserr.Errorf(dfserr.ErrCorrupt, "the server index lists chunk %s on server %s, but the chunk's record does not", dfs.ChunkID(id), s)
		}
		return problem == nil
	})
	if err := cmp.Or(err, problem); err != nil {
		return err
	}
	err = v.Chunks(0, func(id dfs.ChunkID, r *chunks.Record) bool {
		if !progress.GetComplete() && uint64(id) > progress.GetAfter() {
			return false
		}
		for _, s := range r.Replicas {
			var entry any
			if entry, problem = v.Load(schema.AppendReplicaKey(nil, s, id)); entry == nil && problem == nil {
				problem = dfserr.Errorf(dfserr.ErrCorrupt, "the server index lacks chunk %s on server %s", id, s)
			}
			if problem != nil {
				return false
			}
		}
		return true
	})
	return cmp.Or(err, problem)
}
