package master

import (
	"context"
	"errors"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"
)

// prefetchTimeout bounds how long a prefetched file may delay a reply, for example while the leader
// recalls a lease on it.
const prefetchTimeout = 500 * time.Millisecond

// isSpeculative reports whether no program has asked for what a request reads.
func isSpeculative(req any) bool {
	r, ok := req.(interface{ GetSpeculative() bool })
	return ok && r.GetSpeculative()
}

// getChunksOfMany serves a GetChunks request that names files to prefetch. Each file goes through
// GetChunks as a request of its own, and so gets the same checks and waits. The requests run
// concurrently, which lets them share read barriers.
func (s masterService) getChunksOfMany(ctx context.Context, r *dfsv1.GetChunksRequest) (*dfsv1.GetChunksReply, error) {
	files := r.GetPrefetch()[:min(len(r.GetPrefetch()), dfs.PrefetchMax)]
	r.Prefetch = nil // otherwise one bad permit would fail the whole call
	limited, cancel := context.WithTimeout(ctx, prefetchTimeout)
	defer cancel()
	replies := make([]*dfsv1.GetChunksReply, len(files))
	var wg sync.WaitGroup
	for i, f := range files {
		one := &dfsv1.GetChunksRequest{
			Inode: f.GetInode(), Snapshot: f.GetSnapshot(), Permit: f.GetPermit(), Count: 1, MinIndex: r.GetMinIndex(), Session: r.GetSession(),
			Stream: r.GetStream(), Speculative: true,
			Caller: proto.CloneOf(r.GetCaller()), // authorization modifies it
		}
		wg.Go(func() { replies[i] = s.prefetch(limited, one) })
	}
	reply, err := s.GetChunks(ctx, r)
	wg.Wait()
	if r.GetSpeculative() && errors.Is(err, dfserr.ErrInUse) { // the other files are wanted just as much
		reply = &dfsv1.GetChunksReply{}
	} else if err != nil {
		return nil, err
	}
	free := dfs.PrefetchBytes
	for _, one := range replies {
		if size := proto.Size(one); one != nil && size <= free {
			free -= size
			reply.Prefetched = append(reply.Prefetched, one)
		}
	}
	return reply, nil
}

// prefetch returns the reply for one prefetched file, or nil after an error. It counts and audits a
// refusal, because the RPC server sees only the outcome of the whole call.
func (s masterService) prefetch(ctx context.Context, r *dfsv1.GetChunksRequest) *dfsv1.GetChunksReply {
	reply, err := s.GetChunks(ctx, r)
	if err == nil {
		return reply
	}
	s.meter.Failed(err)
	if s.audit != nil {
		s.audit.Call(ctx, rpc.Answered{Method: dfsv1.Master_GetChunks_FullMethodName, Request: r, Err: err}, s.authority)
	}
	return nil
}
