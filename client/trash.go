package client

import (
	"context"
	"time"

	"dfs/internal/async"
	dfsv1 "dfs/proto/dfs/v1"
)

// TrashInterval returns the cluster setting trash_interval, which is how long `dfs rm` keeps files
// in the trash. It is 0 if the trash is off, or the leader's release has none. Any client may ask.
// Client.Remove and Client.RemoveAll never use the trash.
func (a Admin) TrashInterval(ctx context.Context) (time.Duration, error) {
	reply, err := ask(ctx, a.c, dfsv1.MasterClient.StatFs, &dfsv1.StatFsRequest{})
	return time.Duration(reply.GetTrashIntervalNs()), err
}

// CheckDiscard reports whether the caller may put a tree into a trash, which the leader empties as
// root. The error is ErrPermission or ErrNotPermitted if the tree has a directory that the caller
// may not list, or another user's that it may not empty. It is ErrNotEmpty if the tree has
// snapshots. For root it checks nothing; for others it reads the whole tree, and changes nothing.
func (c *Client) CheckDiscard(ctx context.Context, path string) error {
	if c.CountsAs(Caller{UID: c.caller.GetUid()}).UID == 0 {
		return nil
	}
	top, err := c.Peek(ctx, path, true)
	if err != nil || !top.IsDir() {
		return err
	}
	return pathErr("discard", path, removal{c: c, slots: make(async.Slots, removalsAtOnce), lenient: true}.check(ctx, top))
}
