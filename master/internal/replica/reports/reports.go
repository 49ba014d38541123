// Package reports receives what chunkservers say about themselves: their registrations, heartbeats
// and chunk reports. It checks these, updates the fleet, and passes the rest on to Defects, Repairs
// and package garbage. It changes no configuration.
//
// # Invariants
//
//   - A server's address and rack are in the metadata before it registers in the fleet.
//   - A serving lease is sent only after a quorum has confirmed the leadership since the heartbeat
//     arrived.
//   - A chunk report is compared with records that were read after its list was made.
//   - The defects that a report reveals count together, once it is complete.
//
// # Locks and goroutines
//
// births.mu and diskIndexes.mu are leaves. A report takes chunk locks only through package garbage,
// and holds neither a view nor one of the reportSlots meanwhile. Each stream is handled on its
// caller's goroutine, with another that receives its messages. A heartbeat stream has a third that
// checks whether its server can be reached, and is followed by watchProcess when it breaks. Start
// runs birthsLoop and diskIndexLoop, which commit in batches what heartbeats have reported.
package reports

import (
	"runtime"

	"dfs/internal/dfs"
	"dfs/master/chunks"
	"dfs/master/internal/replica/fleet"
	"dfs/master/internal/replica/garbage"
	"dfs/master/internal/replica/repairer"
	"dfs/master/internal/replica/replicaenv"
)

// Repairs is what a Receiver tells the repair of chunks.
type Repairs interface {
	// Wake reports that the state of a server or of its replicas has changed.
	Wake()
	// ServerLost reports that a new process is about to register in place of an earlier one.
	ServerLost(server dfs.ServerID)
	// RecordCorrupt reports that a server has found its replica corrupt.
	RecordCorrupt(id dfs.ChunkID, server dfs.ServerID)
	// RecordSlow reports that writers wait for replicas on a slow part of a server.
	RecordSlow(server dfs.ServerID, ids []dfs.ChunkID)
}

// Defects draws the conclusions from what servers say about their replicas.
type Defects interface {
	// Judge returns the defects of one replica in a chunk report, and Reported takes all of them
	// when the report is complete.
	Judge(from repairer.Reporter, id dfs.ChunkID, r *chunks.Record, facts repairer.ReplicaFacts) repairer.Defect
	Reported(by fleet.Process, found map[dfs.ChunkID]repairer.Defect)
	// RecordPowerLoss reports that a server's machine has rebooted.
	RecordPowerLoss(server dfs.ServerID)
	// RecordReportedUnsynced reports that a server has unsynced data of a chunk.
	RecordReportedUnsynced(id dfs.ChunkID, server dfs.ServerID)
	// RecoveryStatus returns what a server is told about its stale disks and lost writes.
	RecoveryStatus(id dfs.ServerID, reg *fleet.Registration) (sound, mayBeUnsynced bool)
}

// Receiver handles the heartbeats and chunk reports of one term. It is safe for concurrent use.
type Receiver struct {
	*replicaenv.Env
	repairs Repairs
	defects Defects
	garbage *garbage.Remover

	births      births
	diskIndexes diskIndexes
	reportSlots chan struct{} // holds a token for each chunk report that is being compared

	refusalLogs replicaenv.Throttle // limits the log messages about servers of old releases
}

// New returns the Receiver of a term.
func New(e *replicaenv.Env, repairs Repairs, defects Defects, rm *garbage.Remover) *Receiver {
	return &Receiver{
		Env: e, repairs: repairs, defects: defects, garbage: rm,
		births: births{wake: make(chan struct{}, 1)}, reportSlots: make(chan struct{}, max(1, runtime.GOMAXPROCS(0)/2)),
	}
}

// Start starts the background loops.
func (rc *Receiver) Start() {
	rc.Go(rc.diskIndexLoop)
	rc.Go(rc.birthsLoop)
}
