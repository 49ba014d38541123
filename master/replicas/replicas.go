// Package replicas is the leader's replica management. It tracks which chunkservers are alive,
// grants write leases, changes chunk configurations, and copies, repairs and deletes replicas. It
// serves all calls from chunkservers except those about where files end. It knows nothing of
// sessions, and of files only which chunks they have. The package is implementation and may change.
//
// A Replicas is the soft state of one term. It starts with the servers listed in the metadata, and
// heartbeats and chunk reports fill in the rest. Anything that must outlive the term is proposed as
// a command through Metadata.
//
// # Invariants
//
//   - A write lease is granted only once no replica outside the configuration can serve reads (see
//     fleet).
//   - Replicas are not dropped in favour of worse ones while a better one may return (MayReduceTo),
//     unless an administrator orders it (Revert).
//   - A lease is read-only while a snapshot holds the chunk's present state or is being taken of
//     it.
//   - A server's replicas count as good only after its chunk report has been processed, or it
//     has answered for the one chunk in question (askUnreported).
//   - A replica whose chunk has no record is deleted only after the state's hash has been verified
//     (see unrecorded).
//
// # Locks
//
// A goroutine that changes a chunk's configuration or deletes its replicas holds the chunk's lock
// (Replicas.locks), even across proposals and calls to chunkservers. It takes several only in
// ascending order of chunk id. The following locks come after it, in the order of indentation, and
// are never held across anything that blocks:
//
//	pauses.mu (while a snapshot is being taken, it is held across reads of the state)
//	  fleet.mu
//	repairs.mu
//	  fleet.ringMu
//	    fleet.mu (also taken by Raft's goroutine, for each command that creates chunks)
//	      partitions.mu
//	  Replicas.mu
//	livenessChecks.mu, verdicts.mu
//	  Replicas.mu
//	complaints.mu, throttle.mu, placementHint.mu, diskIndexes.mu, unrecorded.mu, births.mu
//
// # Goroutines
//
// Handlers run on their callers' goroutines. Start runs tickLoop, garbageLoop, scanLoop, feedLoop,
// executeLoop, straySpaceLoop, unsyncedLoop, birthsLoop, diskIndexLoop and unrecordedLoop. These
// and all other background work start through Replicas.background, and Close waits for them.
package replicas

import (
	"context"
	"time"

	"dfs/master/settings"
)

// Replicas holds the parts of replica management for one term. Its methods, and those of the parts,
// are safe for concurrent use.
type Replicas struct {
	*Env
	Configs  *Coordinator
	Reports  *Receiver
	Repairer *repairs

	garbage   *Remover
	nextChunk placementHint
}

// New returns the Replicas for a term that ends with ctx, initialized with the servers in the
// metadata. The caller must call Start, and later Close.
func New(ctx context.Context, cfg Config, meta Metadata) (*Replicas, error) {
	e, err := newEnv(ctx, cfg, meta)
	if err != nil {
		return nil, err
	}
	r := newRepairs(e)
	rs := &Replicas{Env: e, Repairer: r, Configs: newCoordinator(e, r, r.Defects), garbage: newRemover(e, r)}
	r.Connect(rs.Configs, rs.garbage)
	rs.Reports = newReceiver(e, rs.Configs, r, r.Defects, rs.garbage)
	return rs, nil
}

// Start starts the background loops.
func (rs *Replicas) Start() {
	rs.Go(rs.tickLoop)
	rs.garbage.Start()
	rs.Repairer.Start()
	rs.Reports.Start()
	if rs.Records.Indexing.Load() {
		rs.Go(rs.Records.BuildIndex)
	}
}

// Adopt applies new settings. All of them can change while the master runs.
func (rs *Replicas) Adopt(v settings.Values) {
	rs.SetSettings(v)
	rs.Repairer.SettingsChanged()
}

// tickLoop detects dead servers and the end of safe mode, expires leases, updates the ring and
// retries exclusions.
func (rs *Replicas) tickLoop(ctx context.Context) {
	safe := rs.Fleet.SafeMode().On
	for range ticks(ctx, max(time.Millisecond, rs.ServingLease/8)) {
		for _, id := range rs.Fleet.Tick() {
			rs.Log.Warn("chunkserver is dead", "server", id.String(), "silent_for", rs.Settings().DeadAfter)
			rs.Repairer.ServerLost(id)
		}
		rs.Fleet.UpdateRing()
		if now := rs.Fleet.SafeMode(); safe && !now.On {
			safe = false
			rs.Log.Info("safe mode ended", "registered", now.Registered, "known", now.Known)
			rs.Repairer.Wake()
		}
		rs.Configs.RetryExclusions()
	}
}
