package master

import (
	"cmp"
	"context"
	"errors"

	"google.golang.org/grpc"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	"dfs/master/internal/access/pki"
	"dfs/master/internal/service/group"
	dfsv1 "dfs/proto/dfs/v1"
)

// clusterService serves dfs.v1.Cluster to chunkservers and other masters. Package replicas handles
// the calls, except for what concerns file ends and the group of masters.
type clusterService struct {
	dfsv1.UnimplementedClusterServer
	*Master
}

func (s clusterService) Heartbeat(stream grpc.BidiStreamingServer[dfsv1.HeartbeatRequest, dfsv1.HeartbeatReply]) error {
	ctx := stream.Context()
	l, err := s.lead()
	if err != nil {
		return err
	}
	if err := s.group.CheckDeployment(ctx); err != nil {
		return err
	}
	all, err := s.group.Masters()
	if err == nil {
		err = l.group.LearnFromChunkserver(ctx, all)
	}
	if err == nil {
		err = l.replicas.Reports.Heartbeat(stream)
	}
	return l.confirmRefusal(ctx, err)
}

func (s clusterService) ReportChunks(stream grpc.ClientStreamingServer[dfsv1.ChunkReport, dfsv1.ChunkReportReply]) error {
	l, err := s.lead()
	if err != nil {
		return err
	}
	return l.confirmRefusal(stream.Context(), l.replicas.Reports.ReportChunks(stream))
}

func (s clusterService) ReportListing(ctx context.Context, r *dfsv1.ReportListingRequest) (*dfsv1.ReportListingReply, error) {
	l, err := s.lead()
	if err != nil {
		return nil, err
	}
	return &dfsv1.ReportListingReply{}, l.confirmRefusal(ctx, l.replicas.Reports.ReportListing(ctx, r))
}

func (s clusterService) ReplicaCopied(ctx context.Context, r *dfsv1.ReplicaCopiedRequest) (*dfsv1.ReplicaCopiedReply, error) {
	l, err := s.lead()
	if err != nil {
		return nil, err
	}
	reply, err := l.replicas.Repairer.ReplicaCopied(ctx, r)
	return reply, l.confirmRefusal(ctx, err)
}

func (s clusterService) AcquireLease(ctx context.Context, r *dfsv1.AcquireLeaseRequest) (*dfsv1.AcquireLeaseReply, error) {
	l, err := s.lead()
	if err != nil {
		return nil, err
	}
	reply, refusal := l.grantLeases(ctx, r)
	if _, err := l.ReadBarrier(ctx); err != nil {
		return nil, l.unlessFailed(err)
	}
	if err := s.leads(l); err != nil {
		return nil, err // a later term would not know of the lease, and may know of further chunks
	}
	return reply, refusal
}

// grantLeases grants the lease on a request's chunk, or the leases on those of its new chunks that
// are unused. It leaves out the others, which might keep the whole group waiting.
func (l *leader) grantLeases(ctx context.Context, r *dfsv1.AcquireLeaseRequest) (*dfsv1.AcquireLeaseReply, error) {
	server, group := dfs.ServerID(r.GetServer()), r.GetNewChunks()
	switch {
	case len(group) == 0:
		return l.grantLease(ctx, server, dfs.ChunkID(r.GetChunk()), r.GetForWrite())
	case len(group) > dfs.LeasesPerCall:
		return nil, dfserr.Errorf(dfserr.ErrTooBig, "a request for %d leases, the limit is %d", len(group), dfs.LeasesPerCall)
	}
	reply := &dfsv1.AcquireLeaseReply{}
	for _, chunk := range group {
		if !l.replicas.Configs.Unused(dfs.ChunkID(chunk)) {
			continue
		}
		if lease, err := l.grantLease(ctx, server, dfs.ChunkID(chunk), false); err == nil { // the server gets the error when it asks alone
			reply.Granted = append(reply.Granted, lease)
		}
	}
	return reply, nil
}

// grantLease grants a chunk's write lease, and says where appends may go.
func (l *leader) grantLease(ctx context.Context, server dfs.ServerID, chunk dfs.ChunkID, forWrite bool) (*dfsv1.AcquireLeaseReply, error) {
	reply, record, err := l.replicas.Configs.AcquireLease(ctx, server, chunk, forWrite)
	if err != nil {
		return nil, err
	}
	if reply.AppendFrom, reply.NoAppend, err = l.meta.AppendsAt(&record); err != nil {
		return nil, err
	}
	return reply, nil
}

func (s clusterService) Announce(ctx context.Context, r *dfsv1.AnnounceRequest) (*dfsv1.AnnounceReply, error) {
	if r.GetRecord() == nil || r.GetMaster() == 0 {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "a master announced itself without an id or a record")
	}
	if err := s.checkOrigin(ctx, r.GetClusterId()); err != nil {
		return nil, err
	}
	r.Record.Addr, r.Record.RaftAddr = group.AtHost(r.GetRecord().GetAddr(), group.CallerAddr(ctx)), group.AtHost(r.GetRecord().GetRaftAddr(), group.CallerAddr(ctx))
	reply, err := forwardDirect(ctx, s.Master, r, groupOf, (*group.Leader).Admit)
	if errors.Is(err, dfserr.ErrNotLeader) {
		err = s.group.AnswerAnnouncement(group.FormatID(r.GetMaster()), r.GetRecord())
	}
	return reply, err
}

func (s clusterService) Ping(ctx context.Context, r *dfsv1.PingRequest) (*dfsv1.PingReply, error) {
	server := dfs.ServerID(r.GetServer())
	if err := cmp.Or(pki.CheckServerIdentity(ctx, server), s.checkOrigin(ctx, r.GetClusterId())); err != nil {
		return nil, err
	}
	s.group.Pinged(server)
	return &dfsv1.PingReply{}, nil
}

func (s clusterService) Survey(ctx context.Context, r *dfsv1.SurveyRequest) (*dfsv1.SurveyReply, error) {
	if err := s.checkOrigin(ctx, r.GetClusterId()); err != nil {
		return nil, err
	}
	return &dfsv1.SurveyReply{Vitals: s.group.ExchangeVitals(r.GetVitals())}, nil
}

func (s clusterService) ReportUnreachable(ctx context.Context, _ *dfsv1.ReportUnreachableRequest) (*dfsv1.ReportUnreachableReply, error) {
	s.group.RecordStranded(rpc.CallerAddr(ctx))
	return &dfsv1.ReportUnreachableReply{}, nil
}

// checkOrigin rejects a server of another cluster or deployment.
func (s clusterService) checkOrigin(ctx context.Context, cluster uint64) error {
	if dfs.ClusterID(cluster) != s.ClusterID() {
		return dfserr.Errorf(dfserr.ErrWrongCluster, "a server of cluster %s called a master of cluster %s", dfs.ClusterID(cluster), s.ClusterID())
	}
	return s.group.CheckDeployment(ctx)
}
