// Package masters is a client's connection to the masters. It finds the leader, retries RPCs until
// they are answered, and applies each change exactly once, in a session that a keep-alive stream
// renews. It does not know what the RPCs mean or what the client caches: it reports session and
// stream events to a [Holder] and a [Cache]. The package is implementation.
//
// # Lifetimes
//
// Sessions, streams and cache trust end independently.
//
//   - A session expires when the masters have not heard from the client for its TTL. Its locks,
//     handles and pending write-back end with it. The next call opens a new session.
//   - A stream ends when its connection breaks or its master stops leading. The session and its
//     grants continue, and the next stream announces the delegations that are in use.
//   - Trust is the period in which the client may answer from its cache. It ends a fixed time after
//     the last keep-alive reply, whether or not the stream is still open, and the masters rely on
//     nothing more. At present the client also ends trust when the stream ends.
//
// # Concurrency
//
// All types are safe for concurrent use. Some Holder and Cache methods are called with Conn.mu
// held, as their comments say. They must not call the methods that take it: OpenSession, Lose, End,
// DropCache, Session.Confirmed and those of Reservations. Handles, Permits, Accesses, Snapshots and
// Clock have their own mutexes. These are leaves, except that the Cache may be locked under that of
// Permits.
//
// Each session has a keep-alive goroutine. Each stream adds one that receives and one that
// processes recalls, and one per request about locks, names or a flush. Handles and Accesses start
// goroutines while they have something to report, and Reservations while a session is missing.
// Close joins them all.
package masters

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/internal/async"
	"dfs/internal/auth"
	"dfs/internal/boottime"
	"dfs/internal/dfs"
	"dfs/internal/join"
	"dfs/internal/resolver"
	"dfs/internal/rpc"
	"dfs/internal/statefile"
	dfsv1 "dfs/proto/dfs/v1"
)

// Config configures a Conn.
type Config struct {
	Addrs   []string         // master addresses, tried in order
	Pool    *rpc.Pool        // connections to the masters; the Conn closes it
	Network rpc.Network      // used to fetch a new certificate
	Member  *join.Membership // holds the client's certificate; nil if there is none
	Boot    *boottime.Clock
	Logger  hclog.Logger

	Name        string // the client's name in the masters' listings
	ClusterID   dfs.ClusterID
	SameCluster bool // even the masters at Addrs must belong to the first cluster that has answered
	NearServer  dfs.ServerID
	Rack        string
	Caller      *dfsv1.Caller // the default caller of changes

	// These are for the status that administrators see. Without Traffic, the client sends none.
	Machine, MountPoint string
	Traffic             Traffic

	OpTimeout   time.Duration // bounds one operation
	CallTimeout time.Duration // bounds one attempt of a call
}

// Holder owns the client's per-session state: its locks and its pending write-back.
type Holder interface {
	// Await waits until the client's earlier changes to the given inodes have passed a barrier.
	// With no inodes, it covers all changes.
	Await(ctx context.Context, p Barrier, about ...dfs.InodeID) error
	// AwaitUnlocks waits until the client has released every lock on the file whose owner was
	// already gone at the time of the call. Until it returns, the leader does not refuse another
	// session a lock because of this client's locks.
	AwaitUnlocks(ctx context.Context, inode dfs.InodeID) error
	// ForgetCopies returns once no external cache uses attributes from before the call.
	ForgetCopies()
	// NearQuota reports open files whose quotas have little space left. It must not block.
	NearQuota(files []dfs.InodeID)
	// Began reports a new session, which was requested at the given time. Conn.mu is held.
	Began(asked boottime.Instant)
	// Lost reports that the session and all its grants are lost. Conn.mu is held.
	Lost()
}

// Cache holds what the leader has granted to the client: cache leases on attributes and names, and
// delegations, which permit write-back. The wire protocol calls a delegation a BehindRight.
type Cache interface {
	// Begin reports that a stream is about to start, which ends all delegations. It returns those
	// with pending write-back; the leader considers the others returned. Begin does not affect
	// trust, so cached state may be used while trust lasts. Until the next Begin, giveBack returns
	// a recalled delegation to the leader. It never blocks.
	Begin(giveBack func(*dfsv1.BehindRight)) (inUse []*dfsv1.BehindRight)
	// Revoked precedes Resumed, and lists those of refused that other sessions may have used since.
	Revoked(delegations []*dfsv1.BehindRight)
	// Resumed handles the first reply on a stream. refused lists the delegations of inUse that are
	// no longer valid. Trust starts now, as after Trusted. Conn.mu is held.
	Resumed(asked boottime.Instant, inUse, refused []*dfsv1.BehindRight)
	// Trusted handles each later reply, to a message sent at asked, and extends trust until
	// dfs.CacheTrust after that. It returns false if trust had lapsed, so that the leader may have
	// revoked delegations in use. Only a new stream reveals which ones. Conn.mu is held.
	Trusted(asked boottime.Instant) bool
	// Trust reports whether trust lasts now. It has had no gap while period stays the same.
	Trust() (period uint64, ok bool)
	// Distrust ends trust at once.
	Distrust()

	// Recall invalidates inodes that another session is about to change. forget waits until
	// external copies of their attributes are no longer in use.
	Recall(inodes []dfs.InodeID) (forget func())
	// Named returns those of dirs whose names a kernel may still have cached. With no arguments it
	// returns all such directories. It never blocks.
	Named(dirs ...dfs.InodeID) []dfs.InodeID
	// ForgetName makes the kernel forget a directory's name, if possible.
	ForgetName(dir dfs.InodeID)
	// RecallDelegations reports that the leader wants these delegations back.
	RecallDelegations(delegations []*dfsv1.BehindRight)
	// Accessed applies access times that other sessions have reported.
	Accessed(list []*dfsv1.Access)

	// UsedSince reports whether the cache is in use, or has been used since at.
	UsedSince(at boottime.Instant) bool
	// Permit returns the permit cached with an inode, or 0.
	Permit(inode dfs.InodeID) uint64
	// Permitted stores the permit of an inode that write-back created.
	Permitted(inode dfs.InodeID, permit uint64)
}

