// Package chunkconfigs grants write leases and changes chunk configurations. It activates and
// fences chunks, judges complaints about replicas, and pauses writers for snapshots. It does not
// know the defects of replicas (Defects), and copies and deletes none (Repairs).
//
// # Invariants
//
//   - A write lease is granted, and a chunk is activated, only once no replica outside the
//     configuration can serve reads (fleet.Exclusions).
//   - A lease is read-only while a snapshot holds the chunk's present state or is being taken of
//     it, and while the chunk is being coded. A coded chunk has no lease.
//   - A replica leaves a configuration only if Defects allows it, or with an accepted Loss.
//   - The primary of a new configuration is up to date if any of its members is.
//
// # Locks
//
// The chunk's lock is held from the read of a record until the commit that replaces it. Callers of
// Reconfigure hold it, and callers of Activate must not, because a failed activation may drop the
// primary. pauses.mu comes after the chunk's lock and before the fleet's. livenessChecks.mu and
// verdicts.mu are held while goroutines are started, and complaints.mu is a leaf. Repairs and
// Defects are called with none of these four.
//
// # Goroutines
//
// The package has no loop of its own. It starts goroutines through Env.Go to fence replicas, to
// check whether a server has stopped, to ask witnesses, and to probe each partition until it heals.
package chunkconfigs

import (
	"context"

	"dfs/internal/dfs"
	"dfs/master/chunks"
	"dfs/master/internal/replica/fleet"
	"dfs/master/internal/replica/repairplan"
	"dfs/master/internal/replica/replicaenv"
)

// Repairs is what a Coordinator tells the repair of chunks, and asks of it.
type Repairs interface {
	// Changed reports that a chunk has a new configuration.
	Changed(id dfs.ChunkID)
	// Observe reports that a chunk may need repair, although its configuration is the same.
	Observe(id dfs.ChunkID)
	// Wake reports that a chunk may now find a target for a copy.
	Wake()
	// RecordStray reports that a server has fenced a replica that left its configuration.
	RecordStray(id dfs.ChunkID, stray repairplan.Stray)
	// RecordSlow reports that writers wait for replicas on a slow server.
	RecordSlow(server dfs.ServerID, ids []dfs.ChunkID)
	// VerifyReplica reports that somebody takes a replica for corrupt.
	VerifyReplica(id dfs.ChunkID, server dfs.ServerID, reason string)
	// GrowsWithout reports whether writes to a chunk can continue without a member that is full.
	GrowsWithout(r *chunks.Record, full dfs.ServerID) bool
	// MoveOffFullDisk has a chunk's only replica moved, and reports whether a writer should wait.
	MoveOffFullDisk(id dfs.ChunkID, server dfs.ServerID) bool
	// SumsUp reports whether reconfigurations with this reason are logged as a sum.
	SumsUp(why string) bool
}

// Defects knows which replicas may lack acknowledged writes.
type Defects interface {
	// MayReduceAsking reports whether a chunk can do with the servers in left.
	MayReduceAsking(ctx context.Context, id dfs.ChunkID, r *chunks.Record, left []dfs.ServerID) bool
	// HasUsableSecondary reports whether another member could become the primary.
	HasUsableSecondary(id dfs.ChunkID, r *chunks.Record) bool
	// Suspects returns the members that an activation must compare, and ClearCompared takes them
	// when it has.
	Suspects(id dfs.ChunkID, r *chunks.Record) []fleet.Process
	ClearCompared(id dfs.ChunkID, compared []fleet.Process)
	// Dropped reports that servers have left a chunk's configuration.
	Dropped(id dfs.ChunkID, servers []dfs.ServerID)
}

// Recovery finds out what a power failure has left of files.
type Recovery interface {
	// Await returns once a file may be used.
	Await(ctx context.Context, id dfs.InodeID) error
	// InDoubt returns the chunks of a file that may have lost recorded writes.
	InDoubt(id dfs.InodeID) []dfs.ChunkID
	// Stranded reports whether only a dead server may have all writes of such a chunk.
	Stranded(id dfs.ChunkID, r *chunks.Record) bool
}

// noRecovery is the Recovery until Connect.
type noRecovery struct{}

func (noRecovery) Await(context.Context, dfs.InodeID) error  { return nil }
func (noRecovery) Stranded(dfs.ChunkID, *chunks.Record) bool { return false }
func (noRecovery) InDoubt(dfs.InodeID) []dfs.ChunkID         { return nil }

// Coordinator grants the write leases of one term, and changes chunk configurations. It is safe for
// concurrent use.
type Coordinator struct {
	*replicaenv.Env
	repairs  Repairs
	defects  Defects
	recovery Recovery

	complaints      complaints
	brokenRoutes    brokenRoutes
	verdicts        verdicts
	livenessChecks  livenessChecks
	pauses          pauses
	watches         timeWatches
	keptLogThrottle replicaenv.Throttle // limits log messages that a reported replica is kept
}

// New returns the Coordinator of a term.
func New(e *replicaenv.Env, repairs Repairs, defects Defects) *Coordinator {
	return &Coordinator{Env: e, repairs: repairs, defects: defects, recovery: noRecovery{}}
}

// Connect gives the Coordinator the part that is built on it, before any other call.
func (co *Coordinator) Connect(r Recovery) { co.recovery = r }
