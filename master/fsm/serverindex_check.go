package fsm

import (
	"encoding/binary"
	"hash/maphash"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/chunks"
	"dfs/master/internal/schema"
)

// CheckServerIndex compares the index with the chunk records, and returns ErrCorrupt for the first
// difference. It reads all of both.
func (v *View) CheckServerIndex() error {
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
	err = v.kv.Iterate([]byte{schema.KindReplica, '/'}, nil, func(key, _ []byte) bool {
		sum -= maphash.Bytes(seed, key)
		return true
	})
	if err != nil || sum == 0 {
		return err
	}
	return v.findIndexDifference()
}

// findIndexDifference looks up each key and each replica. It accepts the keys that an incomplete
// index does not have yet.
func (v *View) findIndexDifference() error {
	progress, err := v.serverIndex()
	if err != nil {
		return err
	}
	var problem error
	err = v.scan([]byte{schema.KindReplica, '/'}, nil, func(suffix []byte, _ any) bool {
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
	if err != nil {
		return err
	}
	if problem != nil {
		return problem
	}
	err = v.Chunks(0, func(id dfs.ChunkID, r *chunks.Record) bool {
		if !progress.GetComplete() && uint64(id) > progress.GetAfter() {
			return false
		}
		for _, s := range r.Replicas {
			var entry any
			if entry, problem = v.load(schema.AppendReplicaKey(nil, s, id)); entry == nil && problem == nil {
				problem = dfserr.Errorf(dfserr.ErrCorrupt, "the server index lacks chunk %s on server %s", id, s)
			}
			if problem != nil {
				return false
			}
		}
		return true
	})
	if err != nil {
		return err
	}
	return problem
}
