package master

import (
	"context"
	"slices"

	"dfs/internal/auth"
	"dfs/internal/claim"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/master/fsm"
	dfsv1 "dfs/proto/dfs/v1"
)

// Callers that stay below one directory (docs/adr/0040-users-and-permits.md). The walk of package
// namespace keeps them there. Here a request is given its limit, and those that name an inode and
// make no walk are held to it.

// confine has each caller of a request say below which directory it stays: the deeper of its own
// and its member's.
//
// Such a caller gets no right to change names behind. Those changes are acknowledged before a
// master sees them, and by then somebody may have moved their directory out.
func (l *leader) confine(v *auth.Visitor, req any) (err error) {
	limit := v.Path()
	if limit != "" {
		if _, ok := req.(*dfsv1.ChangeNamesRequest); ok {
			return dfserr.Errorf(dfserr.ErrOutside, "access is limited to %q, and no names are changed behind", limit)
		}
		claim.NameCaller(req, &dfsv1.Caller{Uid: auth.Nobody, Gid: auth.Nobody})
	}
	claim.Callers(req, func(c *dfsv1.Caller) {
		if err == nil && (limit != "" || len(c.GetWithin()) > 0) {
			err = l.narrow(c, limit)
		}
	})
	if r, ok := req.(interface{ GetHeader() *dfsv1.MutationHeader }); ok && len(r.GetHeader().GetCaller().GetWithin()) > 0 {
		r.GetHeader().Names = false
	}
	return err
}

// narrow keeps a caller within a limit, besides its own.
func (l *leader) narrow(c *dfsv1.Caller, limit string) error {
	own, err := dfs.CleanLimit(string(c.GetWithin()))
	if err != nil {
		return err
	}
	both, ok := dfs.Narrower(own, limit)
	switch {
	case !ok:
		return dfserr.Errorf(dfserr.ErrOutside, "access is limited to %q and to %q, which have nothing in common", limit, own)
	case both != "" && l.level < fsm.LevelGateway:
		return dfserr.Errorf(dfserr.ErrUnsupported, "not all masters know callers that stay below a directory: upgrade them")
	}
	c.Within = []byte(both)
	return nil
}

// checkWithin returns an error unless a caller with a limit may use an inode that it names: a
// directory must be within the limit, or, if passing is enough, above it.
func (l *leader) checkWithin(limit string, id dfs.InodeID, passing bool) error {
	if limit == "" {
		return nil
	}
	v, err := l.view()
	if err != nil {
		return err
	}
	defer v.Close()
	resolve := namespace.ResolveToUse
	if passing {
		resolve = namespace.Resolve
	}
	_, _, err = resolve(v, namespace.Caller{Within: limit}, namespace.Ref{Inode: id})
	return err
}

// checkLock returns an error when a request is about the locks on a directory that is not within
// its sender's limit. What it holds or waits for there it can always give up.
func (l *leader) checkLock(v *auth.Visitor, req any) error {
	switch r := req.(type) {
	case *dfsv1.LockRequest:
		if !r.GetUnlock() {
			return l.checkWithin(string(r.GetHeader().GetCaller().GetWithin()), dfs.InodeID(r.GetInode()), false)
		}
	case *dfsv1.AwaitLockRequest:
		if !r.GetLeave() {
			return l.checkWithin(v.Path(), dfs.InodeID(r.GetInode()), false)
		}
	case *dfsv1.GetLockRequest:
		return l.checkWithin(v.Path(), dfs.InodeID(r.GetInode()), false)
	}
	return nil
}

// mayAccess reports whether a limited member may say that an inode was read. Clients of earlier
// releases show no permit for that, and do not stay below a directory.
func (l *leader) mayAccess(v *auth.Visitor, a *dfsv1.Access) bool {
	id := dfs.InodeID(a.GetInode())
	if v.Path() != "" && (a.GetPermit() != l.authority.permits.Inodes(v.Holder()).Of(id) || l.checkWithin(v.Path(), id, false) != nil) {
		return false
	}
	return l.peerMay(v, id, namespace.Read)
}

// authorizeNames takes out of a keep-alive message the directories whose names its sender cannot have:
// it would be told when they are renamed, and be waited for.
func (l *leader) authorizeNames(ctx context.Context, r *dfsv1.KeepAliveRequest) {
	limit := peerOf(ctx).Path()
	if limit == "" {
		return
	}
	r.Named = slices.DeleteFunc(r.GetNamed(), func(dir uint64) bool { return l.checkWithin(limit, dfs.InodeID(dir), true) != nil })
}
