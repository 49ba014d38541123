package callauth

import (
	"context"

	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/internal/permission"
	"dfs/master/fsm"
	"dfs/master/internal/access/pki"
	dfsv1 "dfs/proto/dfs/v1"
)

// What a provisioner may do beyond any other client that is confined to its subtree
// (docs/design/security.md#provisioners). The table of methods has already kept other clients from
// the calls about quotas and tokens.

// Provisions reports whether the sender of a call is a provisioner that may manage the quota and
// the snapshots of a directory. That excludes the top of its subtree, where administrators set
// theirs.
//
// The handler passes the directory that it has resolved in v. If Authorize resolved the path
// instead, the provisioner could redirect it with a symbolic link before the handler ran.
func Provisions(ctx context.Context, v *fsm.View, c *dfsv1.Caller, dir dfs.InodeID) bool {
	peer := pki.PeerOf(ctx)
	if !peer.IsProvisioner() || c.GetUid() != 0 {
		return false
	}
	who := permission.Caller{Within: peer.Path()}
	limit, err := namespace.LimitOf(v, who)
	if err == nil {
		_, _, err = namespace.ResolveToUse(v, who, namespace.Ref{Inode: dir})
	}
	return err == nil && dir != limit.Dir()
}

// checkProvisionerToken returns an error unless a token gives less access than its maker has, under
// names that begin with the maker's.
func checkProvisionerToken(v *auth.Peer, r *dfsv1.MakeTokenRequest) error {
	users, err := auth.ParseUsers(r.GetUsers())
	if err != nil {
		return err
	}
	deeper, overlap := dfs.Narrower(users.Path, v.Path())
	if r.GetRole() == string(auth.Client) && r.GetNamePrefix() == v.Identity.ID && overlap && deeper == users.Path && !users.Gateway && !r.GetProvisioner() && !r.GetMirror() {
		return nil
	}
	return dfserr.Errorf(dfserr.ErrNoAccess,
		"provisioner %s can create only tokens for clients with the name prefix %s that are confined to %q, and are neither gateways nor provisioners",
		v.Identity.ID, v.Identity.ID, v.Path())
}

// MaySeeToken reports whether the sender of a call may list a token.
func MaySeeToken(ctx context.Context, t *dfsv1.TokenRecord) bool {
	peer := pki.PeerOf(ctx)
	return !peer.IsProvisioner() || t.GetMaker() == dfs.MemberName(string(auth.Client), peer.Identity.ID)
}
