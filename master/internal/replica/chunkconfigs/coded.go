package chunkconfigs

import (
	"context"
	"errors"

	"dfs/internal/dfs"
	"dfs/master/internal/replica/fleet"
	dfsv1 "dfs/proto/dfs/v1"
)

// A coded chunk has no primary and never changes, so its record answers what the leader would ask a
// primary. Its fragment servers answer reads of it, and are fenced under the chunk's id like the
// servers of replicas.

// errCoded ends the calls to the primary of a chunk that is coded.
var errCoded = errors.New("the chunk is erasure-coded")

// Convert commits the command that ends a conversion, and starts fencing the servers that answered
// for the chunk until then. The caller holds the chunk's lock. Convert returns once the applied
// state shows the outcome, or the term has ended.
func (co *Coordinator) Convert(id dfs.ChunkID, leaving []dfs.ServerID, cmd *dfsv1.Command) error {
	excluded := co.Fleet.Exclusions.Add(id, leaving)
	err := co.Records.Decide(co.Context, cmd)
	co.fenceSoon(excluded)
	return err
}

// fenceSoon resolves exclusions whose command is decided, in the background. Their servers need not
// have a log under the chunk's id, so they do not count as holding strays.
func (co *Coordinator) fenceSoon(excluded []fleet.Exclusion) {
	for _, e := range excluded {
		co.Fleet.Exclusions.Committed(e)
		e.Unsure = false
		co.Go(func(ctx context.Context) { co.fenceExcluded(ctx, e) })
	}
}

// fenceFragmentServers waits until each fragment server of a coded chunk must look the chunk up
// before it answers for it again.
func (co *Coordinator) fenceFragmentServers(ctx context.Context, id dfs.ChunkID) error {
	unlock, err := co.Locks.Lock(ctx, id)
	if err != nil {
		return err
	}
	r, err := co.Records.Chunk(id)
	if err == nil {
		co.fenceSoon(co.Fleet.Exclusions.Add(id, r.Members()))
	}
	unlock()
	if err != nil {
		return err
	}
	return co.awaitFence(ctx, id, &r)
}

// ForgetCoded drops the lease state of a chunk if it is coded. A request for a lease can leave such
// state behind if it overlaps the end of an encode.
func (co *Coordinator) ForgetCoded(id dfs.ChunkID) {
	unlock, ok := co.Locks.TryLock(id) // a decode ends under this lock, and only then can a new lease follow
	if !ok {
		return
	}
	defer unlock()
	if r, err := co.Records.Chunk(id); err == nil && r.Coded != nil {
		co.Fleet.Leases.Forget(id)
	}
}
