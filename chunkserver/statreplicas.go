package chunkserver

import (
	"context"
	"errors"
	"time"

	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// Limits on one StatReplicas call. A slow disk shortens the reply, so the caller never times out on
// a server that makes progress.
const (
	maxStatReplicas  = 4096
	statReplicasTime = 2 * time.Second
)

// StatReplicas describes this server's replicas of the first chunks of the request, for a master
// that is being restored. The state of a replica that is missing, unreadable or on a failed disk is
// empty. Any other error ends the reply, or fails the call if it concerns the first chunk.
func (h *handlers) StatReplicas(ctx context.Context, req *dfsv1.StatReplicasRequest) (*dfsv1.StatReplicasReply, error) {
	reply := &dfsv1.StatReplicasReply{}
	began := time.Now()
	for i, id := range req.GetChunks() {
		one, err := h.Stat(ctx, &dfsv1.ChunkStatRequest{Chunk: id})
		switch {
		case err == nil:
			reply.Replicas = append(reply.Replicas, one.GetReplica())
		case errors.Is(err, dfserr.ErrNotExist), errors.Is(err, dfserr.ErrCorrupt), errors.Is(err, dfserr.ErrDiskFailed):
			reply.Replicas = append(reply.Replicas, &dfsv1.ReplicaState{})
		case i == 0:
			return nil, err
		default:
			return reply, nil
		}
		if i+1 == maxStatReplicas || time.Since(began) > statReplicasTime {
			break
		}
	}
	return reply, nil
}
