// Package files implements a client's open files. It maps reads and writes to inline bytes and
// chunks, syncs them, and records lengths at the leader. It knows neither paths nor file positions,
// and its errors are not wrapped in fs.PathError. The package is implementation.
//
// All handles on an inode share one record (docs/design/delegations.md). Package pending
// decides which changes may use write-back.
//
// # Concurrency
//
// All types but Stream are safe for concurrent use. The lock order is inode.grow, Table.verifying,
// inode.mu, chunkio.Writer.mu, and then pending.Log.mu, or atRisk.mu and losses.mu. The first two
// are held across RPCs. Background goroutines belong to Config.Tasks: one per write-back frame, one
// per file that is being synced, verified or pruned of ended writers, one per file that is leaving
// its inode, one per asynchronous or witnessed close, one for an automatic flush, and one per power
// failure.
package files

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/client/internal/ahead"
	"dfs/client/internal/chunkio"
	"dfs/client/internal/locks"
	"dfs/client/internal/masters"
	"dfs/client/internal/metacache"
	"dfs/client/internal/pending"
	"dfs/internal/async"
	"dfs/internal/boottime"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	"dfs/internal/statefile"
	dfsv1 "dfs/proto/dfs/v1"
)

// Config configures a Table.
type Config struct {
	Masters  *masters.Conn
	Pending  *pending.Log
	Locks    *locks.Table
	Tree     *metacache.Inodes
	Contents *ahead.Contents
	Boot     *boottime.Clock
	Tasks    *async.Group
	Logger   hclog.Logger
	Caller   *dfsv1.Caller

	Caches      bool
	Proxy       bool          // the client's own writes are those of callers that end with their requests
	Prefetches  bool          // scans have their next bytes cached by the chunkservers (scans.go)
	LocationTTL time.Duration // how long a cached chunk location is used
}

const (
	// MaxLocationTTL is well below the age that the leader allows for (coherence.MaxLocationAge).
	MaxLocationTTL = 2 * time.Second
	// ChunksPage is how many chunks one call locates.
	ChunksPage = 256
	// locationsMax bounds the cached chunk locations.
	locationsMax = 1 << 16
)

// Table opens files and caches their chunk locations.
type Table struct {
	Config
	Chunks *chunkio.IO // the client closes it

	pool    *rpc.Pool
	buffers *rpc.Buffers
	located *metacache.Cache[chunkio.Location]
	quotas  quotas
	saved   *statefile.Table // nil without a state file; set before any file is open

	// Unsynced writes, and their loss.
	atRisk         atRisk
	flushing       flushing
	verifying      async.KeyedLocks[dfs.InodeID]
	losses         losses
	programRuns    atomic.Pointer[func(uint64) bool]
	hasLostHandles atomic.Bool   // some handle has ever failed for a loss
	hiddenLocks    atomic.Bool   // see AssumeLocks
	sweptAt        atomic.Uint64 // the power failure for which verifyAll has last started
}

// New returns a Table. It builds a chunkio.IO from chunks, with itself as the Source.
func New(cfg Config, chunks chunkio.Config) *Table {
	t := &Table{
		Config: cfg, pool: chunks.Pool, buffers: chunks.Pool.Buffers(),
		located: metacache.New[chunkio.Location](cfg.Boot, locationsMax, cfg.LocationTTL, MaxLocationTTL),
	}
	t.atRisk.masters, t.atRisk.files, t.atRisk.byChecked = cfg.Masters, map[dfs.InodeID]*riskyFile{}, map[uint64]int{}
	t.flushing.running = make(async.Slots, 1)
	t.losses.files = map[dfs.InodeID][]*loss{}
	t.quotas.byDir = map[dfs.InodeID]*quota{}
	chunks.Source, chunks.PowerFailedAt = source{t}, cfg.Masters.HeardOfPowerFailure
	t.Chunks = chunkio.New(chunks)
	return t
}

// Forget drops a file's cached chunk locations, so that the next read asks the leader.
func (t *Table) Forget(id dfs.InodeID) { t.located.InvalidateFrom(id, 0) }

// Stat gets current attributes from the leader. The leader does not recall the delegations of the
// session that asks, so Stat first waits for the file's Flushed barrier.
func (t *Table) Stat(ctx context.Context, req *dfsv1.GetAttrRequest) (*dfsv1.Attr, error) {
	req.Caller = cmp.Or(req.Caller, t.Caller)
	if err := t.Pending.AwaitFile(ctx, masters.Flushed, req.GetCaller(), req.GetRef()); err != nil {
		return nil, err
	}
	req.MinIndex = t.Masters.Seen()
	req.Session = t.Masters.SessionID() // the leader dates no file for its own writer
	reply, err := masters.Ask(ctx, t.Masters, masters.Committed, dfsv1.MasterClient.GetAttr, req)
	return reply.GetAttr(), err
}

// Locate asks for the locations of count chunks from first on, to read or to write them.
func (t *Table) Locate(ctx context.Context, id dfs.InodeID, first int64, count uint32, write bool) (*dfsv1.GetChunksReply, error) {
	return t.askChunks(ctx, &dfsv1.GetChunksRequest{Inode: uint64(id), First: first, Count: count, ForWrite: write})
}

