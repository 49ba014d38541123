package chunkcalls

import (
	"context"
	"time"

	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file has the calls that convert a chunk. Each returns when its work is done.

// convertTimeout bounds such a call for each dfs.DefaultChunkSize of the chunk.
const convertTimeout = 5 * time.Minute

// convert makes a call that reads or writes up to length bytes.
func (ca *Caller) convert(ctx context.Context, server dfs.ServerID, length int64, call func(context.Context, dfsv1.ChunkClient) error) error {
	c, err := ca.Client(server)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, convertTimeout*time.Duration(1+length/dfs.DefaultChunkSize))
	defer cancel()
	return call(ctx, c)
}

// DescribeStripe has a server compute the checksums of a new stripe from its replica.
func (ca *Caller) DescribeStripe(ctx context.Context, server dfs.ServerID, req *dfsv1.DescribeStripeRequest) (stripe *dfsv1.Stripe, err error) {
	err = ca.convert(ctx, server, dfs.DefaultChunkSize, func(ctx context.Context, c dfsv1.ChunkClient) (err error) {
		stripe, err = c.DescribeStripe(ctx, req)
		return err
	})
	return stripe, err
}

// BuildFragment has a server store and verify a fragment.
func (ca *Caller) BuildFragment(ctx context.Context, server dfs.ServerID, req *dfsv1.BuildFragmentRequest) error {
	return ca.convert(ctx, server, req.GetStripe().GetLength(), func(ctx context.Context, c dfsv1.ChunkClient) error {
		_, err := c.BuildFragment(ctx, req)
		return err
	})
}

// Decode has a server store and verify a replica of a coded chunk. config comes from ForReader.
// lost means that the replica has lost blocks.
func (ca *Caller) Decode(ctx context.Context, server dfs.ServerID, req *dfsv1.DecodeChunkRequest) (lost bool, err error) {
	err = ca.convert(ctx, server, req.GetConfig().GetStripe().GetLength(), func(ctx context.Context, c dfsv1.ChunkClient) error {
		reply, err := c.DecodeChunk(ctx, req)
		lost = reply.GetLostBlocks()
		return err
	})
	return lost, err
}

// RenewReplica has a server raise the version of a stray.
func (ca *Caller) RenewReplica(ctx context.Context, server dfs.ServerID, id dfs.ChunkID, version dfs.Version) error {
	return ca.convert(ctx, server, 0, func(ctx context.Context, c dfsv1.ChunkClient) error {
		_, err := c.RenewReplica(ctx, &dfsv1.RenewReplicaRequest{Chunk: uint64(id), Version: uint64(version)})
		return err
	})
}

// MarkFormer has a server record in its fragment that the stripe is being decoded. Release 0.8.0
// records nothing.
func (ca *Caller) MarkFormer(ctx context.Context, server dfs.ServerID, stripe dfs.ChunkID, version dfs.Version) error {
	return ca.convert(ctx, server, 0, func(ctx context.Context, c dfsv1.ChunkClient) error {
		_, err := c.RenewReplica(ctx, &dfsv1.RenewReplicaRequest{Chunk: uint64(stripe), Version: uint64(version), Former: true})
		return err
	})
}

// Sources returns the addresses of servers, with permits for reader to read their logs with an id.
func (ca *Caller) Sources(id dfs.ChunkID, reader dfs.ServerID, servers []dfs.ServerID) []*dfsv1.ServerAddr {
	config := &dfsv1.ChunkConfig{}
	for _, s := range servers {
		config.Replicas = append(config.Replicas, &dfsv1.ServerAddr{Server: uint64(s)})
	}
	ca.fleet.Fill(config)
	ca.permit(config.GetReplicas(), id, reader)
	return config.GetReplicas()
}

// ForReader adds the permits with which a chunkserver reads the fragments of a coded configuration.
func (ca *Caller) ForReader(config *dfsv1.ChunkConfig, reader dfs.ServerID) *dfsv1.ChunkConfig {
	ca.permit(config.GetReplicas(), dfs.ChunkID(config.GetStripe().GetId()), reader)
	return config
}

func (ca *Caller) permit(sources []*dfsv1.ServerAddr, id dfs.ChunkID, reader dfs.ServerID) {
	if ca.permits == nil {
		return
	}
	for _, s := range sources {
		s.Permit = ca.permits.Copy(id, reader, dfs.ServerID(s.GetServer()))
	}
}
