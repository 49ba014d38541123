package client

import (
	"context"
	"time"

	dfsv1 "dfs/proto/dfs/v1"
)

// TrashInterval returns the cluster setting trash_interval, which is how long `dfs rm` keeps files
// in the trash. It is 0 if the trash is off, or the leader's release has none. Remove and RemoveAll
// never use the trash.
func (c *Client) TrashInterval(ctx context.Context) (time.Duration, error) {
	reply, err := ask(ctx, c, dfsv1.MasterClient.StatFs, &dfsv1.StatFsRequest{})
	return time.Duration(reply.GetTrashIntervalNs()), err
}
