package client

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"dfs/client/internal/files"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	dfsv1 "dfs/proto/dfs/v1"
)

// ChunkInfo describes one chunk of a file.
type ChunkInfo struct {
	Index       int64 // in the file
	Chunk       ChunkID
	Version     Version
	Length      int64 // bytes stored in the most advanced valid replica, or in the stripe
	Replication int   // wanted number of replicas, unless snapshots want more
	Pinned      bool  // snapshots keep an earlier state of the chunk, and its replication of that time
	Replicas    []ReplicaInfo
	born        bool   // the leader knows that replicas have existed
	asOf        uint64 // the snapshot that the file is in, or 0

	// These fields are set if the chunk is erasure-coded. Replicas then lists its fragments in
	// order, the data fragments first. Any DataFragments of them give the chunk back.
	DataFragments, ParityFragments int
	Stripe                         ChunkID // the id under which chunkservers store the fragments
}

// Coded reports whether the chunk is erasure-coded.
func (k ChunkInfo) Coded() bool { return k.Stripe != 0 }

// Code returns the chunk's code, which is zero unless it is erasure-coded.
func (k ChunkInfo) Code() Code { return Code{Data: k.DataFragments, Parity: k.ParityFragments} }

// Wanted returns how many replicas or fragments the chunk should have.
func (k ChunkInfo) Wanted() int { return cmp.Or(k.Code().Fragments(), k.Replication) }

// Needed returns how many replicas or fragments it takes to read the whole chunk.
func (k ChunkInfo) Needed() int { return max(1, k.DataFragments) }

// States of a replica.
const (
	ReplicaValid       = "valid"       // at the configuration's version
	ReplicaStale       = "stale"       // at an older version, or on a disk that has missed writes
	ReplicaCorrupt     = "corrupt"     // fails its checksums; its server does not serve the bad bytes
	ReplicaFailed      = "failed"      // on a failed disk: it does not count, and repair replaces it
	ReplicaMissing     = "missing"     // the server does not have it
	ReplicaUnwritten   = "unwritten"   // the chunk has never been written, so no server has it
	ReplicaUnreachable = "unreachable" // the server does not answer
	ReplicaCopying     = "copying"     // being created by a copy
)

// ReplicaInfo is one replica or fragment, as its chunkserver describes it.
type ReplicaInfo struct {
	Server    ServerID
	Addr      string
	Rack      string
	Version   Version
	Length    int64 // bytes
	DiskBytes int64
	State     string // one of the Replica… constants
	permit    string
}

// statTimeout bounds one Stat RPC to a chunkserver.
const statTimeout = 3 * time.Second

// statsAtOnce bounds the concurrent Stat RPCs.
const statsAtOnce = 32

// Chunks returns a file's chunks in order, omitting holes. Each lists its replicas, primary first,
// or its fragments, as their chunkservers describe them. An inline file has no chunks.
func (a Admin) Chunks(ctx context.Context, path string) ([]ChunkInfo, error) {
	r, err := ref(ctx, path, false)
	if err != nil {
		return nil, pathErr("chunks", path, err)
	}
	attr, err := a.c.getAttr(ctx, r)
	if err != nil {
		return nil, pathErr("chunks", path, err)
	}
	if attr.GetMode()&namespace.TypeMask == namespace.TypeDir {
		return nil, pathErr("chunks", path, dfserr.ErrIsDir)
	}
	all, err := a.c.locate(ctx, path, dfs.InodeID(attr.GetInode()), 0, attr.GetChunks())
	if err != nil {
		return nil, err
	}
	a.c.inspect(ctx, all)
	return all, ctx.Err()
}

// Locate is File.Chunks without contacting chunkservers, for programs that schedule work near its
// data. The replicas have no version or length, and their state is ReplicaValid or
// ReplicaUnreachable, according to the leader.
func (f *File) Locate(ctx context.Context, first int64, n int) ([]ChunkInfo, error) {
	if err := f.useFor("chunks", false); err != nil {
		return nil, err
	}
	return f.c.locate(ctx, f.name, f.Inode(), first, first+int64(n))
}

// Chunks is Admin.Chunks for the n chunk indexes that start at first.
func (f *File) Chunks(ctx context.Context, first int64, n int) ([]ChunkInfo, error) {
	all, err := f.Locate(ctx, first, n)
	if err != nil {
		return nil, err
	}
	f.c.inspect(ctx, all)
	return all, ctx.Err()
}

