// Package masters is a client's line to its masters. It finds the one that leads, repeats a call
// until it is answered, and has each change made once, in a session that a stream of keep-alive
// messages keeps. What is called, and what is cached, it does not know: it tells the Holder and the
// Cache what becomes of that.
//
// # What ends when
//
// Sessions, streams and trust end apart from one another.
//
//   - A session ends when the masters have not heard of the client for its lifetime. With it go
//     locks, handles, and what the client had begun to do by itself. The next call opens another.
//   - A stream ends with its connection, or when its master does not lead any more. The session
//     goes on, and so does all that was granted in it: the next stream begins with what is under
//     way.
//   - Trust is for how long the client answers from its cache without asking. It ends some time
//     after the last answer on a stream, whether that stream is still there or not. Masters count
//     on no more than that. For now it also ends with the stream.
//
// # Concurrency
//
// Everything here is safe for concurrent use. Conn.mu is held while the Holder and the Cache are
// told something, where their methods say so; they must not come back then by the methods that take
// it: OpenSession, Lose, End, DropCache and Session.Sure. Handles, Permits, Accesses and Clock have
// locks of their own, under which nothing else is locked but, under that of Permits, the Cache.
package masters

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/internal/auth"
	"dfs/internal/boottime"
	"dfs/internal/dfs"
	"dfs/internal/join"
	"dfs/internal/resolver"
	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"
)

// Config is what a Conn is made of. Member may be nil.
type Config struct {
	Addrs   []string         // of the masters, tried in turn
	Pool    *rpc.Pool        // connects to them; the Conn closes it
	Network rpc.Network      // on which a new certificate is looked for
	Member  *join.Membership // whose certificate the client has; nil: none
	Boot    *boottime.Clock
	Logger  hclog.Logger

	Name       string // of the client, in the masters' lists
	ClusterID  dfs.ClusterID
	NearServer dfs.ServerID
	Rack       string
	Caller     *dfsv1.Caller // on whose behalf changes are made that name nobody else

	OpTimeout   time.Duration // bounds one operation
	CallTimeout time.Duration // bounds one attempt of a call
}

// Holder has what a client is given in a session, and what it has done and not told yet.
type Holder interface {
	// Await returns once a promise holds of all that the client has done to some inodes before the
	// call; to all inodes if none is named.
	Await(ctx context.Context, p Barrier, about ...dfs.InodeID) error
	// AwaitUnlocks returns once all locks on a file have been given up that nobody had any more
	// when it was called. Until then the masters refuse nobody else a lock because of this
	// client's.
	AwaitUnlocks(ctx context.Context, inode dfs.InodeID) error
	// Began says that there is another session, for which the masters were asked at a time. Conn.mu
	// is held.
	Began(asked boottime.Instant)
	// Lost says that the session has been lost, and all that was given in it. Conn.mu is held.
	Lost()
}

// Cache has what the masters let a client know, and change, by itself: attributes and names under
// leases, and rights to change files and directories first and to tell the masters afterwards.
type Cache interface {
	// Begin says that a stream is about to begin. All rights end with that. Those are returned
	// under which something is under way; the masters take the others for given back. Trust is not
	// concerned: what is cached may be used for as long as it lasts. giveBack tells the masters,
	// until the next Begin, that a right has ended which they wanted back. It never waits.
	Begin(giveBack func(*dfsv1.BehindRight)) (inUse []*dfsv1.BehindRight)
	// Resumed takes the first answer on a stream: refused are those rights of underWay that do not
	// stand any more. There is trust from now on, as after Trusted. Conn.mu is held.
	Resumed(asked boottime.Instant, inUse, refused []*dfsv1.BehindRight)
	// Trusted takes each later answer, to a message that was sent at a time. From then there is
	// trust for dfs.CacheTrust. false: it had ended, and the masters may have taken rights under
	// which something is under way. Which, they say at the beginning of a stream. Conn.mu is held.
	Trusted(asked boottime.Instant) bool
	// Distrust ends trust at once.
	Distrust()

	// Recall says that others are about to change inodes. Nothing is answered from the cache about
	// them any more; forget returns once nobody uses copies of what was.
	Recall(inodes []dfs.InodeID) (forget func())
	// Named returns those of some directories whose names a kernel may still use; without any
	// named, all. It never waits.
	Named(dirs ...dfs.InodeID) []dfs.InodeID
	// ForgetName has the kernel forget the name of a directory, if it can.
	ForgetName(dir dfs.InodeID)
	// RecallDelegations says that others want what the client has rights on.
	RecallDelegations(delegations []*dfsv1.BehindRight)
	// Accessed says when others have read files.
	Accessed(list []*dfsv1.Access)

	// UsedSince reports whether the cache has been used since a time, or is in use.
	UsedSince(at boottime.Instant) bool
	// Permit returns the permit that is cached with an inode, 0 if none is.
	Permit(inode dfs.InodeID) uint64
	// Permitted gives an inode that was made by the client itself its permit.
	Permitted(inode dfs.InodeID, permit uint64)
}

