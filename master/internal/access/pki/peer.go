package pki

import (
	"context"

	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
)

// PeerOf returns the sender of a call, or nil for the master's own.
func PeerOf(ctx context.Context) *auth.Peer {
	v, _ := rpc.Caller(ctx).(*auth.Peer)
	return v
}

// CheckServerIdentity returns an error if the caller uses the id of a chunkserver that it is not.
func CheckServerIdentity(ctx context.Context, id dfs.ServerID) error {
	v := PeerOf(ctx)
	if v == nil || v.Plain || v.Identity.Role == auth.Chunkserver && v.Identity.ID == id.String() {
		return nil
	}
	return dfserr.Errorf(dfserr.ErrNoAccess, "%s %s is not allowed to act as chunkserver %s", v.Identity.Role, v.Identity.ID, id)
}

// PeerUsers returns the users for which the sender of a call may act, and its limits.
func PeerUsers(ctx context.Context) auth.Users {
	if v := PeerOf(ctx); v != nil {
		return v.Users
	}
	return auth.Users{}
}