// askChunks completes and sends a GetChunks request, and caches the locations. It waits only for
// the Committed barrier: with Replicated, a write that locates its chunk would wait for itself.
func (t *Table) askChunks(ctx context.Context, req *dfsv1.GetChunksRequest) (*dfsv1.GetChunksReply, error) {
	ctx, cancel := t.Tasks.Op(ctx)
	defer cancel()
	id := dfs.InodeID(req.GetInode())
	about := []dfs.InodeID{id}
	for _, f := range req.GetPrefetch() {
		about = append(about, dfs.InodeID(f.GetInode()))
	}
	for {
		req.Caller, req.MinIndex, req.Session, req.ObeysLimit = t.Caller, t.Masters.Seen(), t.Masters.SessionID(), req.GetForWrite()
		var reply *dfsv1.GetChunksReply
		var asked boottime.Instant
		err := t.Masters.Ask(ctx, masters.Committed, func(ctx context.Context, m dfsv1.MasterClient) (err error) {
			asked = t.Boot.Now()
			reply, err = m.GetChunks(ctx, req)
			return err
		}, about...)
		if err == nil && req.GetForWrite() {
			err = t.Masters.CheckRound(req.GetSession())
		}
		if dfserr.IsGone(err) && t.atRisk.of(id).file != nil { // An error has no stamp, and a restore may be its cause.
			err = cmp.Or(t.catchUp(ctx), err)
		}
		if err != nil {
			return nil, err
		}
		if !req.GetForWrite() && t.Boot.Since(asked) >= MaxLocationTTL {
			continue // too old: another client may have write-back in flight that a read would not wait for
		}
		t.keepLocations(asked, id, reply, req.GetForWrite())
		for _, other := range reply.GetPrefetched() {
			t.keepLocations(asked, dfs.InodeID(other.GetAttr().GetInode()), other, false)
		}
		return reply, nil
	}
}

// keepLocations caches what the leader has said about a file, in reply to a request sent at asked.
func (t *Table) keepLocations(asked boottime.Instant, id dfs.InodeID, reply *dfsv1.GetChunksReply, write bool) {
	if a := reply.GetAttr(); a != nil && !a.GetTailOpen() && !write {
		t.Tree.InDoubt().FinalizedAsOf(asked, id)
	}
	for _, k := range reply.GetChunks() {
		t.located.Put(asked, id, k.GetIndex(), locationOf(k))
	}
}

func locationOf(k *dfsv1.ChunkConfig) chunkio.Location {
	l := chunkio.Location{
		Chunk: dfs.ChunkID(k.GetChunk()), Version: dfs.Version(k.GetVersion()),
		Inode: dfs.InodeID(k.GetInode()), Index: k.GetIndex(), ChunkSize: k.GetChunkSize(), AsOf: dfs.Index(k.GetAsOf()),
		Replicas: make([]chunkio.Replica, 0, len(k.GetReplicas())),
		Stripe:   chunkio.Stripe{FragmentBytes: k.GetStripe().GetFragmentBytes(), Length: k.GetStripe().GetLength()},
	}
	for _, r := range k.GetReplicas() {
		l.Replicas = append(l.Replicas, chunkio.Replica{
			Server: dfs.ServerID(r.GetServer()), Addr: r.GetAddr(), Rack: r.GetRack(),
			Alive: r.GetAlive(), Permit: string(r.GetPermit()),
		})
	}
	return l
}

// source lets chunkio ask the master about chunks.
type source struct{ t *Table }

// Locate implements chunkio.Source.
func (s source) Locate(ctx context.Context, l chunkio.Location, write bool) (chunkio.Location, error) {
	reply, err := s.t.askChunks(ctx, &dfsv1.GetChunksRequest{
		Inode: uint64(l.Inode), First: l.Index, Count: 1, ForWrite: write, OnlySyncs: write && l.OnlySyncs, AfterFailure: true,
	})
	if err != nil {
		return chunkio.Location{}, err
	}
	for _, k := range reply.GetChunks() {
		if dfs.ChunkID(k.GetChunk()) == l.Chunk {
			l = locationOf(k)
			l.Lost = reply.GetLost()
			if reply.GetOnlySeed() {
				l.Seed = k.GetSeed()
			}
			return l, nil
		}
	}
	s.t.located.InvalidateFrom(l.Inode, l.Index)
	return chunkio.Location{}, dfserr.Errorf(dfserr.ErrNotExist, "chunk %s", l.Chunk)
}

// ReportWait implements chunkio.Source. The request has no version, so that the leader drops no
// replica for it.
func (s source) ReportWait(ctx context.Context, l chunkio.Location) (chunkio.Location, error) {
	primary := l.Replicas[0].Server
	req := &dfsv1.ReportFailureRequest{Chunk: uint64(l.Chunk), Server: uint64(primary), Permit: l.Permit(primary)}
	reply, err := masters.Ask(ctx, s.t.Masters, masters.Committed, dfsv1.MasterClient.ReportFailure, req)
	return locationOf(reply.GetConfig()), err
}

// Report implements chunkio.Source.
func (s source) Report(ctx context.Context, l chunkio.Location, f chunkio.Failure) error {
	req := &dfsv1.ReportFailureRequest{
		Chunk: uint64(l.Chunk), Version: uint64(l.Version), Server: uint64(f.Server), Reason: f.Reason, Corrupt: f.Corrupt, Permit: l.Permit(f.Server),
	}
	reply, err := masters.Ask(ctx, s.t.Masters, masters.Committed, dfsv1.MasterClient.ReportFailure, req)
	if errors.Is(err, dfserr.ErrNoPermit) {
		return nil // the permit has expired; the next lookup renews it, and the failure is reported again
	}
	if err != nil {
		return err
	}
	if next := locationOf(reply.GetConfig()); next.Chunk == l.Chunk {
		s.t.located.Drop(l.Inode, l.Index) // the next read asks the leader, as after LocationTTL
	}
	return nil
}
