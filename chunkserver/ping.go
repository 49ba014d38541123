package chunkserver

import (
	"context"
	"sync"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// dialInterval is how often a ping also needs a new connection, because a stateful firewall lets
// the old ones pass.
const dialInterval = 4 * dfs.PingInterval

// pingMasters calls every master of a group until the server stops. The masters count these calls
// to find out whether one of them is cut off (docs/design/masters.md).
func (s *Server) pingMasters() {
	var dialedAt sync.Map // of time.Time, by address
	for async.Sleep(s.ctx, dfs.PingInterval) == nil {
		addrs := s.masters.Addrs()
		if listed := s.masterList.Load(); listed != nil { // a configured address may be outdated
			addrs = *listed
		}
		if len(addrs) < 2 {
			continue
		}
		for _, addr := range addrs {
			s.start(func() { s.pingMaster(addr, &dialedAt) })
		}
	}
}

// pingMaster ignores failures, because the masters report them.
func (s *Server) pingMaster(addr string, dialedAt *sync.Map) {
	ctx, cancel := context.WithTimeout(s.ctx, dfs.PingInterval)
	defer cancel()
	if at, ok := dialedAt.Load(addr); !ok || time.Since(at.(time.Time)) >= dialInterval {
		if s.control.Probe(ctx, addr) != nil {
			return
		}
		dialedAt.Store(addr, time.Now())
	}
	if conn, err := s.control.Get(addr); err == nil {
		_, _ = dfsv1.NewClusterClient(conn).Ping(ctx, &dfsv1.PingRequest{Server: uint64(s.ID()), ClusterId: uint64(s.clusterID())})
	}
}
