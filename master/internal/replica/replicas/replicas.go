// Package replicas is the leader's replica management. It builds the parts below for one term and
// connects them. It also has what needs several of them: the placement of new chunks, and an
// administrator's orders to forget or replace a chunkserver and to revert or give up a chunk. It
// knows nothing of sessions, and of files only which chunks they have. The package is
// implementation.
//
// All of it is soft state, which starts with the servers listed in the metadata. Heartbeats and
// chunk reports fill in the rest. Anything that must outlive the term is proposed as a command.
//
// # Parts
//
// The parts are in master/internal, and the comment of each has its invariants.
//
//	reports     receives heartbeats and chunk reports
//	configs     grants write leases, and changes chunk configurations
//	repairer    knows the defects of replicas, and copies and moves replicas
//	coder       converts chunks between replicas and stripes, and rebuilds fragments
//	unsynced    has closed files synced, and recovers them after a power failure
//	garbage     deletes the replicas that no chunk needs
//
// These call one another through interfaces that the caller defines, except that garbage, which
// offers only a few calls, is called directly. They share an Env (package replicaenv) with:
//
//	fleet       the state of the chunkservers, and the leases that they hold
//	records     reads of chunk records
//	chunkcalls  calls to chunkservers
//
// # Locks
//
// A goroutine that changes a chunk's configuration or deletes its replicas holds the chunk's lock
// (Env.Locks), even across proposals and calls to chunkservers. It takes several only in ascending
// order of chunk id. The following locks come after it, in the order of indentation, and are never
// held across anything that blocks. Locks that are not listed are leaves.
//
//	configs: pauses.mu (while a snapshot is being taken, it is held across reads of the state)
//	  Fleet.mu
//	Repairer.mu
//	  Fleet.ringMu
//	    Fleet.mu (also taken by Raft's goroutine, for each command that creates chunks)
//	      Partitions.mu
//	  Env.mu
//	configs: livenessChecks.mu, verdicts.mu
//	  Env.mu
//
// # Goroutines
//
// Handlers run on their callers' goroutines. Start runs tickLoop, the loops of the parts, and
// Store.BuildIndex if that is needed. These and all other background work start through Env.Go, and
// Close waits for them.
package replicas

import (
	"context"
	"time"

	"dfs/master/internal/replica/chunkconfigs"
	"dfs/master/internal/replica/coder"
	"dfs/master/internal/replica/garbage"
	"dfs/master/internal/replica/records"
	"dfs/master/internal/replica/repairer"
	"dfs/master/internal/replica/replicaenv"
	"dfs/master/internal/replica/reports"
	"dfs/master/internal/replica/unsynced"
	"dfs/master/settings"
)

// Replicas holds the parts of replica management for one term. Its methods, and those of the parts,
// are safe for concurrent use.
type Replicas struct {
	*replicaenv.Env
	Configs  *chunkconfigs.Coordinator
	Reports  *reports.Receiver
	Repairer *repairer.Repairer
	Coder    *coder.Coder
	Unsynced *unsynced.Tracker

	garbage   *garbage.Remover
	nextChunk placementHint
}

// New returns the Replicas for a term that ends with ctx, initialized with the servers in the
// metadata. The caller must call Start, and later Close.
func New(ctx context.Context, cfg replicaenv.Config, meta records.Metadata) (*Replicas, error) {
	e, err := replicaenv.New(ctx, cfg, meta)
	if err != nil {
		return nil, err
	}
	r := repairer.New(e)
	rs := &Replicas{Env: e, Repairer: r, Configs: chunkconfigs.New(e, r, r.Defects), garbage: garbage.New(e, r)}
	rs.Coder = coder.New(e, rs.Configs, r, rs.garbage)
	r.Connect(rs.Configs, rs.Coder, rs.garbage)
	rs.Reports = reports.New(e, r, r.Defects, rs.garbage)
	if rs.Unsynced, err = unsynced.New(e, rs.Configs, r); err != nil {
		return nil, err
	}
	rs.Configs.Connect(rs.Unsynced)
	return rs, nil
}

// Start starts the background loops.
func (rs *Replicas) Start() {
	rs.Go(rs.tickLoop)
	rs.garbage.Start()
	rs.Repairer.Start()
	rs.Reports.Start()
	rs.Unsynced.Start()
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
	for range replicaenv.Ticks(ctx, max(time.Millisecond, rs.ServingLease/8)) {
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
