package replicas

import (
	"runtime"

	"dfs/internal/dfs"
	"dfs/master/chunks"
	"dfs/master/cluster"
)

// reportsRepairs is what a Receiver tells the repair of chunks.
type reportsRepairs interface {
	// Wake reports that the state of a server or of its replicas has changed.
	Wake()
	// ServerLost reports that a new process is about to register in place of an earlier one.
	ServerLost(server dfs.ServerID)
	// RecordCorrupt reports that a server has found its replica corrupt.
	RecordCorrupt(id dfs.ChunkID, server dfs.ServerID)
}

// reportsDefects draws the conclusions from what servers say about their replicas.
type reportsDefects interface {
	// Judge returns the defects of one replica in a chunk report, and Reported takes all of them
	// when the report is complete.
	Judge(from reporter, id dfs.ChunkID, r *chunks.Record, facts replicaFacts) defect
	Reported(by process, found map[dfs.ChunkID]defect)
	// RecordPowerLoss reports that a server's machine has rebooted.
	RecordPowerLoss(server dfs.ServerID)
	// RecordReportedUnsynced reports that a server has unsynced data of a chunk.
	RecordReportedUnsynced(id dfs.ChunkID, server dfs.ServerID)
	// RecoveryStatus returns what a server is told about its stale disks and lost writes.
	RecoveryStatus(id dfs.ServerID, reg *registration) (sound, mayBeUnsynced bool)
}

// reportsSnapshots refuses a chunkserver whose release would damage snapshots.
type reportsSnapshots interface {
	AdmitRelease(h cluster.Hello, keepsSnapshots bool) error
}

// Receiver handles the heartbeats and chunk reports of one term. It is safe for concurrent use.
type Receiver struct {
	*Env
	snapshots reportsSnapshots
	repairs   reportsRepairs
	defects   reportsDefects
	garbage   *Remover

	births      births
	diskIndexes diskIndexes
	reportSlots chan struct{} // holds a token for each chunk report that is being compared
}

// newReceiver returns the Receiver of a term.
func newReceiver(e *Env, snapshots reportsSnapshots, repairs reportsRepairs, defects reportsDefects, rm *Remover) *Receiver {
	return &Receiver{
		Env: e, snapshots: snapshots, repairs: repairs, defects: defects, garbage: rm,
		births: births{wake: make(chan struct{}, 1)}, reportSlots: make(chan struct{}, max(1, runtime.GOMAXPROCS(0)/2)),
	}
}

// Start starts the background loops.
func (rc *Receiver) Start() {
	rc.Go(rc.diskIndexLoop)
	rc.Go(rc.birthsLoop)
}
