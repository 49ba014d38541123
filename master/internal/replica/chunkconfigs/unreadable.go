package chunkconfigs

import (
	"errors"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/chunks"
)

// A snapshot need not wait for a chunk that nobody can write
// (docs/design/snapshots.md#taking-a-snapshot). It contains whatever the replicas have when they
// return, as after a power failure. They settle and sync that state before they serve it.

// errOutOfReach ends the calls to a chunk for which outOfReach holds.
var errOutOfReach = errors.New("no replica can be reached or written")

// outOfReach reports whether a chunk has no usable replica, and its primary is away and has no
// lease any more. When that primary returns, it must ask for a new lease before it writes.
func (co *Coordinator) outOfReach(id dfs.ChunkID, r *chunks.Record) bool {
	return !co.Fleet.Alive(r.Replicas[0]) && co.Fleet.Leases.Expired(id, co.WriteLease) && !co.defects.HasUsableSecondary(id, r)
}

// damaged reports whether an error from a chunk's primary means that its replica cannot be written,
// and no other can take its place.
func (co *Coordinator) damaged(id dfs.ChunkID, err error) bool {
	if !errors.Is(err, dfserr.ErrNoReplica) && !errors.Is(err, dfserr.ErrDiskFailed) && !errors.Is(err, dfserr.ErrCorrupt) {
		return false
	}
	r, err := co.Records.Chunk(id)
	return err == nil && r.Coded == nil && !co.defects.HasUsableSecondary(id, &r)
}