// locate returns the chunks with an index in [first, end).
func (c *Client) locate(ctx context.Context, path string, inode dfs.InodeID, first, end int64) ([]ChunkInfo, error) {
	var all []ChunkInfo
	for ; first < end; first += files.ChunksPage {
		reply, err := c.files.Locate(ctx, inode, first, uint32(min(files.ChunksPage, end-first)), false)
		if err != nil {
			return nil, pathErr("chunks", path, err)
		}
		for _, k := range reply.GetChunks() {
			info := ChunkInfo{
				Index: k.GetIndex(), Chunk: dfs.ChunkID(k.GetChunk()), Version: dfs.Version(k.GetVersion()),
				Replication: int(k.GetReplication()), Pinned: len(k.GetPins()) > 0, born: k.GetBorn(), asOf: k.GetAsOf(),
			}
			if s := k.GetStripe(); s != nil {
				info.Stripe, info.Length = dfs.ChunkID(s.GetId()), s.GetLength()
				info.DataFragments, info.ParityFragments = int(s.GetData()), int(s.GetParity())
			}
			for _, s := range k.GetReplicas() {
				state := ReplicaUnreachable
				if s.GetAlive() {
					state = ReplicaValid
				}
				info.Replicas = append(info.Replicas, ReplicaInfo{
					Server: dfs.ServerID(s.GetServer()), Addr: s.GetAddr(),
					Rack: s.GetRack(), State: state, permit: string(s.GetPermit()),
				})
			}
			all = append(all, info)
		}
	}
	return all, nil
}

// inspect asks the chunkservers about every replica.
func (c *Client) inspect(ctx context.Context, all []ChunkInfo) {
	slots := make(chan struct{}, statsAtOnce)
	var wg sync.WaitGroup
	for i := range all {
		for j := range all[i].Replicas {
			slots <- struct{}{}
			wg.Go(func() {
				defer func() { <-slots }()
				c.inspectReplica(ctx, &all[i], j)
			})
		}
	}
	wg.Wait()
	for i := range all {
		k := &all[i]
		if k.Coded() {
			continue
		}
		unwritten := !k.born
		for _, r := range k.Replicas {
			if r.State == ReplicaValid || r.State == ReplicaCorrupt || r.State == ReplicaFailed {
				k.Length = max(k.Length, r.Length)
			}
			unwritten = unwritten && r.State == ReplicaMissing
		}
		for j := range k.Replicas {
			if unwritten {
				k.Replicas[j].State = ReplicaUnwritten
			}
		}
	}
}

func (c *Client) inspectReplica(ctx context.Context, k *ChunkInfo, index int) {
	r := &k.Replicas[index]
	r.State = ReplicaUnreachable
	if r.Addr == "" {
		return
	}
	cc, err := c.dataPool.GetServer(r.Addr, r.Server)
	if err != nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, statTimeout)
	defer cancel()
	reply, err := dfsv1.NewChunkClient(cc).Stat(ctx, &dfsv1.ChunkStatRequest{Chunk: uint64(cmp.Or(k.Stripe, k.Chunk)), Permit: []byte(r.permit), AsOf: k.asOf})
	switch {
	case errors.Is(err, dfserr.ErrNotExist), errors.Is(err, dfserr.ErrStateLost):
		r.State = ReplicaMissing
	case errors.Is(err, dfserr.ErrCorrupt):
		r.State = ReplicaCorrupt
	case errors.Is(err, dfserr.ErrDiskFailed):
		r.State = ReplicaFailed
	case err == nil:
		s := reply.GetReplica()
		r.Version, r.Length, r.DiskBytes, r.State = dfs.Version(s.GetVersion()), s.GetLength(), s.GetDiskBytes(), s.GetState()
		if r.State == "" {
			r.State = ReplicaValid
		}
		switch h := s.GetFragment(); {
		case h != nil && int(h.GetIndex()) != index:
			r.State = ReplicaMissing
		case !k.Coded() && r.State == ReplicaValid && (r.Version < k.Version || s.GetOld()): // a fragment never changes
			r.State = ReplicaStale
		}
		if s.GetDiskFailed() {
			r.State = ReplicaFailed
		}
	}
}
