package callauth

import (
	"context"
	"errors"
	"slices"
	"sync"

	"dfs/internal/auth"
	"dfs/internal/claim"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/method"
	"dfs/internal/namespace"
	"dfs/internal/permission"
	"dfs/master/fsm"
	"dfs/master/internal/access/keys"
	"dfs/master/internal/access/pki"
	"dfs/master/internal/clientstate/session"
	"dfs/master/internal/term"
	dfsv1 "dfs/proto/dfs/v1"
)

// Authorizer checks requests during one term. It is safe for concurrent use.
type Authorizer struct {
	*term.Term
	permits  *auth.Permits
	sessions *session.Table
	keys     *keys.Service
}

// New returns the authorizer for a term.
func New(t *term.Term, permits *auth.Permits, sessions *session.Table, keys *keys.Service) *Authorizer {
	return &Authorizer{Term: t, permits: permits, sessions: sessions, keys: keys}
}

// CheckSessionOwner returns an error if a call names another member's session.
func (az *Authorizer) CheckSessionOwner(ctx context.Context, id dfs.SessionID) error {
	if v := pki.PeerOf(ctx); id != 0 && v != nil && !v.Plain && !az.sessions.BelongsTo(id, v.Holder()) {
		return dfserr.Errorf(dfserr.ErrUnknownSession, "session %d does not belong to %s", id, v.Member)
	}
	return nil
}

// Authorize ensures that a request claims only what its sender is entitled to: its own session, the
// users for which it may act (others are mapped to auth.Nobody), and inodes for which it has
// permits.
func (az *Authorizer) Authorize(ctx context.Context, req any) error {
	session := session.Of(req)
	if err := az.CheckSessionOwner(ctx, session); err != nil {
		return err
	}
	v := pki.PeerOf(ctx)
	if r, ok := req.(*dfsv1.ReportFailureRequest); ok && v != nil && v.Identity.Role == auth.Chunkserver && r.GetReporter() == 0 {
		return dfserr.Errorf(dfserr.ErrInvalid, "chunkserver %s sent a report as a client", v.Identity.ID)
	}
	if r, ok := req.(*dfsv1.MakeTokenRequest); ok && v.IsProvisioner() {
		return checkProvisionerToken(v, r)
	}
	if err := az.applyKeyLimits(ctx, req); err != nil {
		return err
	}
	if err := az.confine(v, req); err != nil {
		return err
	}
	if !v.Limited() {
		return az.checkLock(v, req)
	}
	if v.Users.ReadOnly && !az.usesMirrorRight(v, req) {
		if err := refuseChange("this machine, client "+v.Identity.ID+",", req); err != nil {
			return err
		}
	}
	if r, ok := req.(*dfsv1.AccessedRequest); ok { // each access is checked separately
		r.Accesses = slices.DeleteFunc(r.GetAccesses(), func(a *dfsv1.Access) bool { return !az.mayAccess(v, a) })
		return nil
	}
	checkPermits := az.inodePermitChecker(v, session)
	if r, ok := req.(*dfsv1.ChangeNamesRequest); ok {
		for _, c := range r.GetChanges() {
			change := claim.Change(c)
			err := checkPermits(change)
			if err == nil && v.Users.ReadOnly { // it became read-only after it made the changes
				err = dfserr.Errorf(dfserr.ErrPermission, "client %s has read-only access", v.Identity.ID)
			}
			if err == nil {
				err = az.authorizeCaller(v, session, change, c.GetCaller())
			}
			if link := c.GetLink(); link != nil && err == nil {
				// The state machine does not check the permission to link here. A mount uses
				// write-back only for links to files that its users have created.
				if n, gone := az.Inode(dfs.InodeID(link.GetTarget().GetInode())); gone == nil && !anyUserMay(v.Users, &n, permission.Read|permission.Write) {
					err = dfserr.Errorf(dfserr.ErrPermission, "hard link to inode %d", link.GetTarget().GetInode())
				}
			}
			switch {
			case errors.Is(err, dfserr.ErrStaleInode), errors.Is(err, dfserr.ErrPermission):
				claim.Refuse(c) // only this change: the others have already returned to programs
			case err != nil:
				return err
			}
		}
		return nil
	}
	if err := checkPermits(req); err != nil {
		return err
	}
	if r, ok := req.(*dfsv1.ReportFailureRequest); ok {
		return az.checkPermit(v, r, false)
	}
	if err := az.checkLock(v, req); err != nil {
		return err
	}
	var who *dfsv1.Caller
	claim.Callers(req, func(c *dfsv1.Caller) { who = c })
	return az.authorizeCaller(v, session, req, who)
}

