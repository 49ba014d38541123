// Package chunkio reads and writes single chunks. It turns byte ranges into RPCs to chunkservers,
// with failover, hedging, retries under the same request ids, and end-to-end checksums. It knows
// nothing of files, names or file lengths; package files builds those on top. The package is
// implementation.
//
// # Reading
//
// A read goes to one replica. The order is that of the configuration, rotated by a hash of the
// client's seed and the chunk, with the nearest replica first, and slow (slow.go), recently failed
// or silent ones last. A server whose link is busy with other machines declines a large read, and
// the client then finds the least busy one (order.go). If a reply is late, the client also asks the
// next replica, and the first good reply wins. Such hedged reads are limited to one in 25, except
// when the server is silent or the read hangs. The client verifies the checksums of every reply,
// and reports corrupt replicas to the leader. If all replicas fail, it fetches the current
// configuration and retries until the deadline.
//
// Prefetch asks the replica with the least busy disk to cache a range that a scan will soon read.
//
// ReadLocal reads the log of a replica on this host directly. The chunkserver passes a descriptor
// and a read plan. After any failure, the caller falls back to an ordinary read.
//
// Any server of an erasure-coded chunk answers for all of it, so a read prefers the one that stores
// the range (coded.go).
//
// # Writing
//
// A Writer sends the mutations of one chunk to its primary. Writers share a stream per lane and
// chunkserver. Each mutation has a fixed (writer, request) id, so replicas apply it once however
// often it is sent. A Writer has at most dfs.WriterWindow/2 requests and dfs.WriterWindowBytes
// bytes outstanding. A mutation waits for outstanding ones that overlap it, so overlapping
// mutations of one Writer take effect in the order in which they were started. Others may be
// retried independently. If the failure detector finds the primary silent, the Writer reports it,
// and moves on once the leader has replaced it. A primary that is merely slow gets more time. After
// a failure, the Writer reports it to the leader, fetches the configuration, and resends the
// unacknowledged mutations in order.
//
// If a link holds more than such a stream carries per round trip, Writers send large mutations on a
// second, wide stream. There they may exceed dfs.WriterWindowBytes, within a window that follows
// the link (link.go). A large mutation whose caller waits for it travels in pieces (pieces.go).
//
// # Goroutines and locks
//
// Each stream has goroutines that send, receive and watch for timeouts. There is also one per
// recovering Writer, hedged read, failure report and slow call to a primary, and one while logs are
// open. IO.Close joins them all. Writer.mu comes before stream.mu, and uplink.mu, and logs.mu
// before IO.mu. planner.mu and planCache.mu are never held with another lock. None of these is held
// across an RPC.
package chunkio

import (
	"context"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
)

// Replica is one copy of a chunk and where to find it.
type Replica struct {
	Server dfs.ServerID
	Addr   string // "" when not known
	Rack   string
	Alive  bool   // according to the leader
	Permit string // for using the chunk at this server; "" if none is needed
}

// Location is a chunk's configuration, primary first, and the chunk's place in its file.
type Location struct {
	Chunk     dfs.ChunkID
	Version   dfs.Version
	Inode     dfs.InodeID
	Index     int64 // which chunk of the file
	ChunkSize int64 // bytes
	Replicas  []Replica
	AsOf      dfs.Index // the snapshot as of which the chunk is read; 0 for its present bytes
	// Stripe is set if the chunk is erasure-coded. Replicas are then the servers of its fragments.
	Stripe Stripe
	Lost   bool // Source.Locate has found that no replica has the chunk's data
	// CachedAt is the server that has accepted a Prefetch of the bytes to read, or 0.
	CachedAt dfs.ServerID
	// OnlySyncs tells Source.Locate that the caller needs a primary, but will not write.
	OnlySyncs bool
	// Seed is all of the chunk's data, if Source.Locate has found that only the masters have it.
	// It is valid for the read that asked.
	Seed []byte
}

// lostError ends an operation on a chunk that is Lost.
func (l *Location) lostError() error {
	return dfserr.Errorf(dfserr.ErrNoReplica, "chunk %s: %s", l.Chunk, dfserr.LostChunkAdvice)
}

// primary returns the replica that orders mutations.
func (l *Location) primary() (Replica, bool) {
	if len(l.Replicas) == 0 || l.Replicas[0].Addr == "" {
		return Replica{}, false
	}
	return l.Replicas[0], true
}

// Failure describes a failed replica, for a report to the leader.
type Failure struct {
	Server  dfs.ServerID
	Reason  string
	Corrupt bool // the replica's bytes are wrong
}

// Permit returns the permit to use the chunk at a server, if the location has one.
func (l *Location) Permit(server dfs.ServerID) []byte {
	for _, r := range l.Replicas {
		if r.Server == server {
			return []byte(r.Permit)
		}
	}
	return nil
}

// Source is the master, as far as this package needs it. Implementations retry what can be retried
// before they return an error, and are safe for concurrent use.
type Source interface {
	// Locate returns the current configuration of the chunk at l; write says that it is going to be
	// written. It returns ErrNotExist if the chunk no longer belongs to the file.
	Locate(ctx context.Context, l Location, write bool) (Location, error)
	// Report reports that a replica of configuration l is unusable. Afterwards Locate returns the
	// configuration to use next, which may be the same.
	Report(ctx context.Context, l Location, f Failure) error
	// ReportWait reports that a writer has long been waiting for the primary of l, which has not
	// failed. It returns the current configuration, without permits.
	ReportWait(ctx context.Context, l Location) (Location, error)
}

