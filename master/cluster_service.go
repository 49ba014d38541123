package master

import (
	"context"

	"google.golang.org/grpc"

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
	defer s.legacy.track(ctx)()
	l, err := s.lead()
	if err != nil {
		return err
	}
	if err := s.checkDeployment(ctx); err != nil {
		return err
	}
	all, err := s.masters()
	if err == nil {
		err = l.learnFromChunkserver(ctx, all)
	}
	if err == nil {
		err = l.replicas.Heartbeat(stream)
	}
	return l.confirmRefusal(ctx, err)
}

func (s clusterService) ReportChunks(stream grpc.ClientStreamingServer[dfsv1.ChunkReport, dfsv1.ChunkReportReply]) error {
	l, err := s.lead()
	if err != nil {
		return err
	}
	return l.confirmRefusal(stream.Context(), l.replicas.ReportChunks(stream))
}

func (s clusterService) ReplicaCopied(ctx context.Context, r *dfsv1.ReplicaCopiedRequest) (*dfsv1.ReplicaCopiedReply, error) {
	l, err := s.lead()
	if err != nil {
		return nil, err
	}
	reply, err := l.replicas.ReplicaCopied(ctx, r)
	return reply, l.confirmRefusal(ctx, err)
}

func (s clusterService) AcquireLease(ctx context.Context, r *dfsv1.AcquireLeaseRequest) (*dfsv1.AcquireLeaseReply, error) {
	l, err := s.lead()
	if err != nil {
		return nil, err
	}
	reply, record, err := l.replicas.AcquireLease(ctx, r)
	if err != nil {
		return nil, l.confirmRefusal(ctx, err)
	}
	if reply.AppendFrom, reply.NoAppend, err = l.appendsAt(&record); err != nil {
		return nil, err
	}
	if _, err := l.node.ReadBarrier(ctx); err != nil {
		return nil, l.unlessFailed(err)
	}
	return reply, s.leads(l) // a later term would not know of the lease
}
