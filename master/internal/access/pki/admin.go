package pki

import (
	"context"

	"dfs/internal/auth"
	dfsv1 "dfs/proto/dfs/v1"
)

// IsAdmin reports whether a call comes from an administrator, or from a gateway that acts for root
// and may do so everywhere. In a cluster without certificates, root and the servers' user are
// administrators.
func IsAdmin(ctx context.Context, c *dfsv1.Caller) bool {
	peer := PeerOf(ctx)
	switch {
	case len(c.GetWithin()) > 0 || IsOrdinary(c):
		return false
	case peer == nil || peer.Plain || peer.Identity.Role == auth.Admin:
		return true
	}
	return peer.Users.Gateway && peer.Users.Everybody() && peer.Users.Path == "" && c.GetUid() == 0
}

// IsOrdinary reports whether a gateway makes a call for a user who is no administrator, whatever
// the gateway's own login allows.
func IsOrdinary(c *dfsv1.Caller) bool {
	return c.GetUnprivileged() || c.GetKey() != "" && c.GetUid() != 0
}
