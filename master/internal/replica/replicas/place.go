package replicas

import (
	"context"
	"sync"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/internal/replica/records"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file places new chunks and checks for free space.

// Place chooses the servers of a new chunk, primary first, for Command.Placement. It returns as
// many as replication, or fewer if that still meets the minimum. They are of the given class as far
// as that has servers and space. near is the server on the caller's host, or 0. ErrSafeMode,
// ErrNoReplica and ErrTooFewReplicas are temporary; ErrNoSpace lasts until space is freed or added.
func (rs *Replicas) Place(ctx context.Context, class string, replication uint32, near uint64, chunkSize int64) ([]uint64, error) {
	if safe := rs.Fleet.SafeMode(); safe.On {
		return nil, dfserr.Errorf(dfserr.ErrSafeMode, "place a chunk: %s", safe)
	}
	want := int(max(1, replication))
	c := rs.Fleet.Place(rs.nextChunk.guess(rs.Meta), class, want, dfs.ServerID(near), chunkSize)
	need := dfs.MinReplicas(want, rs.Settings().MinReplicas)
	switch {
	case len(c.Servers) >= need:
		return dfs.Recast[uint64](rs.Configs.ReachableFirst(ctx, c.Servers)), nil
	case c.Live == 0:
		return nil, dfserr.Errorf(dfserr.ErrNoReplica, "place a chunk: none of %d known chunkservers is live, but %d replicas are needed",
			c.Known, need)
	case c.Full > 0:
		return nil, dfserr.Errorf(dfserr.ErrNoSpace, "place a chunk: %d of %d live chunkservers are full or have no usable disk, %d replicas are needed",
			c.Full, c.Live, need)
	}
	return nil, dfserr.Errorf(dfserr.ErrTooFewReplicas, "place a chunk: %d of %d known chunkservers are reachable, but %d are needed",
		c.Live, c.Known, need)
}

// PlaceSeed is Place for a chunk whose bytes are in the metadata, so that it needs no server yet.
// It fails only if the cluster has no chunkserver at all. Repair corrects a poor choice later.
func (rs *Replicas) PlaceSeed(ctx context.Context, class string, replication uint32) ([]uint64, error) {
	placed, err := rs.Place(ctx, class, replication, 0, dfs.MinChunkSize)
	if err == nil {
		return placed, nil
	}
	if known := rs.Fleet.PlaceOnKnown(class, int(max(1, replication))); len(known) > 0 {
		return dfs.Recast[uint64](known), nil
	}
	return nil, err
}

// Created tells repair of a new chunk, which may have too few replicas or too many, or have them in
// the wrong places. policies says whether the cluster may have storage policies.
func (rs *Replicas) Created(c *dfsv1.ChunkConfig, policies bool) {
	if len(c.GetReplicas()) < int(c.GetReplication()) {
		rs.Repairer.ScanAll()
		return
	}
	id := dfs.ChunkID(c.GetChunk())
	rs.Repairer.Placed(id, membersOf(c))
	if !policies && !rs.Fleet.HasClasses() {
		return
	}
	if r, err := rs.Records.Chunk(id); err == nil && (len(r.Replicas) > int(max(1, r.Replication)) || rs.Fleet.Outside(r.Class, r.Replicas)) {
		rs.Repairer.Changed(id)
	}
}

func membersOf(c *dfsv1.ChunkConfig) []dfs.ServerID {
	members := make([]dfs.ServerID, len(c.GetReplicas()))
	for i, r := range c.GetReplicas() {
		members[i] = dfs.ServerID(r.GetServer())
	}
	return members
}

// MayGrow returns ErrNoSpace if a chunk has too few replicas to be written and full servers prevent
// it from getting another soon. The writer would otherwise wait in vain.
func (rs *Replicas) MayGrow(c *dfsv1.ChunkConfig) error {
	have, need := len(c.GetReplicas()), dfs.MinReplicas(int(max(1, c.GetReplication())), rs.Settings().MinReplicas)
	if have >= need {
		return nil
	}
	id := dfs.ChunkID(c.GetChunk())
	freeBytes := max(rs.Repairer.WriterWaits(id), dfs.MinChunkSize)
	if rs.Repairer.HadNoSpace(id) {
		measured := rs.Repairer.MeasuredSize(id, dfs.Version(c.GetVersion()))
		freeBytes = 2 * max(measured, c.GetChunkSize()) // a copy failed with less: a log exceeds its chunk, and may raise the reserve
	}
	if others := rs.Fleet.Others(membersOf(c), freeBytes, need-have); others.Full > 0 && have+others.Live-others.Full < need {
		return dfserr.Errorf(dfserr.ErrNoSpace,
			"write to chunk %s: it has %d replicas and needs %d, and %d of %d other live chunkservers are full or have no usable disk",
			id, have, need, others.Full, others.Live)
	}
	return nil
}

// placementHint guesses the id of the next chunk, which the ring hashes.
type placementHint struct {
	mu   sync.Mutex
	next dfs.ChunkID // guarded by mu
}

// guess returns the next chunk id in the metadata, or the last guess plus one if that is greater.
func (h *placementHint) guess(meta records.Metadata) dfs.ChunkID {
	var state dfs.ChunkID
	if v, err := meta.View(); err == nil {
		if t, err := v.ChunkTotals(); err == nil { // an error only makes the guess less accurate
			state = t.NextChunk
		}
		v.Close()
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.next = max(h.next+1, state)
	return h.next
}
