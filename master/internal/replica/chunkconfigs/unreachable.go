package chunkconfigs

import (
	"context"
	"net/netip"
	"slices"
	"sync"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/lru"
	"dfs/internal/rpc"
	"dfs/master/chunks"
	"dfs/master/internal/replica/records"
)

// A writer talks only to the primary. If it cannot reach a working chunkserver, the leader
// therefore gives its chunks other primaries. No replica moves, so the leader need not trust it.

const (
	brokenRouteTTL  = time.Hour
	maxBrokenRoutes = 100_000
)

// route is the way from a client's machine to a chunkserver.
type route struct {
	ip     netip.Addr
	host   string
	server dfs.ServerID
}

func routeOfCaller(ctx context.Context, to dfs.ServerID) route {
	ip, host := rpc.CallerIP(ctx)
	return route{ip, host, to}
}

// brokenRoutes remembers which servers the clients' machines cannot reach.
type brokenRoutes struct {
	mu sync.Mutex
	m  lru.Map[route, time.Time] // guarded by mu: until when
}

func (b *brokenRoutes) add(r route) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.m.PutWithin(maxBrokenRoutes, r, time.Now().Add(brokenRouteTTL))
}

// has reports whether the caller's machine has lately failed to reach a server.
func (b *brokenRoutes) has(ctx context.Context, server dfs.ServerID) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.m.Len() > 0 && time.Now().Before(b.m.Peek(routeOfCaller(ctx, server)))
}

// ReachableFirst orders servers so that the caller can reach the first one, if it can reach any.
func (co *Coordinator) ReachableFirst(ctx context.Context, servers []dfs.ServerID) []dfs.ServerID {
	if len(servers) == 0 || !co.brokenRoutes.has(ctx, servers[0]) {
		return servers
	}
	return records.Preferring(servers, func(s dfs.ServerID) bool { return !co.brokenRoutes.has(ctx, s) })
}

// changePrimary handles a writer's complaint about a primary that has not stopped. The first
// complaint about a server must recur, because both sides may just be busy. So must those of a
// writer that reaches no member, or it would keep the chunk from its other writers. The caller
// holds the chunk's lock.
func (co *Coordinator) changePrimary(ctx context.Context, c complaint, r chunks.Record) (chunks.Record, error) {
	co.repairs.Observe(c.chunk)
	known := co.brokenRoutes.has(ctx, c.server)
	recurs := co.complaints.repeated(c.chunk, c.server, c.version, clientRepeatFor)
	if !known && !recurs {
		return r, nil
	}
	if !known {
		co.brokenRoutes.add(routeOfCaller(ctx, c.server))
		co.Log.Warn("a client cannot reach a working chunkserver; its chunks get other primaries",
			"client", rpc.CallerAddr(ctx), "server", c.server.String(), "reason", c.reason)
	}
	for _, next := range co.ReachableFirst(ctx, r.Replicas[1:]) {
		if !recurs && co.brokenRoutes.has(ctx, next) || !co.mayBePrimary(ctx, c.chunk, &r, next) {
			continue
		}
		// The old primary goes last, so that further complaints try each member in turn.
		order := records.Preferring(slices.Concat(r.Replicas[1:], r.Replicas[:1]), func(s dfs.ServerID) bool { return s == next })
		c.reason = "a writer cannot reach the primary"
		return co.settle(ctx, c, r, order)
	}
	return r, nil
}

func (co *Coordinator) mayBePrimary(ctx context.Context, id dfs.ChunkID, r *chunks.Record, s dfs.ServerID) bool {
	return co.Fleet.Alive(s) && records.UpToDate(s, r) && co.defects.MayReduceAsking(ctx, id, r, []dfs.ServerID{s})
}
