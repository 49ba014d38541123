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

// A mirror login is read-only, but takes and deletes snapshots of its own. The right is in the
// member's record and not in its certificate, so chunkservers need not know it.

// usesMirrorRight reports whether a read-only client may send a request as a mirror login. The
// handler must then call MirrorLogin.
func (az *Authorizer) usesMirrorRight(peer *auth.Peer, req any) bool {
	switch req.(type) {
	case *dfsv1.CreateSnapshotRequest, *dfsv1.DeleteSnapshotRequest:
	default:
		return false
	}
	v, err := az.View()
	if err != nil {
		return false
	}
	defer v.Close()
	m, _ := v.Member(string(peer.Identity.Role), peer.Identity.ID)
	return m.GetMirror() && m.GetAdmission() == peer.Identity.Admission
}

// MirrorLogin returns the name of the mirror login that wants to take or delete a snapshot of dir,
// or "" for any other sender. It fails unless the login acts as root on its own directory.
func MirrorLogin(ctx context.Context, v *fsm.View, c *dfsv1.Caller, dir dfs.InodeID) (string, error) {
	peer := pki.PeerOf(ctx)
	if !peer.Limited() || !peer.Users.ReadOnly { // Authorize has refused the other read-only clients
		return "", nil
	}
	limit, err := namespace.LimitOf(v, permission.Caller{Within: peer.Path()})
	if err != nil || dir != limit.Dir() || !fsm.CallerOf(c).IsRoot() {
		return "", dfserr.Errorf(dfserr.ErrNotPermitted, "a mirror login can take and delete snapshots only as root, and only of the directory in its --path")
	}
	return peer.Identity.ID, nil
}
