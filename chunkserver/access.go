package chunkserver

import (
	"context"

	"dfs/internal/async"
	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// accessRecords keeps the masters' access record for a restore (docs/design/security.md). The
// server can neither read nor make one.
type accessRecords struct {
	dfsv1.UnimplementedAccessRecordsServer
	srv  *Server
	busy async.Slots // held while a record is being stored
}

// StoreAccess keeps a newer record, because a deposed leader's call may arrive late.
func (a *accessRecords) StoreAccess(ctx context.Context, r *dfsv1.SealedAccess) (*dfsv1.StoreAccessReply, error) {
	if err := a.busy.Take(ctx); err != nil {
		return nil, err
	}
	defer a.busy.Release()
	index, sealed := a.srv.store().LoadAccess()
	if index <= dfs.Index(r.GetIndex()) {
		index, sealed = dfs.Index(r.GetIndex()), r.GetSealed()
	}
	// Even a record that a disk has is written again, because a crash may have left it unsynced.
	return &dfsv1.StoreAccessReply{}, a.srv.store().StoreAccess(index, sealed)
}

func (a *accessRecords) LoadAccess(context.Context, *dfsv1.LoadAccessRequest) (*dfsv1.SealedAccess, error) {
	index, sealed := a.srv.store().LoadAccess()
	return &dfsv1.SealedAccess{Index: uint64(index), Sealed: sealed}, nil
}