// Conn is a client's connection to the masters.
type Conn struct {
	Handles   *Handles
	Accesses  *Accesses
	Permits   *Permits
	Clock     *Clock
	Snapshots *Snapshots

	Reservations *Reservations

	cfg     Config
	holder  Holder
	cache   Cache           // nil if the client does not cache
	ctx     context.Context // ends with Close
	cancel  context.CancelFunc
	wg      sync.WaitGroup
	stopped atomic.Bool   // Stop was called
	mirror  atomic.Uint64 // the directory from BindToMirror, or 0

	// RPC state (calls.go).
	login         login
	calls         atomic.Int64 // see Calls
	leader        *resolver.Resolver
	recalled      dfs.ServerID           // the cluster of the addresses from Recall
	cluster       atomic.Uint64          // cluster id from the first master that reported one
	seen          async.Highest          // highest Raft index in any reply; later reads must reflect it
	powerFailedAt async.Highest          // the latest power failure in any reply
	restoredAt    async.Highest          // see RestoredAt
	noRestoreUpTo async.Highest          // restoredAt covers the power failures up to this index
	failed        atomic.Pointer[error]  // why the latest attempt got no answer; nil if it got one
	belowFloor    atomic.Bool            // the cluster has last reported a level below dfs.LevelFloor
	reporting     atomic.Bool            // reportUnreachable is running
	voters        atomic.Pointer[voters] // from the leader's latest reply to Witness
	near          atomic.Pointer[near]   // nil before the first session

	// Session and stream state (session.go, stream.go).
	first       atomic.Uint64 // written under mu: see FirstSession
	sampler     statusSampler
	opening     chan struct{}                    // held while a session is being opened
	busy        chan struct{}                    // signals that the cache is about to be used
	unwitnessed atomic.Int64                     // see WitnessFailures
	witnesses   atomic.Bool                      // see Witnesses
	idle        atomic.Bool                      // the next keep-alive message may be seconds away
	silentSince atomic.Pointer[boottime.Instant] // since when a keep-alive reply is outstanding; nil if none is

	mu           sync.Mutex
	session      atomic.Pointer[Session] // written under mu; nil before the first session and after a loss
	streams      uint64                  // guarded by mu: streams that a caching client has begun
	stream       atomic.Uint64           // written under mu: number of the current stream, or 0
	cancelStream context.CancelFunc      // guarded by mu: ends the current stream
	sessions     *statefile.Table        // guarded by mu: nil without a state file
	predecessors []statefile.Record      // guarded by mu: the sessions of earlier processes, oldest first
}

// New returns a Conn without making any RPC. The caller must call Attach before using it.
func New(cfg Config) *Conn {
	m := &Conn{cfg: cfg, opening: make(chan struct{}, 1), busy: make(chan struct{}, 1), Clock: newClock(), Snapshots: newSnapshots(cfg.Boot)}
	m.ctx, m.cancel = context.WithCancel(context.Background())
	m.login = login{m: m, looking: make(chan struct{}, 1)}
	m.leader = resolver.New(resolver.Config{Seeds: cfg.Addrs, Save: m.saveMasters, Pool: cfg.Pool, Cluster: m.ownCluster})
	m.Handles, m.Accesses, m.Permits = newHandles(m), newAccesses(m), newPermits(m)
	m.Reservations = newReservations(m)
	return m
}

// Attach sets the receivers of session and stream events. cache is nil if the client does not
// cache.
func (m *Conn) Attach(holder Holder, cache Cache) { m.holder, m.cache = holder, cache }

// Users returns the users for which the client may act, and its restrictions.
func (m *Conn) Users() auth.Users { return m.login.users() }

// Stop makes Await fail and prevents new sessions. It also stops Close RPCs, because ending the
// session closes all handles.
func (m *Conn) Stop() {
	m.stopped.Store(true)
	m.Handles.stop()
}

// Close closes all connections and joins the goroutines.
func (m *Conn) Close() {
	m.cancel()
	m.cfg.Pool.Close()
	m.wg.Wait()
}

// opContext bounds one operation by OpTimeout.
func (m *Conn) opContext(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, m.cfg.OpTimeout)
}
