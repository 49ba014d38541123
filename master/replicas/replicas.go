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

	"github.com/hashicorp/go-hclog"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	"dfs/master/chunks"
	"dfs/master/cluster"
	"dfs/master/fsm"
	"dfs/master/settings"
	dfsv1 "dfs/proto/dfs/v1"
)

// Metadata gives access to the replicated state.
type Metadata interface {
	// View returns the applied state. On a leader it includes everything that the leader has
	// acknowledged.
	View() (*fsm.View, error)
	// Propose commits a command and returns its result. A refused command returns its own error.
	// After any other error the command may or may not be applied.
	Propose(ctx context.Context, cmd *dfsv1.Command) (*dfsv1.Result, error)
	// ReadBarrier waits until a View reflects everything that any master acknowledged before the
	// call.
	ReadBarrier(ctx context.Context) (dfs.Index, error)
	// AwaitCheck returns nil once a check of the state's hash that began after the call has passed.
	AwaitCheck(ctx context.Context) error
}

// Permits issues signed proofs for chunkservers, and the keys that verify them.
type Permits interface {
	// Keys adds a chunkserver's verification keys to its heartbeat reply.
	Keys(server dfs.ServerID, reply *dfsv1.HeartbeatReply)
	// Seal signs a configuration, so that chunkservers trust it whichever member forwards it.
	Seal(config *dfsv1.ChunkConfig)
	// Copy returns a permit for target to read a chunk from source, which does not know of the
	// copy.
	Copy(chunk dfs.ChunkID, target, source dfs.ServerID) []byte
}

// Config configures a Replicas. Every field must be set; package master has the defaults.
type Config struct {
	cluster.Config // liveness and serving leases

	ClusterID         dfs.ClusterID
	Addr              string // this master's address, for messages
	Pool              *rpc.Pool
	Log               hclog.Logger
	WriteLease        time.Duration // how long a chunk's primary may order writes without renewal
	HeartbeatInterval time.Duration
	Device            string          // the file system of this master's directory, as vfs.Device names it
	MinFreeBytes      int64           // free bytes that this master needs on Device
	Settings          settings.Values // initial values; Adopt changes them
	PartialScans      bool            // treat the cluster as large, and never prefer a full scan for its cost
	// Admissions returns the list that tells chunkservers which certificates are valid. It returns
	// another pointer whenever the list has changed.
	Admissions func() *[]*dfsv1.Admission
	// Permits signs this master's statements for chunkservers. It is nil in a cluster without
	// certificates.
	Permits Permits
	// Masters returns the addresses of all masters, or nil if there is only one.
	Masters func() []string
	// CheckCaller returns an error if the caller has authenticated as anything but chunkserver id.
	CheckCaller func(ctx context.Context, id dfs.ServerID) error
	// Superseded, if not nil, stops this master because another has replaced it. It may be called
	// from any goroutine.
	Superseded func(error)
	// WrongCluster, if not nil, is called likewise when a chunkserver has data of another cluster
	// while this one is still empty. The master has then lost its data, and must not start a new
	// cluster.
	WrongCluster func(error)
	// Repaired counts the bytes of completed copies. It outlives the term.
	Repaired *atomic.Int64
}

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

// background runs f in a goroutine that Close waits for. It does nothing once Close has been
// called.
func (rs *Replicas) background(f func(ctx context.Context)) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if rs.end {
		return
	}
	rs.wg.Go(func() { f(rs.ctx) })
}

// tickLoop detects dead servers and the end of safe mode, expires leases, updates the ring and
// retries exclusions.
func (rs *Replicas) tickLoop(ctx context.Context) {
	tick := time.NewTicker(max(time.Millisecond, rs.cfg.ServingLease/8))
	defer tick.Stop()
	safe := rs.fleet.safeMode().On
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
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

// Check requests a scan of all chunks, because the actual or wanted replication of some has
// changed.
func (rs *Replicas) Check() { rs.repairs.wakeFull() }

// SafeMode returns whether chunks must not be changed yet because too few servers have registered
// in this term.
func (rs *Replicas) SafeMode() cluster.SafeMode { return rs.fleet.safeMode() }

// Servers returns the state of all servers, in order of id.
func (rs *Replicas) Servers() []cluster.Server { return rs.fleet.snapshot() }

// Totals returns the sums over the live servers.
func (rs *Replicas) Totals() cluster.Totals { return rs.fleet.totals() }

// On returns the chunkserver that runs on the given host, or 0.
func (rs *Replicas) On(host string) dfs.ServerID { return rs.fleet.serverOn(host) }

// Rack returns the rack of a chunkserver, or "" if it is unknown.
func (rs *Replicas) Rack(id dfs.ServerID) string {
	s, _ := rs.fleet.lookup(id)
	return s.Rack
}

// InRack returns the chunkservers in a rack, including those that are away.
func (rs *Replicas) InRack(rack string) []uint64 { return rs.fleet.inRack(rack) }

// RepairStatus returns the repair status.
func (rs *Replicas) RepairStatus() RepairStatus { return rs.repairs.status() }

// Reachable reports whether a chunk has a replica on a server that is alive. It is true for a
// deleted chunk.
func (rs *Replicas) Reachable(id dfs.ChunkID) bool {
	r, err := rs.chunkRecord(id)
	return err != nil || rs.liveReplicas(r.Replicas) > 0
}

// read returns the state after a read barrier. The view must be closed.
func (rs *Replicas) read(ctx context.Context) (*fsm.View, error) {
	if _, err := rs.meta.ReadBarrier(ctx); err != nil {
		return nil, err
	}
	return rs.meta.View()
}

// ownedRecord is chunkRecord for a caller that works on a live file. For it, a chunk that only
// snapshots need does not exist.
func (rs *Replicas) ownedRecord(id dfs.ChunkID) (chunks.Record, error) {
	r, err := rs.chunkRecord(id)
	if err == nil && r.Inode == 0 {
		err = dfserr.Errorf(dfserr.ErrNotExist, "chunk %s", id)
	}
	return r, err
}

// chunkRecord reads a chunk's record from the applied state, or returns ErrNotExist.
func (rs *Replicas) chunkRecord(id dfs.ChunkID) (chunks.Record, error) {
	v, err := rs.meta.View()
	if err != nil {
		return chunks.Record{}, err
	}
	defer v.Close()
	r, ok, err := v.Chunk(id)
	if err == nil && !ok {
		err = dfserr.Errorf(dfserr.ErrNotExist, "chunk %s", id)
	}
	return r, err
}
