package chunkserver

import (
	"context"
	"sync/atomic"
	"time"

	"dfs/chunkserver/store"
	"dfs/internal/async"
	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// listingInterval is how often a server reports its progress in listing its disks.
const listingInterval = 2 * time.Second

// listDisks opens the store, which takes minutes with millions of replicas on hard disks. Meanwhile
// it reports its progress to the leader, which then does not replace those replicas.
func (s *Server) listDisks(ctx context.Context, opts store.Options) (*store.Store, error) {
	opts.Listed = new(atomic.Int64)
	listing, cancel := context.WithTimeout(s.ctx, dfs.MaxListing)
	defer cancel()
	s.start(func() {
		for reported := int64(0); async.Sleep(listing, listingInterval) == nil; {
			if n := opts.Listed.Load(); n > reported {
				reported = n
				if err := s.masters.Try(listing, s.reportListing); err != nil {
					s.log.Debug("cannot report the listing of the disks", "error", err)
				}
			}
		}
	})
	return store.Open(ctx, s.cfg.Disks, opts)
}

func (s *Server) reportListing(ctx context.Context, master string) error {
	ctx, cancel := context.WithTimeout(ctx, heartbeatTimeout)
	defer cancel()
	conn, err := s.control.GetUp(ctx, master, 0)
	if err == nil {
		_, err = dfsv1.NewClusterClient(conn).ReportListing(ctx, &dfsv1.ReportListingRequest{Server: uint64(s.ID()), ClusterId: uint64(s.clusterID())})
	}
	return err
}
