package client

import (
	"context"

	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// FSStats describes the cluster's space and content. Capacity, Free and Used are sums over the
// disks of live chunkservers.
type FSStats struct {
	Capacity, Free, Used int64 // bytes
	Inodes, Chunks       int64
	DataBytes            int64 // sum of file lengths
	ACLs                 bool  // some file or directory has had an ACL
}

// Usable returns the capacity and the free space in bytes of files with the default number of
// replicas, as df shows them on a mount. Space that other programs use on the disks is in neither.
func (s FSStats) Usable() (capacity, free int64) {
	return (s.Used + s.Free) / dfs.DefaultReplication, s.Free / dfs.DefaultReplication
}

func statsOf(r *dfsv1.StatFsReply) FSStats {
	return FSStats{
		Capacity: r.GetCapacityBytes(), Free: r.GetFreeBytes(), Used: r.GetUsedBytes(),
		Inodes: r.GetInodes(), Chunks: r.GetChunks(), DataBytes: r.GetDataBytes(), ACLs: r.GetAcls(),
	}
}

// StatFS returns the cluster's totals.
func (c *Client) StatFS(ctx context.Context) (FSStats, error) {
	reply, err := ask(ctx, c, dfsv1.MasterClient.StatFs, &dfsv1.StatFsRequest{AwaitChunkservers: true})
	return statsOf(reply), err
}
