// Package files is a client's open files: it turns reads and writes of a file into those of its
// inode and its chunks, syncs them, and tells the master how far a file was written. It knows
// neither paths nor positions, and its errors are plain.
//
// All handles on an inode share one record (docs/adr/0028-one-record-per-inode.md). What may return
// before the cluster has it, package pending decides.
//
// # Concurrency
//
// Everything is safe for concurrent use. inode.grow is held across calls to masters. Under inode.mu
// are locked a chunkio.Writer, and under that pending.Log.
package files

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/client/ahead"
	"dfs/client/chunkio"
	"dfs/client/internal/task"
	"dfs/client/locks"
	"dfs/client/masters"
	"dfs/client/metacache"
	"dfs/client/pending"
	"dfs/internal/boottime"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"
)

// Config is what a Table is made of.
type Config struct {
	Masters  *masters.Conn
	Pending  *pending.Log
	Locks    *locks.Table
	Tree     *metacache.Inodes
	Contents *ahead.Contents
	Boot     *boottime.Clock
	Tasks    *task.Group
	Logger   hclog.Logger
	Caller   *dfsv1.Caller

	Caches      bool
	LocationTTL time.Duration // for how long a chunk's location is used without asking
}

const (
	// MaxLocationTTL is well below what a master counts on (behindPause there).
	MaxLocationTTL = 2 * time.Second
	// ChunksPage is how many chunks one call locates.
	ChunksPage = 256
	// locationsMax bounds the locations that are remembered.
	locationsMax = 1 << 16
)

// Table opens files, and knows where their chunks are.
type Table struct {
	Config
	Chunks *chunkio.IO // the client closes it

	pool      *rpc.Pool
	buffers   *rpc.Buffers
	located   *metacache.Cache[chunkio.Location]
	unflushed unflushed
}

// New returns one that reaches chunks as chunks says, of which it is the Source.
func New(cfg Config, chunks chunkio.Config) *Table {
	t := &Table{Config: cfg, pool: chunks.Pool, buffers: chunks.Pool.Buffers(), located: metacache.New[chunkio.Location](cfg.Boot, locationsMax, cfg.LocationTTL, MaxLocationTTL)}
	t.unflushed.running, t.unflushed.files = make(chan struct{}, 1), map[dfs.InodeID]struct{}{}
	t.unflushed.round.Store(1)
	chunks.Source = source{t}
	t.Chunks = chunkio.New(chunks)
	return t
}

// Forget drops what is remembered about where a file's chunks are, so that the next read asks.
func (t *Table) Forget(id dfs.InodeID) { t.located.InvalidateFrom(id, 0) }

// Stat asks for attributes, fresh. The master leaves what this client writes behind alone when it
// knows who asks, so all of that arrives first.
func (t *Table) Stat(ctx context.Context, req *dfsv1.GetAttrRequest) (*dfsv1.Attr, error) {
	req.Caller, req.MinIndex = cmp.Or(req.Caller, t.Caller), t.Masters.Seen()
	if t.Caches {
		req.Session = t.Masters.SessionID()
	}
	reply, err := masters.Ask(ctx, t.Masters, masters.Flushed, dfsv1.MasterClient.GetAttr, req)
	return reply.GetAttr(), err
}

// Locate asks for the locations of count chunks from first on, to read or to write them.
func (t *Table) Locate(ctx context.Context, id dfs.InodeID, first int64, count uint32, write bool) (*dfsv1.GetChunksReply, error) {
	return t.askChunks(ctx, &dfsv1.GetChunksRequest{Inode: uint64(id), First: first, Count: count, ForWrite: write})
}

// askChunks completes a request, and remembers the answer. It waits for Told alone: a write that
// looks for its chunk would wait for itself.
func (t *Table) askChunks(ctx context.Context, req *dfsv1.GetChunksRequest) (*dfsv1.GetChunksReply, error) {
	ctx, cancel := t.Tasks.Op(ctx)
	defer cancel()
	id := dfs.InodeID(req.GetInode())
	for {
		req.Caller, req.MinIndex, req.Session = t.Caller, t.Masters.Seen(), t.Masters.SessionID()
		var reply *dfsv1.GetChunksReply
		var asked boottime.Instant
		err := t.Masters.Ask(ctx, masters.Committed, func(ctx context.Context, m dfsv1.MasterClient) (err error) {
			asked = t.Boot.Now()
			reply, err = m.GetChunks(ctx, req)
			return err
		}, id)
		if err != nil {
			return nil, err
		}
		if !req.GetForWrite() && t.Boot.Since(asked) >= MaxLocationTTL {
			continue // by now another client may have written what is not in the replicas yet, and nobody would wait for it
		}
		if a := reply.GetAttr(); a != nil && !a.GetTailOpen() && !req.GetForWrite() {
			t.Tree.InDoubt().FinalizedAsOf(asked, id)
		}
		for _, k := range reply.GetChunks() {
			t.located.Put(asked, id, k.GetIndex(), locationOf(k))
		}
		return reply, nil
	}
}

func locationOf(k *dfsv1.ChunkConfig) chunkio.Location {
	l := chunkio.Location{
		Chunk: dfs.ChunkID(k.GetChunk()), Version: dfs.Version(k.GetVersion()), Inode: dfs.InodeID(k.GetInode()), Index: k.GetIndex(), ChunkSize: k.GetChunkSize(),
		Replicas: make([]chunkio.Replica, 0, len(k.GetReplicas())),
	}
	for _, r := range k.GetReplicas() {
		l.Replicas = append(l.Replicas, chunkio.Replica{Server: dfs.ServerID(r.GetServer()), Addr: r.GetAddr(), Rack: r.GetRack(), Alive: r.GetAlive(), Permit: string(r.GetPermit())})
	}
	return l
}

// source lets chunkio ask the master about chunks.
type source struct{ t *Table }

// Locate implements chunkio.Source.
func (s source) Locate(ctx context.Context, l chunkio.Location, write bool) (chunkio.Location, error) {
	reply, err := s.t.Locate(ctx, l.Inode, l.Index, 1, write)
	if err != nil {
		return chunkio.Location{}, err
	}
	for _, k := range reply.GetChunks() {
		if dfs.ChunkID(k.GetChunk()) == l.Chunk {
			return locationOf(k), nil
		}
	}
	s.t.located.InvalidateFrom(l.Inode, l.Index)
	return chunkio.Location{}, dfserr.Errorf(dfserr.ErrNotExist, "chunk %s", l.Chunk)
}

// Report implements chunkio.Source.
func (s source) Report(ctx context.Context, l chunkio.Location, f chunkio.Failure) error {
	req := &dfsv1.ReportFailureRequest{
		Chunk: uint64(l.Chunk), Version: uint64(l.Version), Server: uint64(f.Server), Reason: f.Reason, Corrupt: f.Corrupt, Permit: l.Permit(f.Server),
	}
	reply, err := masters.Ask(ctx, s.t.Masters, masters.Committed, dfsv1.MasterClient.ReportFailure, req)
	if errors.Is(err, dfserr.ErrNoPermit) {
		return nil // its time is up: the next question for the chunk gets another, and the failure is reported again
	}
	if err != nil {
		return err
	}
	if next := locationOf(reply.GetConfig()); next.Chunk == l.Chunk {
		s.t.located.Drop(l.Inode, l.Index) // the next read asks, as for every use of a location beyond the LocationTTL
	}
	return nil
}
