package chunkserver

import (
	"context"
	"sync"
	"time"

	"google.golang.org/grpc"

	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// A client that creates many small files writes their chunks all at once. The primary asks for the
// leases of such chunks in groups: requests that arrive during one call share the next one.

// leaseGroupDelay bounds how long a group waits for the previous call, which the leader may hold
// until a replica is fenced.
const leaseGroupDelay = 10 * time.Millisecond

// leaseGroups forms the groups. Its zero value is ready for use.
type leaseGroups struct {
	mu      sync.Mutex
	forming *leaseGroup // guarded by mu; nil if no request is waiting
	latest  *leaseGroup // guarded by mu; the group whose call began last, or nil
}

// leaseGroup is the chunks of one call.
type leaseGroup struct {
	chunks []uint64                   // guarded by leaseGroups.mu while the group is forming
	done   chan struct{}              // closed when the call has ended
	grants map[dfs.ChunkID]grantReply // valid once done is closed
}

// join adds a chunk to the group that is forming. The first member must call depart, make the call,
// and close done.
func (gs *leaseGroups) join(id dfs.ChunkID) (g *leaseGroup, first bool) {
	gs.mu.Lock()
	defer gs.mu.Unlock()
	if first = gs.forming == nil || len(gs.forming.chunks) == dfs.LeasesPerCall; first {
		gs.forming = &leaseGroup{done: make(chan struct{})}
	}
	gs.forming.chunks = append(gs.forming.chunks, uint64(id))
	return gs.forming, first
}

// depart waits for the previous call, and then closes a group to further members.
func (gs *leaseGroups) depart(g *leaseGroup) {
	gs.mu.Lock()
	previous := gs.latest
	gs.mu.Unlock()
	if previous != nil {
		select {
		case <-previous.done:
		case <-time.After(leaseGroupDelay):
		}
	}
	gs.mu.Lock()
	defer gs.mu.Unlock()
	if gs.latest = g; gs.forming == g {
		gs.forming = nil
	}
}

// acquireLease asks for the chunk's write lease, in a group if a write is waiting to create the
// replica. The request leaves after this call has begun, as the caller's serving period and
// fileEnd.holds require. If the group's call does not grant the lease, acquireLease asks for it
// alone, which also yields the reason.
func (c *chunk) acquireLease(ctx context.Context, forWrite bool) (grantReply, error) {
	s, id := c.srv, c.id
	if err := s.beats.settleRelease(ctx, id, s.cfg.MasterTimeout); err != nil {
		return grantReply{}, err
	}
	if _, err := s.store().Replica(id); err == nil || forWrite || !c.hasQueuedWrite() {
		return s.acquireLease(ctx, id, forWrite)
	}
	g, first := s.leaseGroups.join(id)
	if first {
		if s.leaseGroups.depart(g); len(g.chunks) == 1 {
			defer close(g.done)
			return s.acquireLease(ctx, id, forWrite)
		}
		g.grants = s.acquireLeases(ctx, g.chunks)
		close(g.done)
	}
	<-g.done
	if grant, ok := g.grants[id]; ok {
		return grant, nil
	}
	return s.acquireLease(ctx, id, forWrite)
}

// acquireLeases asks for the leases of several new chunks, and returns those that were granted.
func (s *Server) acquireLeases(ctx context.Context, chunks []uint64) map[dfs.ChunkID]grantReply {
	sentAt := s.boot.Now()
	reply, err := askLeader(ctx, s, func(ctx context.Context, conn grpc.ClientConnInterface) (*dfsv1.AcquireLeaseReply, error) {
		return dfsv1.NewClusterClient(conn).AcquireLease(ctx, &dfsv1.AcquireLeaseRequest{Server: uint64(s.ID()), NewChunks: chunks})
	})
	if err != nil {
		s.log.Debug("cannot acquire a group of leases; asking for each", "chunks", len(chunks), "error", err)
		return nil
	}
	grants := make(map[dfs.ChunkID]grantReply, len(chunks))
	for _, r := range reply.GetGranted() {
		if grant, err := s.parseGrant(r, sentAt); err == nil {
			grants[grant.cfg.chunk] = grant
		}
	}
	return grants
}