// checkPermit returns an error unless the reporter of a failed replica has a permit for the chunk
// at that server.
func (az *Authorizer) checkPermit(v *auth.Peer, r *dfsv1.ReportFailureRequest, write bool) error {
	keys := az.permits.ChunkKeys(dfs.ServerID(r.GetServer()), az.Now())
	return auth.CheckChunk(keys, r.GetPermit(), v.Member, dfs.ChunkID(r.GetChunk()), write)
}

// OnlyReads reports whether the reporter of a failed replica has shown only a read permit.
func (az *Authorizer) OnlyReads(ctx context.Context, r *dfsv1.ReportFailureRequest) bool {
	v := pki.PeerOf(ctx)
	return v.Limited() && az.checkPermit(v, r, true) != nil
}

// refuseChange returns an error unless a read-only client may send the request.
func refuseChange(who string, req any) error {
	if r, ok := req.(*dfsv1.AccessedRequest); ok {
		r.Accesses = nil // dropped silently: no program waits for them
	}
	switch method.NeedsOf(req) {
	case method.NeedsRead:
		return nil
	case method.NeedsExclusiveLock:
		return dfserr.Errorf(dfserr.ErrBadHandle, "exclusive lock: %s has read-only access", who)
	}
	return dfserr.Errorf(dfserr.ErrReadOnly, "%s has read-only access", who)
}

// inodePermitChecker returns a function that fails unless the member has a permit for each inode
// that a request names. The function clears the permits, to keep them out of the log.
func (az *Authorizer) inodePermitChecker(v *auth.Peer, session dfs.SessionID) func(req any) error {
	permits := az.permits.Inodes(v.Holder())
	before := sync.OnceValue(func() auth.InodePermits { return az.permits.InodesOfAdmission(v.Holder()) })
	reserved := sync.OnceValues(func() (func(dfs.InodeID) bool, error) { return az.ReservedInodes(session) })
	return func(req any) error {
		var unknown []dfs.InodeID
		var err error
		snapshots := snapshotsOfPermits(req)
		method.Inodes(req, func(inode uint64, permit *uint64) {
			id := dfs.InodeID(inode)
			if snapshot, ok := snapshots[permit]; ok {
				if *permit != permits.InSnapshot(id, snapshot) {
					err = dfserr.Errorf(dfserr.ErrStaleInode, "inode %d in snapshot %d, for which %s has no permit", id, snapshot, v.Member)
				}
			} else if id != dfs.RootInode && *permit != permits.Of(id) && *permit != before().Of(id) {
				unknown = append(unknown, id)
			}
		})
		method.Inodes(req, func(_ uint64, permit *uint64) { *permit = 0 })
		if len(unknown) == 0 || err != nil {
			return err
		}
		own, err := reserved()
		if err != nil {
			return err
		}
		for _, id := range unknown {
			if !own(id) {
				return dfserr.Errorf(dfserr.ErrStaleInode, "inode %d, for which %s has no permit", id, v.Member)
			}
		}
		return nil
	}
}

// ReservedInodes returns a test for the inode numbers that a session may assign to new files. The
// session has no permits yet for those that it has just used.
func (az *Authorizer) ReservedInodes(session dfs.SessionID) (own func(dfs.InodeID) bool, err error) {
	view, err := az.View()
	if err != nil {
		return nil, err
	}
	defer view.Close()
	s, err := view.Session(session)
	if errors.Is(err, dfserr.ErrUnknownSession) {
		s, err = nil, nil
	}
	return func(id dfs.InodeID) bool { return fsm.Reserves(s, id) }, err
}

// AuthorizeHandles removes from a keep-alive message the handles that its sender cannot hold: those
// without a permit, on inodes that none of its users can open. The second condition serves clients
// of earlier releases, which send no permits. They are never confined to a subtree, so for a
// confined client the users' permissions do not replace a permit.
func (az *Authorizer) AuthorizeHandles(ctx context.Context, r *dfsv1.KeepAliveRequest) error {
	v := pki.PeerOf(ctx)
	if !v.Limited() || len(r.GetOpenInodes())+len(r.GetOpened()) == 0 {
		return nil
	}
	session, permits := dfs.SessionID(r.GetSession()), az.permits.Inodes(v.Holder())
	own, err := az.ReservedInodes(session)
	if err != nil {
		return err
	}
	has := func(inode, permit uint64) bool {
		id := dfs.InodeID(inode)
		return permit == permits.Of(id) || own(id) || az.sessions.Allowed(session, id, method.AnyAccess) || v.Path() == "" && az.peerMay(v, id, method.AnyAccess)
	}
	open := make([]uint64, 0, len(r.GetOpenInodes()))
	for i, inode := range r.GetOpenInodes() {
		permit := uint64(0)
		if i < len(r.GetOpenPermits()) {
			permit = r.GetOpenPermits()[i]
		}
		if has(inode, permit) {
			open = append(open, inode)
		}
	}
	r.OpenInodes = open
	r.Opened = slices.DeleteFunc(r.GetOpened(), func(o *dfsv1.OpenedHandle) bool { return !has(o.GetInode(), o.GetPermit()) })
	return nil
}