// Conn is a client's line to its masters.
type Conn struct {
	Handles  *Handles
	Accesses *Accesses
	Permits  *Permits
	Clock    *Clock

	cfg     Config
	holder  Holder
	cache   Cache           // nil: the client does not cache
	ctx     context.Context // ends with Close
	cancel  context.CancelFunc
	wg      sync.WaitGroup
	stopped atomic.Bool // Stop was called

	// Of calls (calls.go).
	login   login
	leader  *resolver.Resolver
	cluster atomic.Uint64         // of the first master that has said so
	seen    atomic.Uint64         // the highest Raft index in any reply: what later reads must reflect
	failed  atomic.Pointer[error] // why the latest attempt of a call got no answer; nil: it got one
	near    atomic.Pointer[near]  // nil before the first session

	// Of sessions and streams (session.go, stream.go).
	opening chan struct{}                    // held while a session is being opened
	busy    chan struct{}                    // one token: the cache is about to be used
	asksNames  atomic.Bool                      // the masters ask before a directory loses its name
	idle atomic.Bool                      // the stream's next message may be seconds away
	silentSince  atomic.Pointer[boottime.Instant] // since when no master has answered on a stream; nil: none is without an answer

	mu      sync.Mutex
	session atomic.Pointer[Session] // written with mu: nil before the first and after a lost one
	streams uint64                  // guarded by mu: begun so far, by a client that caches
	stream  atomic.Uint64           // written with mu: number of the present one; 0: none
	cancelStream     context.CancelFunc      // guarded by mu: ends it
}

// New returns a Conn. Attach follows. It calls nobody before it is used.
func New(cfg Config) *Conn {
	m := &Conn{cfg: cfg, opening: make(chan struct{}, 1), busy: make(chan struct{}, 1), Clock: newClock()}
	m.ctx, m.cancel = context.WithCancel(context.Background())
	m.login.m = m
	m.leader = resolver.New(resolver.Config{Seeds: cfg.Addrs, Save: m.saveMasters, Pool: cfg.Pool, Cluster: m.ownCluster})
	m.Handles, m.Accesses, m.Permits = newHandles(m), newAccesses(m), newPermits(m)
	return m
}

// Attach says whom the Conn tells what becomes of sessions and streams. cache is nil for a client
// that does not cache.
func (m *Conn) Attach(holder Holder, cache Cache) { m.holder, m.cache = holder, cache }

// Users returns on whose behalf the client may ask, and for what.
func (m *Conn) Users() auth.Users { return m.login.users() }

// Stop has Await give nothing any more, and no session begin. Closes are not told by calls any
// longer: the end of the session closes everything.
func (m *Conn) Stop() {
	m.stopped.Store(true)
	m.Handles.stop()
}

// Close ends all connections, and returns once nothing is under way.
func (m *Conn) Close() {
	m.cancel()
	m.cfg.Pool.Close()
	m.wg.Wait()
}

// opContext bounds one operation.
func (m *Conn) opContext(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, m.cfg.OpTimeout)
}

// poke leaves a token in a channel that has room for one.
func poke(ch chan<- struct{}) {
	select {
	case ch <- struct{}{}:
	default:
	}
}
