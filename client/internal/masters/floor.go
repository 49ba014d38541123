package masters

import (
	"context"

	"google.golang.org/grpc"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file refuses a cluster below dfs.LevelFloor. Its masters would silently ignore parts of
// requests, and so give wrong results. Reach learns the level.

// ErrBelowFloor is the error of a call to such a cluster. It wraps ErrUnsupported.
var ErrBelowFloor = dfserr.Errorf(dfserr.ErrUnsupported,
	"this version of dfs needs apply level %d. If all masters run release 0.8.0, run 'dfs admin masters lead'. "+
		"If any is older, unmount the older mounts, stop all servers, and start them with this release", dfs.LevelFloor)

// worksBelowFloor reports whether a call is needed to connect, or to finish an upgrade. req is nil
// for a stream.
func worksBelowFloor(method string, req any) bool {
	switch method {
	case dfsv1.Master_StatFs_FullMethodName:
		return req.(*dfsv1.StatFsRequest).GetRef() == nil
	case dfsv1.Master_OpenSession_FullMethodName, dfsv1.Master_KeepAlive_FullMethodName, dfsv1.Master_CloseSession_FullMethodName,
		dfsv1.Master_ClusterReport_FullMethodName, dfsv1.Master_ListSettings_FullMethodName,
		dfsv1.Master_ListMasters_FullMethodName, dfsv1.Master_HandOver_FullMethodName, dfsv1.Master_RemoveMaster_FullMethodName:
		return true
	}
	return false
}

// checkFloor returns ErrBelowFloor for a call that the cluster's level does not allow. It asks for
// the level again before it refuses, so that a running client notices the end of an upgrade.
func (c callConn) checkFloor(ctx context.Context, method string, req any) error {
	if !c.m.belowFloor.Load() || worksBelowFloor(method, req) {
		return nil
	}
	if err := statFS(ctx, dfsv1.NewMasterClient(c)); err != nil {
		return err
	}
	if c.m.belowFloor.Load() {
		return ErrBelowFloor
	}
	return nil
}

// NewStream starts a streaming call.
func (c callConn) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	if err := c.checkFloor(ctx, method, nil); err != nil {
		return nil, err
	}
	return c.ClientConnInterface.NewStream(ctx, desc, method, opts...)
}