// authorizeCaller maps a request's caller to a user for which the member may act. A request about
// the data of an open file names only the inode. In that case one of the member's users must be
// allowed that access, or must have been when the file was opened. It does not matter which user,
// because the member could name any of them.
func (az *Authorizer) authorizeCaller(v *auth.Peer, session dfs.SessionID, req any, who *dfsv1.Caller) error {
	limitCapabilities(v.Users, who)
	if r, ok := req.(*dfsv1.GetChunksRequest); ok && r.GetSnapshot() != 0 {
		n, err := az.inodeIn(dfs.InodeID(r.GetInode()), r.GetSnapshot())
		if err == nil && !anyUserMay(v.Users, &n, method.AnyAccess) {
			err = dfserr.Errorf(dfserr.ErrPermission, "inode %d", r.GetInode())
		}
		return err
	}
	if id, want := method.OpenFile(req); id != 0 {
		n, err := az.Inode(id)
		missing := errors.Is(err, dfserr.ErrStaleInode) // or an earlier change in the same request creates it, for this member
		switch {
		case err != nil && !missing:
			return err
		case !missing && !anyUserMay(v.Users, &n, want) && !az.sessions.Allowed(session, id, want) && !az.endsOwnLock(session, req):
			return dfserr.Errorf(dfserr.ErrPermission, "inode %d", id)
		case who.GetUid() == 0 && (missing || v.Users.Has(n.UID)) && !checksCaller(req):
			return nil // writes by root, and a mount's write-back, keep setuid; the owner could set it again anyway
		}
	}
	if who != nil {
		who.Uid, who.Gid, who.Groups = v.Users.As(who.GetUid(), who.GetGid(), who.GetGroups())
	}
	return nil
}

// endsOwnLock reports whether a request is an unlock that affects only its own session. An unlock
// may follow the file's close, so it needs no permission. A fence affects other sessions, so the
// session must hold a lock on the file.
func (az *Authorizer) endsOwnLock(session dfs.SessionID, req any) bool {
	r, _ := req.(*dfsv1.LockRequest)
	if !r.GetUnlock() || !r.GetFence() {
		return r.GetUnlock()
	}
	v, err := az.View()
	if err != nil {
		return false
	}
	defer v.Close()
	held, _, err := v.Locks(dfs.InodeID(r.GetInode()))
	return err == nil && held.Has(session)
}

// checksCaller reports whether a request about an open file also needs its caller's permission for
// another inode.
func checksCaller(req any) bool {
	_, adopts := req.(*dfsv1.AdoptChunksRequest)
	r, _ := req.(*dfsv1.CommitLengthRequest)
	return adopts || r.GetRename() != nil
}

// anyUserMay reports whether any of users may open an inode with the access want, or in any way if
// want is method.AnyAccess. The owner always may: it can change the mode, and may have opened the
// file earlier.
func anyUserMay(users auth.Users, n *namespace.Inode, want permission.Access) bool {
	if want == method.AnyAccess {
		return anyUserMay(users, n, permission.Read) || anyUserMay(users, n, permission.Write) || anyUserMay(users, n, permission.Exec)
	}
	if users.Has(n.UID) || users.Groups == nil && n.UID == auth.Nobody {
		return true
	}
	may := func(who permission.Caller) bool { return namespace.Check(who, 0, n, want) == nil }
	if users.Groups != nil {
		return may(permission.Caller{UID: users.First, GID: users.Groups[0], Groups: users.Groups[1:]})
	}
	// Try each user and group that the inode names, and one that it does not.
	uids, gids := []uint32{users.First}, []uint32{n.GID}
	for _, e := range n.ACL.Entries() {
		switch e.Tag {
		case permission.ACLUser:
			uids = append(uids, e.ID, e.ID+1)
		case permission.ACLGroup:
			gids = append(gids, e.ID)
		}
	}
	otherGID := n.GID
	for slices.Contains(gids, otherGID) {
		otherGID++
	}
	return slices.ContainsFunc(uids, func(uid uint32) bool {
		return (uid == users.First || users.Has(uid)) && (may(permission.Caller{UID: uid, GID: otherGID}) ||
			slices.ContainsFunc(gids, func(gid uint32) bool { return users.HasGroup(gid) && may(permission.Caller{UID: uid, GID: gid}) }))
	})
}

