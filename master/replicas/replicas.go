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
//   - Replicas are not dropped in favour of worse ones while a better one may return (mayReduceTo),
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
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/rpc"
	"dfs/master/cluster"
	"dfs/master/settings"
	dfsv1 "dfs/proto/dfs/v1"
)

// Replicas manages the chunkservers and their replicas for one term. Its methods are safe for
// concurrent use.
type Replicas struct {
	cfg      Config
	meta     Metadata
	settings atomic.Pointer[settings.Values] // the current settings

	fleet           *fleet
	repairs         *repairs
	complaints      complaints
	verdicts        verdicts
	livenessChecks  livenessChecks
	detector        *rpc.FailureDetector // failure detector for calls to chunkservers
	verifyThrottle  throttle             // limits requests to verify a replica
	keptLogThrottle throttle             // limits log messages that a reported replica is kept
	locks           async.KeyedLocks[dfs.ChunkID]
	nextChunk       placementHint
	diskIndexes     diskIndexes
	pauses          pauses
	births          births
	unrecorded      *unrecorded
	beganAt         dfs.Index     // the applied index at the start of the term
	indexing        atomic.Bool   // buildIndex has not ended
	reportSlots     chan struct{} // holds a token for each chunk report that is being compared

	ctx context.Context // ends with the term
	wg  sync.WaitGroup
	mu  sync.Mutex
	end bool // guarded by mu; no new goroutines may start
}

// New returns the Replicas for a term that ends with ctx, initialized with the servers in the
// metadata. The caller must call Start, and later Close.
func New(ctx context.Context, cfg Config, meta Metadata) (*Replicas, error) {
	rs := &Replicas{cfg: cfg, meta: meta, ctx: ctx, reportSlots: make(chan struct{}, max(1, runtime.GOMAXPROCS(0)/2))}
	rs.settings.Store(&cfg.Settings)
	rs.fleet = newFleet(cfg, time.Now())
	rs.repairs = newRepairs(rs)
	rs.births.wake = make(chan struct{}, 1)
	rs.unrecorded = newUnrecorded(maxUnrecordedBytes)
	v, err := meta.View()
	if err != nil {
		return nil, err
	}
	defer v.Close()
	err = v.Servers(func(id dfs.ServerID, s *dfsv1.ServerRecord) bool {
		rs.fleet.known(id, s)
		return true
	})
	if err != nil {
		return nil, err
	}
	incomplete, err := lacksIndex(v)
	if err != nil {
		return nil, err
	}
	rs.indexing.Store(incomplete)
	rs.beganAt = v.Index()
	rs.detector = rpc.NewFailureDetector(rs.ping)
	async.Wake(rs.repairs.trigger)
	return rs, nil
}

// Start starts the background loops.
func (rs *Replicas) Start() {
	for _, loop := range []func(context.Context){
		rs.tickLoop, rs.garbageLoop, rs.repairs.scanLoop, rs.repairs.feedLoop, rs.repairs.executeLoop, rs.unsyncedLoop, rs.diskIndexLoop,
		rs.unrecordedLoop, rs.repairs.straySpaceLoop, rs.birthsLoop,
	} {
		rs.background(loop)
	}
	if rs.indexing.Load() {
		rs.background(rs.buildIndex)
	}
}

// Close ends the heartbeat streams and waits for all background goroutines. The term's context must
// already have ended.
func (rs *Replicas) Close() {
	rs.mu.Lock()
	rs.end = true
	rs.mu.Unlock()
	rs.fleet.endAll()
	rs.wg.Wait()
	rs.detector.Close()
}

// Adopt applies new settings.
func (rs *Replicas) Adopt(v settings.Values) {
	rs.settings.Store(&v)
	rs.fleet.adopt(clusterConfig(rs.cfg.Config, &v), v.MinReplicas)
	rs.repairs.updateLimits()
	async.Wake(rs.repairs.act)
}

// tickLoop detects dead servers and the end of safe mode, expires leases, updates the ring and
// retries exclusions.
func (rs *Replicas) tickLoop(ctx context.Context) {
	safe := rs.fleet.safeMode().On
	for range ticks(ctx, max(time.Millisecond, rs.cfg.ServingLease/8)) {
		for _, id := range rs.fleet.tick() {
			rs.cfg.Log.Warn("chunkserver is dead", "server", id.String(), "silent_for", rs.Settings().DeadAfter)
			rs.repairs.serverLost(id)
		}
		rs.fleet.updateRing()
		if now := rs.fleet.safeMode(); safe && !now.On {
			safe = false
			rs.cfg.Log.Info("safe mode ended", "registered", now.Registered, "known", now.Known)
			rs.repairs.wake()
		}
		for _, e := range rs.fleet.exclusions(maxResolve) {
			if unlock, ok := rs.locks.TryLock(e.chunk); ok {
				unlock()
				rs.background(func(ctx context.Context) { rs.resolveExclusion(ctx, e) })
			}
		}
	}
}

// maxResolve bounds the exclusions retried per tick.
const maxResolve = 64

// ChunksMade records new chunks before any client or chunkserver can know of them. It blocks only
// briefly.
func (rs *Replicas) ChunksMade(made []dfs.ChunkID) { rs.fleet.chunksMade(made) }

// SafeMode returns whether chunks must not be changed yet because too few servers have registered
// in this term.
func (rs *Replicas) SafeMode() cluster.SafeMode { return rs.fleet.safeMode() }

// Servers returns the state of all servers, in order of id.
func (rs *Replicas) Servers() []cluster.Server { return rs.fleet.snapshot() }

// Totals returns the sums over the live servers.
func (rs *Replicas) Totals() cluster.Totals { return rs.fleet.totals() }

// On returns the chunkserver that runs on the given host, or 0.
func (rs *Replicas) On(host string) dfs.ServerID { return rs.fleet.serverOn(host) }

// InRack returns the chunkservers in a rack, including those that are away.
func (rs *Replicas) InRack(rack string) []uint64 { return rs.fleet.inRack(rack) }

// RepairStatus returns the repair status.
func (rs *Replicas) RepairStatus() RepairStatus { return rs.repairs.status() }
