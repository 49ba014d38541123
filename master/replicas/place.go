package replicas

import (
	"sync"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// Where new chunks go, and whether there is room.

// Place chooses the servers of a new chunk, the primary first, for Command.Placement: as many as
// the replication says, or fewer that are still enough. near is the server on the caller's host, or
// 0; the chunk's size is in bytes. ErrSafeMode, ErrNoReplica and ErrTooFewReplicas pass, ErrNoSpace
// calls for somebody to make room.
func (rs *Replicas) Place(replication uint32, near uint64, chunkSize int64) ([]uint64, error) {
	if safe := rs.fleet.safeMode(); safe.On {
		return nil, dfserr.Errorf(dfserr.ErrSafeMode, "place a chunk: %s", safe)
	}
	want := int(max(1, replication))
	c := rs.fleet.place(rs.nextChunk.guess(rs.meta), want, dfs.ServerID(near), chunkSize)
	need := dfs.MinReplicas(want, rs.Settings().MinReplicas)
	switch {
	case len(c.servers) >= need:
		return dfs.Recast[uint64](c.servers), nil
	case c.live == 0:
		return nil, dfserr.Errorf(dfserr.ErrNoReplica, "place a chunk: none of %d known chunkservers is alive, %d replicas are needed", c.known, need)
	case c.full > 0:
		return nil, dfserr.Errorf(dfserr.ErrNoSpace, "place a chunk: %d of %d live chunkservers are full or have failed disks, %d replicas are needed", c.full, c.live, need)
	}
	return nil, dfserr.Errorf(dfserr.ErrTooFewReplicas, "place a chunk: %d of %d known chunkservers can be reached, and it takes %d", c.live, c.known, need)
}

// MayGrow refuses a writer a chunk with too few replicas to be written when full servers are what
// keeps it from having another soon: the writer would wait in vain.
func (rs *Replicas) MayGrow(c *dfsv1.ChunkConfig) error {
	have, need := len(c.GetReplicas()), dfs.MinReplicas(int(max(1, c.GetReplication())), rs.Settings().MinReplicas)
	if have >= need {
		return nil
	}
	members := make([]dfs.ServerID, have)
	for i, r := range c.GetReplicas() {
		members[i] = dfs.ServerID(r.GetServer())
	}
	freeBytes := int64(dfs.MinChunkSize)
	if rs.repairs.hadNoSpace(dfs.ChunkID(c.GetChunk())) {
		freeBytes = 2 * c.GetChunkSize() // less has been tried; a log is longer than its chunk
	}
	if others := rs.fleet.others(members, freeBytes); others.full > 0 && have+others.live-others.full < need {
		return dfserr.Errorf(dfserr.ErrNoSpace, "write to chunk %s: it has %d replicas and needs %d, and %d of %d other live chunkservers are full or have failed disks",
			dfs.ChunkID(c.GetChunk()), have, need, others.full, others.live)
	}
	return nil
}

// Roomy reports whether all chunkservers that are alive have room for so many bytes more.
func (rs *Replicas) Roomy(bytes int64) bool { return rs.fleet.hasFreeSpace(bytes) }

// placementHint guesses the id of the next chunk, which the ring hashes.
type placementHint struct {
	mu   sync.Mutex
	next dfs.ChunkID // guarded by mu
}

// guess returns the state's next id or the one after the last guess.
func (h *placementHint) guess(meta Metadata) dfs.ChunkID {
	var state dfs.ChunkID
	if v, err := meta.View(); err == nil {
		if t, err := v.ChunkTotals(); err == nil { // without it the guess is only less good
			state = t.NextChunk
		}
		v.Close()
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.next = max(h.next+1, state)
	return h.next
}