// peerMay is anyUserMay for a peer and an inode number.
func (az *Authorizer) peerMay(v *auth.Peer, id dfs.InodeID, want permission.Access) bool {
	n, err := az.Inode(id)
	return err == nil && anyUserMay(v.Users, &n, want)
}

// AddPermits adds to a reply the permits for the inodes and chunks in it.
func (az *Authorizer) AddPermits(ctx context.Context, req, reply any) {
	v := pki.PeerOf(ctx)
	if !v.Limited() {
		return
	}
	inodes := az.permits.Inodes(v.Holder())
	claim.Attrs(reply, func(a *dfsv1.Attr) {
		a.Permit = inodes.InSnapshot(dfs.InodeID(a.GetInode()), dfs.Index(a.GetSnapshot()))
	})
	write := true
	var chunks []*dfsv1.ChunkConfig
	switch r := reply.(type) {
	case *dfsv1.ReadDirReply:
		list := r.GetEntries()
		if len(list.GetNlink()) == 0 {
			break // names only: the caller may not search the directory, or did not ask for more
		}
		list.Permit = make([]uint64, len(list.GetInode()))
		for i, inode := range list.GetInode() {
			snapshot := uint64(0)
			if len(list.GetSnapshot()) > 0 {
				snapshot = list.Snapshot[i]
			}
			list.Permit[i] = inodes.InSnapshot(dfs.InodeID(inode), dfs.Index(snapshot))
		}
	case *dfsv1.GetChunksReply:
		chunks, write = r.GetChunks(), req.(*dfsv1.GetChunksRequest).GetForWrite()
	case *dfsv1.OpenReply:
		id, checked := dfs.InodeID(r.GetAttr().GetInode()), r.GetCreated()
		if open, ok := req.(*dfsv1.OpenRequest); ok {
			write, checked = open.GetWrite(), open.GetRead() || open.GetWrite()
		}
		want, as := method.AnyAccess, permission.Read
		if write {
			want, as = permission.Write, permission.Write
		}
		snapshot := r.GetAttr().GetSnapshot()
		if !checked { // opened for execution, or found by a create: read permission was not checked
			if n, err := az.inodeIn(id, snapshot); err != nil || !anyUserMay(v.Users, &n, want) {
				r.InlineData = nil
				break
			}
		}
		if chunks = r.GetChunks(); snapshot == 0 {
			az.sessions.Allow(session.Of(req), id, as)
		}
	case *dfsv1.AddChunkReply:
		chunks = []*dfsv1.ChunkConfig{r.GetChunk()}
	case *dfsv1.ChangeNamesReply:
		own, err := az.ReservedInodes(session.Of(req))
		for _, c := range req.(*dfsv1.ChangeNamesRequest).GetChanges() {
			if c.GetCreate() == nil {
				continue
			}
			id, permit := dfs.InodeID(c.GetInode()), uint64(0)
			if err == nil && own(id) { // others were rejected, whatever a retried request says
				permit = inodes.Of(id)
			}
			r.Permits = append(r.Permits, permit)
		}
		for _, made := range r.GetChunks() {
			chunks = append(chunks, made.GetChunk())
		}
	case *dfsv1.CloseSessionReply:
		for _, l := range r.GetLocks() { // an heir must be able to release the locks of closed files
			l.Permit = inodes.Of(dfs.InodeID(l.GetInode()))
		}
	case *dfsv1.ReportFailureReply:
		r.GetConfig().Seed = nil // it contains file data
	}
	write = write && !v.Users.ReadOnly
	now := az.Now()
	for _, c := range chunks {
		for _, r := range c.GetReplicas() {
			key := az.permits.ChunkKey(dfs.ServerID(r.GetServer()), now)
			if asOf := dfs.Index(c.GetAsOf()); asOf != 0 {
				r.Permit = key.SnapshotPermit(v.Member, dfs.ChunkID(c.GetChunk()), asOf)
			} else {
				r.Permit = key.ChunkPermit(v.Member, dfs.ChunkID(c.GetChunk()), write)
			}
		}
	}
}
