package chunkio

import (
	"context"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"
)

// prefetchTimeout bounds one request for a prefetch. The server answers without reading the bytes.
const prefetchTimeout = 500 * time.Millisecond

// Prefetch asks for a range of at most dfs.PrefetchSize bytes to be cached, and returns the value
// for Location.CachedAt. It fails silently, because the reads find any fault.
func (x *IO) Prefetch(ctx context.Context, l Location, want dfs.Range) dfs.ServerID {
	if l.Coded() {
		x.prefetchCoded(ctx, &l, want)
		return 0
	}
	list := x.order(&l, 0, sizeClass(want.Len))
	for i := range list {
		list[i].mayDecline = true
	}
	for len(list) > 0 && list[0].cost != costUnhealthy && ctx.Err() == nil {
		declineAt := list.declineAt()
		switch reply := x.askToPrefetch(ctx, &l, list[0].Replica, want, declineAt); {
		case reply.GetPrefetching():
			return list[0].Server
		case reply.GetDeclined() > 0 && declineAt > 0:
			list.declined(reply.GetDeclined())
		default: // The server has no room, or has failed.
			list = list[1:]
		}
	}
	return 0
}

// prefetchCoded asks each server that stores a part of the range.
func (x *IO) prefetchCoded(ctx context.Context, l *Location, want dfs.Range) {
	size, end := l.Stripe.FragmentBytes, min(want.End(), l.Stripe.Length)
	for off := want.Off; off < end && off/size < int64(len(l.Replicas)); off += size - off%size {
		if r := l.Replicas[off/size]; r.Addr != "" && x.healthy(l, r, x.server(r.Server)) {
			x.askToPrefetch(ctx, l, r, dfs.Range{Off: off, Len: min(size-off%size, end-off)}, 0)
		}
	}
}

// askToPrefetch returns a server's reply, or nil after an error.
func (x *IO) askToPrefetch(ctx context.Context, l *Location, r Replica, want dfs.Range, declineAt uint32) *dfsv1.ReadHeader {
	ctx, cancel := context.WithTimeout(ctx, prefetchTimeout)
	defer cancel()
	header := new(dfsv1.ReadHeader)
	f := rpc.Frame{Header: header}
	defer f.Free()
	err := x.callRead(ctx, r, x.recordAddr(r), &f, &dfsv1.ReadRequest{
		Chunk: uint64(l.Chunk), Version: uint64(l.Version), Offset: want.Off, Prefetch: want.Len, Permit: []byte(r.Permit),
		AsOf: uint64(l.AsOf), DeclineAt: declineAt,
	})
	if err != nil {
		return nil
	}
	return header
}
