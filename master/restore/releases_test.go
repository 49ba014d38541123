package restore

import (
	"context"
	"errors"
	"io"
	"testing"

	"google.golang.org/grpc"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// oldHeartbeats is the stream of a chunkserver from before 0.8.0, whose disks have no volume.
type oldHeartbeats struct {
	grpc.ServerStream
	ctx context.Context
}

func (s oldHeartbeats) Context() context.Context       { return s.ctx }
func (oldHeartbeats) Send(*dfsv1.HeartbeatReply) error { return io.EOF }

func (oldHeartbeats) Recv() (*dfsv1.HeartbeatRequest, error) {
	return &dfsv1.HeartbeatRequest{Server: 1, Addr: "old:1", Incarnation: 1, Disks: []*dfsv1.DiskUsage{{Dir: "/d"}}}, nil
}

func TestOldChunkserverTakesNoPart(t *testing.T) {
	inv := reportedInventory(t)
	inv.cfg.CheckIdentity = func(context.Context, dfs.ServerID) error { return nil }
	if err := inv.Heartbeat(oldHeartbeats{ctx: t.Context()}); !errors.Is(err, dfserr.ErrUnsupported) || len(inv.servers) > 0 {
		t.Errorf("the inventory has %d servers after the error %v", len(inv.servers), err)
	}
}
