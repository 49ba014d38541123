package fsm

import (
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/chunks"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// A chunk that is given up becomes garbage like any deleted one, so nothing waits for its replicas.
// The old c/ values keep naming it, because the snapshots would otherwise read zeros there. An f/
// key tells this from damaged metadata, and goes with the last of those values.

// giveUp applies a GiveUpCommand.
func (o op) giveUp(r *dfsv1.GiveUpCommand) (*dfsv1.Result, error) {
	if !o.t.rules.giveUp {
		return nil, dfserr.Errorf(dfserr.ErrUnsupported, "some masters cannot give up a chunk: upgrade them, and then run 'dfs admin masters lead'")
	}
	id := dfs.ChunkID(r.GetChunk())
	pins, err := chunks.GiveUp(o.t, o.chunkEnv(), id, dfs.Version(r.GetExpectVersion()))
	if err != nil {
		return nil, err
	}
	o.t.dirty.set(schema.AppendGivenUpKey(nil, id), &dfsv1.GivenUpChunk{Pins: uint32(pins)})
	return &dfsv1.Result{}, nil
}

// unpinGivenUp releases one pin of a chunk if that was given up, and reports whether it was.
func (t *txn) unpinGivenUp(id dfs.ChunkID) bool {
	key := schema.AppendGivenUpKey(nil, id)
	pins := schema.Record[*dfsv1.GivenUpChunk](t.load, key).GetPins()
	switch {
	case pins > 1:
		t.dirty.set(key, &dfsv1.GivenUpChunk{Pins: pins - 1})
	case pins == 1:
		t.dirty.set(key, nil)
	}
	return pins > 0
}

// GivenUp reports whether a chunk has been given up, and snapshots still name it.
func (r *reader) GivenUp(id dfs.ChunkID) (bool, error) {
	v, err := r.load(schema.AppendGivenUpKey(nil, id))
	return v != nil, err
}
