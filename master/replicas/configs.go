package replicas

import (
	"context"

	"dfs/internal/dfs"
	"dfs/master/chunks"
	"dfs/master/repair"
)

// configsRepairs is what a Coordinator tells the repair of chunks, and asks of it.
type configsRepairs interface {
	// Changed reports that a chunk has a new configuration.
	Changed(id dfs.ChunkID)
	// Observe reports that a chunk may need repair, although its configuration is the same.
	Observe(id dfs.ChunkID)
	// Wake reports that a chunk may now find a target for a copy.
	Wake()
	// RecordStray reports that a server has fenced a replica that left its configuration.
	RecordStray(id dfs.ChunkID, stray repair.Stray)
	// VerifyReplica reports that somebody takes a replica for corrupt.
	VerifyReplica(id dfs.ChunkID, server dfs.ServerID, reason string)
	// GrowsWithout reports whether writes to a chunk can continue without a member that is full.
	GrowsWithout(r *chunks.Record, full dfs.ServerID) bool
	// SumsUp reports whether reconfigurations with this reason are logged as a sum.
	SumsUp(why string) bool
}

// configsDefects knows which replicas may lack acknowledged writes.
type configsDefects interface {
	// MayReduceAsking reports whether a chunk can do with the servers in left.
	MayReduceAsking(ctx context.Context, id dfs.ChunkID, r *chunks.Record, left []dfs.ServerID) bool
	// HasUsableSecondary reports whether another member could become the primary.
	HasUsableSecondary(id dfs.ChunkID, r *chunks.Record) bool
	// Suspects returns the members that an activation must compare, and ClearCompared takes them
	// when it has.
	Suspects(id dfs.ChunkID, r *chunks.Record) []process
	ClearCompared(id dfs.ChunkID, compared []process)
	// Dropped reports that servers have left a chunk's configuration.
	Dropped(id dfs.ChunkID, servers []dfs.ServerID)
}

// Coordinator grants the write leases of one term, and changes chunk configurations. It is safe for
// concurrent use.
type Coordinator struct {
	*Env
	repairs configsRepairs
	defects configsDefects

	complaints      complaints
	verdicts        verdicts
	livenessChecks  livenessChecks
	pauses          pauses
	keptLogThrottle throttle // limits log messages that a reported replica is kept
}

// newCoordinator returns the Coordinator of a term.
func newCoordinator(e *Env, repairs configsRepairs, defects configsDefects) *Coordinator {
	return &Coordinator{Env: e, repairs: repairs, defects: defects}
}
