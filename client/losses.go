package client

import (
	"cmp"
	"context"
	"time"

	dfsv1 "dfs/proto/dfs/v1"
)

// Loss describes a file that has lost writes in a power failure or a revert.
type Loss struct {
	Path  string
	Inode InodeID
	At    time.Time // when the leader accepted the file's latest loss
	// OldSize and Size are the recorded sizes in bytes, before and just after the loss. A file that
	// was still open may have been longer than OldSize.
	OldSize, Size int64
	Inside        bool // below Size, the file has holes or earlier bytes in place of lost writes
}

// Losses calls each for every name of the files at or below path that have lost writes, directory
// by directory. An error from each stops it. A file is listed until it is deleted, replaced,
// truncated to size 0, or cleared with [Admin.ClearLosses]. One that is renamed meanwhile may be
// skipped or listed twice.
func (a Admin) Losses(ctx context.Context, path string, each func(Loss) error) error {
	r, err := ref(ctx, path, false)
	var after *dfsv1.LossCursor
	for more := true; more && err == nil; more = after != nil {
		var reply *dfsv1.ListLossesReply
		reply, err = ask(ctx, a.c, dfsv1.MasterClient.ListLosses, &dfsv1.ListLossesRequest{Caller: a.c.caller, Ref: r, After: after})
		for _, l := range reply.GetLosses() {
			loss := Loss{
				Path: cmp.Or(string(l.GetPath()), path), Inode: InodeID(l.GetInode()), At: time.Unix(0, l.GetTimeNs()),
				OldSize: l.GetOldLength(), Size: l.GetLength(), Inside: l.GetInside(),
			}
			if err := each(loss); err != nil {
				return err
			}
		}
		after = reply.GetNext()
	}
	return pathErr("losses", path, err)
}

// ClearLosses acknowledges the losses that [Admin.Losses] lists for a path, so that they no longer
// appear there or in the cluster's health. It changes no file, and a writer still gets its error.
// It returns the number of files, which is too low if the call had to be repeated.
func (a Admin) ClearLosses(ctx context.Context, path string) (files int64, err error) {
	r, err := ref(ctx, path, false)
	if err != nil {
		return 0, pathErr("losses", path, err)
	}
	reply, err := ask(ctx, a.c, dfsv1.MasterClient.ClearLosses, &dfsv1.ClearLossesRequest{Caller: a.c.caller, Ref: r})
	return reply.GetFiles(), pathErr("losses", path, err)
}
