package replicas

import (
	"context"
	"time"

	"google.golang.org/grpc"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"
)

// Calls to chunkservers. Each has a deadline of its own below the caller's, so that one slow server
// costs a bounded time.
const (
	statTimeout     = 2 * time.Second
	activateTimeout = 15 * time.Second
	copyTimeout     = 5 * time.Second // to accept the order; the copying itself is watched by the repairer
	deleteTimeout   = 10 * time.Second
	fenceTimeout    = 2 * time.Second
	probeTimeout    = time.Second
	verifyTimeout   = 2 * time.Minute // for the largest chunk on a slow disk
)

// chunkClient returns a client for calls to a chunkserver, which are given up when that has
// stopped. ErrUnavailable when its address is not known.
func (rs *Replicas) chunkClient(id dfs.ServerID) (dfsv1.ChunkClient, error) {
	conn, err := rs.chunkConn(id)
	if err != nil {
		return nil, err
	}
	return dfsv1.NewChunkClient(rs.detector.Over(conn, id)), nil
}

func (rs *Replicas) chunkConn(id dfs.ServerID) (*rpc.CallConn, error) {
	s, ok := rs.fleet.lookup(id)
	if !ok || s.Addr == "" {
		return nil, dfserr.Errorf(dfserr.ErrUnavailable, "chunkserver %s has not registered", id)
	}
	return rs.cfg.Pool.GetCalls(s.Addr, id)
}

// probe opens a fresh connection to a chunkserver. rpc.IsRefused of the error means that its
// process is gone: nothing listens at its address, or another server does.
func (rs *Replicas) probe(ctx context.Context, id dfs.ServerID, addr string) error {
	if err := rs.cfg.Pool.Probe(ctx, addr); err != nil {
		return err
	}
	conn, err := rs.cfg.Pool.GetServer(addr, id)
	if err != nil {
		return err
	}
	if err := ping(ctx, conn); rpc.IsRefused(err) {
		return err
	}
	return nil // whatever else it says, somebody is there
}

// ping asks a chunkserver whether it is there: about no chunk, which needs neither disk nor locks.
// Any answer is one (rpc.Answers).
func ping(ctx context.Context, conn grpc.ClientConnInterface) error {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	_, err := dfsv1.NewChunkClient(conn).Stat(ctx, &dfsv1.ChunkStatRequest{})
	return err
}

// statReplica asks a server about its own replica.
func (rs *Replicas) statReplica(ctx context.Context, server dfs.ServerID, chunk dfs.ChunkID) (*dfsv1.ReplicaState, error) {
	c, err := rs.chunkClient(server)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	reply, err := c.Stat(ctx, &dfsv1.ChunkStatRequest{Chunk: uint64(chunk)})
	if err != nil {
		return nil, err
	}
	return reply.GetReplica(), nil
}

// statVerified has a server read its replica and verify it, and mend it if that is asked for, and
// returns what it then says about it.
func (rs *Replicas) statVerified(ctx context.Context, server dfs.ServerID, chunk dfs.ChunkID, repairInPlace bool) (*dfsv1.ReplicaState, error) {
	c, err := rs.chunkClient(server)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, verifyTimeout)
	defer cancel()
	reply, err := c.Stat(ctx, &dfsv1.ChunkStatRequest{Chunk: uint64(chunk), Verify: true, Mend: repairInPlace})
	if err != nil {
		return nil, err
	}
	return reply.GetReplica(), nil
}

// activate has the primary of a configuration bring all its replicas into step, those that are
// doubtful in any case.
func (rs *Replicas) activate(ctx context.Context, config *dfsv1.ChunkConfig, suspects []process) (*dfsv1.ReplicaState, error) {
	if len(config.GetReplicas()) == 0 {
		return nil, dfserr.Errorf(dfserr.ErrNoReplica, "activate chunk %s", dfs.ChunkID(config.GetChunk()))
	}
	c, err := rs.chunkClient(dfs.ServerID(config.GetReplicas()[0].GetServer()))
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, activateTimeout)
	defer cancel()
	req := &dfsv1.ActivateRequest{Config: rs.sealed(config)}
	for _, p := range suspects {
		req.Restarted = append(req.Restarted, uint64(p.server))
	}
	reply, err := c.Activate(ctx, req)
	if err != nil {
		return nil, err
	}
	return reply.GetReplica(), nil
}

// copyReplica orders target to copy a chunk from source.
func (rs *Replicas) copyReplica(ctx context.Context, target dfs.ServerID, config *dfsv1.ChunkConfig, source dfs.ServerID) error {
	c, err := rs.chunkClient(target)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, copyTimeout)
	defer cancel()
	req := &dfsv1.CopyReplicaRequest{Config: config, Source: uint64(source)}
	if rs.cfg.Permits != nil {
		req.Permit = rs.cfg.Permits.Copy(dfs.ChunkID(config.GetChunk()), target, source)
	}
	_, err = c.CopyReplica(ctx, req)
	return err
}

// replicaItem names a replica that is to go: one with a higher version is kept.
type replicaItem struct {
	chunk   dfs.ChunkID
	version dfs.Version
}

// removal says what becomes of replicas that are not wanted.
type removal uint8

const (
	deleteNow    removal = iota
	deleteLazily         // or when the setting garbage_grace is over; they count as free
	fenceOnly            // they are not served, and stay
)

// deleteReplicas has a server delete replicas, or what else how says, and returns those that it
// says are done.
func (rs *Replicas) deleteReplicas(ctx context.Context, server dfs.ServerID, items []replicaItem, how removal) (map[dfs.ChunkID]bool, error) {
	c, err := rs.chunkClient(server)
	if err != nil {
		return nil, err
	}
	timeout := deleteTimeout
	if how == fenceOnly {
		timeout = fenceTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	req := &dfsv1.DeleteReplicasRequest{FenceOnly: how == fenceOnly, Items: make([]*dfsv1.DeleteReplicasRequest_Item, len(items))}
	for i, it := range items {
		req.Items[i] = &dfsv1.DeleteReplicasRequest_Item{Chunk: uint64(it.chunk), Version: uint64(it.version)}
	}
	if how == deleteLazily {
		req.KeepMs = rs.Settings().GarbageGrace.Milliseconds()
	}
	reply, err := c.DeleteReplicas(ctx, req)
	if err != nil {
		return nil, err
	}
	done := make(map[dfs.ChunkID]bool, len(reply.GetDeleted()))
	for _, id := range reply.GetDeleted() {
		done[dfs.ChunkID(id)] = true
	}
	return done, nil
}
