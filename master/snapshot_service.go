package master

import (
	"context"

	"google.golang.org/grpc"

	"dfs/internal/rpc"
	"dfs/master/internal/service/snapshots"
	dfsv1 "dfs/proto/dfs/v1"
)

// The methods of masterService for snapshots.

func (s masterService) CreateSnapshot(ctx context.Context, r *dfsv1.CreateSnapshotRequest) (*dfsv1.CreateSnapshotReply, error) {
	return forward(ctx, s.Master, r, snapshotsOf, (*snapshots.Service).CreateSnapshot)
}

func (s masterService) DeleteSnapshot(ctx context.Context, r *dfsv1.DeleteSnapshotRequest) (*dfsv1.DeleteSnapshotReply, error) {
	return forward(ctx, s.Master, r, snapshotsOf, (*snapshots.Service).DeleteSnapshot)
}

func (s masterService) RenameSnapshot(ctx context.Context, r *dfsv1.RenameSnapshotRequest) (*dfsv1.RenameSnapshotReply, error) {
	return forward(ctx, s.Master, r, snapshotsOf, (*snapshots.Service).RenameSnapshot)
}

func (s masterService) ListSnapshots(ctx context.Context, r *dfsv1.ListSnapshotsRequest) (*dfsv1.ListSnapshotsReply, error) {
	return forward(ctx, s.Master, r, snapshotsOf, (*snapshots.Service).ListSnapshots)
}

func (s masterService) MeasureSnapshots(ctx context.Context, r *dfsv1.MeasureSnapshotsRequest) (*dfsv1.MeasureSnapshotsReply, error) {
	return forward(ctx, s.Master, r, snapshotsOf, (*snapshots.Service).MeasureSnapshots)
}

func (s masterService) ListSnapshotDirs(ctx context.Context, r *dfsv1.ListSnapshotDirsRequest) (*dfsv1.ListSnapshotDirsReply, error) {
	return forward(ctx, s.Master, r, snapshotsOf, (*snapshots.Service).ListSnapshotDirs)
}

func (s masterService) DiffSnapshots(r *dfsv1.DiffSnapshotsRequest, stream grpc.ServerStreamingServer[dfsv1.DiffSnapshotsReply]) error {
	var call snapshots.DiffCall
	defer call.Close()
	compute := func(service *snapshots.Service, ctx context.Context, r *dfsv1.DiffSnapshotsRequest) (*snapshots.Diff, error) {
		return call.Compute(ctx, service, r)
	}
	diff, err := forward(stream.Context(), s.Master, r, snapshotsOf, compute)
	if err != nil {
		return err
	}
	return diff.Send(stream.Send)
}

func (s masterService) AdoptChunks(ctx context.Context, r *dfsv1.AdoptChunksRequest) (*dfsv1.AdoptChunksReply, error) {
	return forward(ctx, s.Master, r, snapshotsOf, (*snapshots.Service).AdoptChunks)
}

func (s masterService) AllowSnapshots(ctx context.Context, r *dfsv1.AllowSnapshotsRequest) (*dfsv1.AllowSnapshotsReply, error) {
	return forward(ctx, s.Master, r, snapshotsOf, (*snapshots.Service).AllowSnapshots)
}

func (s masterService) ScheduleSnapshots(ctx context.Context, r *dfsv1.ScheduleSnapshotsRequest) (*dfsv1.ScheduleSnapshotsReply, error) {
	return forward(ctx, s.Master, r, snapshotsOf, (*snapshots.Service).ScheduleSnapshots)
}

func (s masterService) ChangeMirror(ctx context.Context, r *dfsv1.ChangeMirrorRequest) (*dfsv1.ChangeMirrorReply, error) {
	return forward(ctx, s.Master, r, snapshotsOf, (*snapshots.Service).ChangeMirror)
}

func (s masterService) ListMirrors(ctx context.Context, r *dfsv1.ListMirrorsRequest) (*dfsv1.ListMirrorsReply, error) {
	return forward(ctx, s.Master, r, snapshotsOf, (*snapshots.Service).ListMirrors)
}

// auditOwn logs something that the leader has done by itself, as if a client had sent the request.
func (m *Master) auditOwn(ctx context.Context, request, reply any) {
	if m.audit != nil {
		m.audit.Call(ctx, rpc.Answered{Request: request, Reply: reply}, m.authority)
	}
}
