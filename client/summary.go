package client

import (
	"context"
	"errors"

	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// Summary has the totals of a tree, including its top. A file with several names counts once.
type Summary struct {
	Directories int64
	Files       int64 // everything that is not a directory
	Length      int64 // of the regular files, in bytes, including holes
	Space       int64 // the same, each times its replication
	Quota       Quota // of the top directory itself; its Path is empty
}

// Sums returns the totals of a directory's tree in one call, whatever its size. If ok is false,
// only Quota is set, and the tree must be walked: it has hard links, the cluster has not counted it
// yet, or it is above the directory to which the client is confined.
func (c *Client) Sums(ctx context.Context, path string) (s Summary, ok bool, err error) {
	r, err := ref(ctx, path, false)
	if err != nil {
		return s, false, pathErr("summary", path, err)
	}
	reply, err := ask(ctx, c, dfsv1.MasterClient.Summary, &dfsv1.SummaryRequest{Caller: c.caller, Ref: r})
	if errors.Is(err, dfserr.ErrUnsupported) { // the leader is of an earlier release
		err = nil
	}
	s = Summary{reply.GetDirectories(), reply.GetFiles(), reply.GetLength(), reply.GetSpace(), quotaOf(reply.GetQuota())}
	return s, reply.GetExact(), pathErr("summary", path, err)
}