// Config is what an IO needs. Pool and Source are required.
type Config struct {
	Pool   *rpc.Pool
	Source Source
	Logger hclog.Logger // nil: nothing is logged
	// Near returns the preferred chunkserver for reads, or 0, and the rack to prefer next, or "".
	Near func() (dfs.ServerID, string)
	// OpTimeout bounds how long one read or mutation is retried; 0 means 60 s.
	OpTimeout time.Duration
	// AckTimeout bounds one attempt; 0 means 10 s. A write to a responsive chunkserver gets
	// slowFactor times as long, because the server may have to find out which replica delays it.
	AckTimeout time.Duration
	// Guard, if set, is consulted for every mutation, before the mutation's own.
	Guard Guard
	// Local enables ReadLocal.
	Local bool
	// HedgeAfter is how long to wait before a second replica is asked; 0: adaptive; negative:
	// never.
	HedgeAfter time.Duration
	// PowerFailedAt, if set, gets the latest power failure that a chunkserver's reply names, before
	// the reply is used. It must not block.
	PowerFailedAt func(index uint64)
}

// windowRequests bounds the requests that one Writer has outstanding, counted from the oldest one.
const windowRequests = dfs.WriterWindow / 2

// IO reads and writes chunks. Safe for concurrent use.
type IO struct {
	cfg  Config
	pool *rpc.Pool
	src  Source
	log  hclog.Logger
	seed uint64 // rotates the order of replicas, differently for each client
	logs logs   // open replica logs on this host

	read, written atomic.Int64 // bytes; see Transferred
	retrying      atomic.Int64 // reads whose first round has failed, and Writers that recover

	writerID sharedID
	planner  planner
	plans    planCache
	local    localCounts
	uplink   uplink
	turns    async.KeyedLocks[dfs.ChunkID] // held by declined reads (crowdedReads)
	detector *rpc.FailureDetector          // watches the chunkservers with outstanding requests

	ctx    context.Context // ends with Close
	cancel context.CancelFunc
	wg     sync.WaitGroup

	mu         sync.Mutex
	closed     bool                     // guarded by mu: no new goroutine from here on
	streams    map[peer]*stream         // guarded by mu
	servers    map[dfs.ServerID]*server // guarded by mu
	reporting  map[reportKey]struct{}   // guarded by mu: reports in flight
	hedges     float64                  // guarded by mu: hedged reads in the budget
	hedgeBytes float64                  // guarded by mu: the bytes that they may request
}

type reportKey struct {
	chunk  dfs.ChunkID
	server dfs.ServerID
}

// New returns an IO. Close ends it.
func New(cfg Config) *IO {
	if cfg.Logger == nil {
		cfg.Logger = hclog.NewNullLogger()
	}
	if cfg.OpTimeout <= 0 {
		cfg.OpTimeout = 60 * time.Second
	}
	if cfg.AckTimeout <= 0 {
		cfg.AckTimeout = 10 * time.Second
	}
	if cfg.Near == nil {
		cfg.Near = func() (dfs.ServerID, string) { return 0, "" }
	}
	if cfg.PowerFailedAt == nil {
		cfg.PowerFailedAt = func(uint64) {}
	}
	x := &IO{
		cfg: cfg, pool: cfg.Pool, src: cfg.Source, log: cfg.Logger, seed: rand.Uint64(),
		streams: map[peer]*stream{}, servers: map[dfs.ServerID]*server{}, reporting: map[reportKey]struct{}{},
		hedges: hedgeBurst, hedgeBytes: hedgeCredit,
	}
	x.ctx, x.cancel = context.WithCancel(context.Background())
	x.writerID.id, x.writerID.busy = newWriterID(), map[dfs.ChunkID]bool{}
	x.turns.Capacity = crowdedReads
	x.logs = logs{x: x, m: map[logKey]*openLog{}}
	x.planner = planner{x: x, m: map[planKey]*planning{}}
	x.detector = rpc.NewFailureDetector(x.probe)
	return x
}

// Close ends every stream, fails what is outstanding with ErrClosed, and joins all goroutines.
func (x *IO) Close() {
	x.mu.Lock()
	x.closed = true
	x.mu.Unlock()
	x.cancel()
	x.wg.Wait()
	x.detector.Close()
	x.logs.close()
}

// Transferred returns all bytes that have been read from chunks, and submitted for them.
func (x *IO) Transferred() (read, written int64) {
	return x.read.Load() + x.local.bytes.Load(), x.written.Load()
}

// start runs f in a goroutine that Close joins. It returns false if the IO is closed.
func (x *IO) start(f func()) bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.closed {
		return false
	}
	x.wg.Go(f)
	return true
}

// report reports a bad replica to the leader in the background, unless a report is in flight.
func (x *IO) report(l Location, f Failure) {
	key := reportKey{l.Chunk, f.Server}
	x.mu.Lock()
	_, busy := x.reporting[key]
	x.reporting[key] = struct{}{}
	x.mu.Unlock()
	if busy {
		return
	}
	done := func() {
		x.mu.Lock()
		defer x.mu.Unlock()
		delete(x.reporting, key)
	}
	started := x.start(func() {
		defer done()
		ctx, cancel := context.WithTimeout(x.ctx, x.cfg.OpTimeout)
		defer cancel()
		if err := x.src.Report(ctx, l, f); err != nil {
			x.log.Warn("cannot report a bad replica", "chunk", l.Chunk, "server", f.Server, "error", err)
		}
	})
	if !started {
		done()
	}
}

// newBackoff returns the backoff between attempts at a chunkserver.
func newBackoff() rpc.Backoff {
	return rpc.Backoff{First: 5 * time.Millisecond, Last: 500 * time.Millisecond}
}
