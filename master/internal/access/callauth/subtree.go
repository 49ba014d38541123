package callauth

import (
	"context"
	"slices"

	"dfs/internal/auth"
	"dfs/internal/claim"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/method"
	"dfs/internal/namespace"
	"dfs/internal/permission"
	"dfs/master/internal/access/pki"
	dfsv1 "dfs/proto/dfs/v1"
)

// Callers that are confined to a subtree (docs/design/security.md). The path walk of
// package namespace enforces the limit. This file sets the limit in a request, and enforces it for
// requests that name an inode and walk no path.

// confine sets the subtree of each caller in a request to the deeper of its own and its member's.
//
// A confined caller gets no directory delegation. Write-back changes are acknowledged before a
// master sees them, and by then another client may have moved their directory out of the subtree.
func (az *Authorizer) confine(v *auth.Peer, req any) (err error) {
	limit := v.Path()
	if limit != "" {
		if _, ok := req.(*dfsv1.ChangeNamesRequest); ok {
			return dfserr.Errorf(dfserr.ErrOutside, "access is limited to %q, which rules out write-back directory operations", limit)
		}
		claim.NameCaller(req, &dfsv1.Caller{Uid: auth.Nobody, Gid: auth.Nobody})
	}
	claim.Callers(req, func(c *dfsv1.Caller) {
		if err == nil && (limit != "" || len(c.GetWithin()) > 0) {
			err = az.narrow(c, limit)
		}
	})
	if r, ok := req.(interface{ GetHeader() *dfsv1.MutationHeader }); ok && len(r.GetHeader().GetCaller().GetWithin()) > 0 {
		r.GetHeader().Names = false
	}
	return err
}

// narrow confines a caller to limit, in addition to its own limit.
func (az *Authorizer) narrow(c *dfsv1.Caller, limit string) error {
	own, err := dfs.CleanLimit(string(c.GetWithin()))
	if err != nil {
		return err
	}
	both, ok := dfs.Narrower(own, limit)
	if !ok {
		return dfserr.Errorf(dfserr.ErrOutside, "access is limited to both %q and %q, which do not overlap", limit, own)
	}
	c.Within = []byte(both)
	return nil
}

// checkWithin returns an error unless a confined caller may use an inode that it names. A directory
// must be inside the subtree or, with passing, on the path to it.
func (az *Authorizer) checkWithin(limit string, id dfs.InodeID, passing bool) error {
	if limit == "" {
		return nil
	}
	v, err := az.View()
	if err != nil {
		return err
	}
	defer v.Close()
	resolve := namespace.ResolveToUse
	if passing {
		resolve = namespace.Resolve
	}
	_, _, err = resolve(v, permission.Caller{Within: limit}, namespace.Ref{Inode: id})
	return err
}

// checkLock returns an error if a request concerns locks on a directory outside the sender's
// subtree. Unlocking and leaving a queue are always allowed.
func (az *Authorizer) checkLock(v *auth.Peer, req any) error {
	limit, id := lockTarget(v, req)
	return az.checkWithin(limit, id, false)
}

// lockTarget returns the inode whose locks a request concerns, and the subtree that it must be in.
func lockTarget(v *auth.Peer, req any) (limit string, id dfs.InodeID) {
	id, ok := method.Locks(req)
	if !ok {
		return "", 0
	}
	if r, ok := req.(interface{ GetHeader() *dfsv1.MutationHeader }); ok {
		return string(r.GetHeader().GetCaller().GetWithin()), id
	}
	return v.Path(), id
}

// mayAccess reports whether a limited member may update an inode's access time. Clients of earlier
// releases send no permit for that, and are never confined to a subtree.
func (az *Authorizer) mayAccess(v *auth.Peer, a *dfsv1.Access) bool {
	id := dfs.InodeID(a.GetInode())
	if v.Path() != "" && (a.GetPermit() != az.permits.Inodes(v.Holder()).Of(id) || az.checkWithin(v.Path(), id, false) != nil) {
		return false
	}
	return az.peerMay(v, id, permission.Read)
}

// AuthorizeNames removes from a keep-alive message the directories whose names its sender cannot
// have cached. Otherwise the sender would learn when they are renamed, and could delay the rename.
func (az *Authorizer) AuthorizeNames(ctx context.Context, r *dfsv1.KeepAliveRequest) {
	limit := pki.PeerOf(ctx).Path()
	if limit == "" {
		return
	}
	r.Named = slices.DeleteFunc(r.GetNamed(), func(dir uint64) bool { return az.checkWithin(limit, dfs.InodeID(dir), true) != nil })
}
