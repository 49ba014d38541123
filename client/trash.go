package client

import (
	"context"
	"time"

	dfsv1 "dfs/proto/dfs/v1"
)

// TrashInterval returns the cluster setting trash_interval, which is how long `dfs rm` keeps files
// in the trash. It is 0 if the trash is off, or the leader's release has none. Any client may ask.
// Client.Remove and Client.RemoveAll never use the trash.
func (a Admin) TrashInterval(ctx context.Context) (time.Duration, error) {
	reply, err := ask(ctx, a.c, dfsv1.MasterClient.StatFs, &dfsv1.StatFsRequest{})
	return time.Duration(reply.GetTrashIntervalNs()), err
}
