package meta

import (
	"context"
	"errors"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/internal/rpc"
	"dfs/master/fsm"
	"dfs/master/internal/state/listing"
	"dfs/master/internal/term"
	dfsv1 "dfs/proto/dfs/v1"
)

// Calls that read the namespace.

// retryIfGone runs answer, which looks up an inode by name, and retries while it reports gone. That
// means that the inode was removed before the reply was complete, so the name now points to another
// inode or to none.
func retryIfGone[R any](ctx context.Context, r *dfsv1.Ref, answer func() (reply R, gone bool, err error)) (R, error) {
	p := rpc.Backoff{First: time.Millisecond, Last: 100 * time.Millisecond}
	for {
		reply, gone, err := answer()
		if !gone || len(r.GetPath()) == 0 || p.Wait(ctx) != nil {
			return reply, err
		}
	}
}

// GetAttr returns an inode's attributes and, on request, grants cache leases.
func (s *Service) GetAttr(ctx context.Context, r *dfsv1.GetAttrRequest) (*dfsv1.AttrReply, error) {
	return retryIfGone(ctx, r.GetRef(), func() (*dfsv1.AttrReply, bool, error) { return s.getAttrOnce(ctx, r) })
}

func (s *Service) getAttrOnce(ctx context.Context, r *dfsv1.GetAttrRequest) (reply *dfsv1.AttrReply, gone bool, err error) {
	v, err := s.Read(ctx, r.GetMinIndex())
	if err != nil {
		return nil, false, err
	}
	a, err := v.LookupPath(r.GetCaller(), r.GetRef())
	index := v.Index()
	absent := errors.Is(err, dfserr.ErrNotExist) && r.GetLease() && plainName(r.GetRef()) && dirExists(v, dfs.InodeID(r.GetRef().GetInode()))
	v.Close()
	if absent {
		return &dfsv1.AttrReply{Absent: true, Index: uint64(index), DirLeased: s.grantDir(r, index)}, false, nil
	}
	if err != nil {
		return nil, false, err
	}
	switch {
	case !s.mayBeInexact(a):
	case r.GetAnyLength():
		a = s.withBound(a)
	case r.GetBoundOk():
		ctx, cancel := context.WithTimeout(ctx, ExactLengthTimeout)
		defer cancel()
		a, err = s.completeOrBound(ctx, a)
	default:
		a, err = s.completeAttr(ctx, a)
	}
	if err != nil {
		return nil, errors.Is(err, dfserr.ErrStaleInode), err
	}
	if !r.GetIgnoresTime() {
		s.showTime(ctx, a)
	}
	reply = &dfsv1.AttrReply{Attr: a, Index: uint64(index)}
	session := dfs.SessionID(r.GetSession())
	if r.GetLease() {
		reply.Leased = s.grantAttr(session, a, index)
		reply.DirLeased = plainName(r.GetRef()) && s.grantDir(r, index)
	}
	if session != 0 {
		// Check after the grant: a later open for writing recalls the lease.
		reply.OtherWriters = s.sessions.OthersWrite(session, dfs.InodeID(a.GetInode()))
		reply.Leased = reply.GetLeased() && !reply.GetOtherWriters()
	}
	return reply, false, nil
}

// plainName reports whether a reference is one name in a directory given by its inode.
func plainName(r *dfsv1.Ref) bool {
	return r.GetInode() != 0 && r.GetNoFollow() && dfs.CheckName(r.GetPath()) == nil
}

// dirExists reports whether a directory exists. If it does not, ErrNotExist concerns the directory
// and not the name.
func dirExists(v *fsm.View, id dfs.InodeID) bool {
	_, ok, err := v.Inode(id)
	return ok && err == nil
}

// Lease tries to grant a session a cache lease on an inode as of an index.
func (s *Service) Lease(session dfs.SessionID, id dfs.InodeID, index dfs.Index) bool {
	// The order matters: either the collector sees the lease, or this call sees its claim.
	return s.Coherence.Lease(session, id, index, time.Now()) && !s.sessions.IsReclaiming(id)
}

// grantDir grants a lease on the directory that a request has looked in.
func (s *Service) grantDir(r *dfsv1.GetAttrRequest, index dfs.Index) bool {
	return s.Lease(dfs.SessionID(r.GetSession()), dfs.InodeID(r.GetRef().GetInode()), index)
}

// grantAttr grants a lease on attributes as of an index. The attributes of a file with an open tail
// change without a command, so only its sole writer may cache them.
func (s *Service) grantAttr(session dfs.SessionID, a *dfsv1.Attr, index dfs.Index) bool {
	id := dfs.InodeID(a.GetInode())
	if a.GetLengthIsBound() || a.GetTailOpen() && s.sessions.SoleWriter(id) != session || !s.Lease(session, id, index) {
		return false
	}
	// Check again after the grant: a writer that comes later recalls the lease.
	return !a.GetTailOpen() || s.sessions.SoleWriter(id) == session
}

// ReadDir returns a page of a directory.
func (s *Service) ReadDir(ctx context.Context, r *dfsv1.ReadDirRequest) (*dfsv1.ReadDirReply, error) {
	if r.GetSpeculative() {
		return s.readDirAhead(ctx, r)
	}
	v, err := s.Read(ctx, r.GetMinIndex())
	if err != nil {
		return nil, err
	}
	limit := int(min(r.GetLimit(), 4096))
	page, err := listing.ReadDir(v.Records(), fsm.CallerOf(r.GetCaller()), fsm.RefOf(r.GetRef()), r.GetAfter(), limit, r.GetNamesOnly())
	if err == nil {
		err = s.addDoubted(v, &page)
	}
	var values [][]byte
	if err == nil && len(r.GetXattr()) > 0 {
		values, err = listing.PageXattrs(v.Records(), fsm.CallerOf(r.GetCaller()), &page, r.GetXattr())
	}
	index := v.Index()
	v.Close()
	if err != nil {
		return nil, err
	}
	if r.GetAnyLength() {
		for _, e := range page.Open {
			listing.SetEntry(page.Entries, e.At, s.withBound(e.Attr))
		}
	} else if err := s.completeEntries(ctx, &page); err != nil {
		return nil, err
	}
	reply := &dfsv1.ReadDirReply{
		Entries: page.Entries, End: page.End, Total: page.Total, Index: uint64(index), Dir: page.Dir, Parent: uint64(page.Parent), XattrValues: values,
	}
	if session := dfs.SessionID(r.GetSession()); session != 0 && !r.GetNamesOnly() && !page.Partial {
		s.grantEntries(session, &page, reply, index)
	}
	return reply, nil
}

// grantEntries grants leases on a page of a directory and what it lists.
func (s *Service) grantEntries(session dfs.SessionID, page *listing.Page, reply *dfsv1.ReadDirReply, index dfs.Index) {
	if reply.DirLeased = s.Lease(session, dfs.InodeID(reply.GetDir().GetInode()), index); !reply.GetDirLeased() {
		return
	}
	entries := page.Entries
	if len(entries.GetNlink()) == 0 {
		return // no attributes: the caller may not search the directory
	}
	open := page.Open
	for i, inode := range entries.GetInode() {
		if len(open) > 0 && open[0].At == i { // as in grantAttr
			open = open[1:]
			continue
		}
		if s.Lease(session, dfs.InodeID(inode), index) && !s.sessions.OthersWrite(session, dfs.InodeID(inode)) {
			listing.SetLeased(entries, i)
		}
	}
}

// ExactLengthTimeout bounds the queries for exact lengths in a call that may return lower bounds.
// One file whose chunkservers are all down must not block the listing of its directory.
const ExactLengthTimeout = 2 * time.Second

// completeOrBound is completeAttr, but returns a lower bound if the exact length is unavailable.
func (s *Service) completeOrBound(ctx context.Context, a *dfsv1.Attr) (*dfsv1.Attr, error) {
	exact, err := s.completeAttr(ctx, a)
	switch {
	case err == nil:
		return exact, nil
	case errors.Is(err, context.DeadlineExceeded), dfserr.ClassOf(err) == dfserr.Backoff, dfserr.ClassOf(err) == dfserr.OtherReplica:
		return s.withBound(a), nil
	}
	return nil, err
}

// withBound returns a copy of attributes, with a length that the file has at least.
func (s *Service) withBound(a *dfsv1.Attr) *dfsv1.Attr {
	bound := proto.CloneOf(a) // the retries of a command share its result
	bound.LengthIsBound = true
	if id := dfs.InodeID(a.GetInode()); len(s.replicas.Unsynced.InDoubt(id)) > 0 {
		bound.Length = min(a.GetLength(), s.replicas.Unsynced.MarkOf(id).GetMinLength())
	}
	return bound
}

// completeEntries fills in the exact lengths and the times of files with open tails, within
// ExactLengthTimeout.
func (s *Service) completeEntries(ctx context.Context, page *listing.Page) error {
	if len(page.Open) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, ExactLengthTimeout)
	defer cancel()
	g, asking := errgroup.WithContext(ctx)
	g.SetLimit(tailParallel)
	for i := range page.Open {
		e := &page.Open[i]
		g.Go(func() error {
			a, err := s.completeOrBound(asking, e.Attr)
			if errors.Is(err, dfserr.ErrStaleInode) { // removed since it was listed
				e.Attr.LengthIsBound = true
				return nil
			}
			if err != nil {
				return dfserr.Errorf(err, "inode %d", e.Attr.GetInode())
			}
			e.Attr = a
			return nil
		})
	}
	if err := g.Wait(); err != nil {
		return err
	}
	s.showTimes(ctx, page)
	for _, e := range page.Open {
		listing.SetEntry(page.Entries, e.At, e.Attr)
	}
	return nil
}

// GetXattr returns an extended attribute.
func (s *Service) GetXattr(ctx context.Context, r *dfsv1.GetXattrRequest) (*dfsv1.GetXattrReply, error) {
	v, err := s.Read(ctx, r.GetMinIndex())
	if err != nil {
		return nil, err
	}
	defer v.Close()
	value, err := v.GetXattr(r.GetCaller(), r.GetRef(), r.GetName())
	if err != nil {
		return nil, err
	}
	return &dfsv1.GetXattrReply{Value: value, Index: uint64(v.Index())}, nil
}

// ListXattr returns the names of an inode's extended attributes.
func (s *Service) ListXattr(ctx context.Context, r *dfsv1.ListXattrRequest) (*dfsv1.ListXattrReply, error) {
	v, err := s.Read(ctx, r.GetMinIndex())
	if err != nil {
		return nil, err
	}
	defer v.Close()
	names, err := v.ListXattr(r.GetCaller(), r.GetRef())
	if err != nil {
		return nil, err
	}
	return &dfsv1.ListXattrReply{Names: names, Index: uint64(v.Index())}, nil
}

// OpenChunks is how many chunk configurations an open returns, to save a round trip.
const OpenChunks = 4

// Open checks the caller's access to a file and counts a handle on it.
func (s *Service) Open(ctx context.Context, r *dfsv1.OpenRequest) (*dfsv1.OpenReply, error) {
	return retryIfGone(ctx, r.GetRef(), func() (*dfsv1.OpenReply, bool, error) { return s.openOnce(ctx, r) })
}

func (s *Service) openOnce(ctx context.Context, r *dfsv1.OpenRequest) (reply *dfsv1.OpenReply, gone bool, err error) {
	v, err := s.Read(ctx, r.GetMinIndex())
	if err != nil {
		return nil, false, err
	}
	id, n, err := v.Open(r)
	if err == nil && n.IsSymlink() {
		err = dfserr.Errorf(dfserr.ErrLoop, "open the symbolic link %q itself", r.GetRef().GetPath())
	}
	index := v.Index()
	v.Close()
	if err != nil {
		return nil, false, err
	}
	reply, err = s.opened(ctx, r, id, n, index)
	return reply, errors.Is(err, dfserr.ErrStaleInode), err
}

// opened completes the open of a file that was found as of an index. It returns ErrStaleInode if
// the file has been removed since.
func (s *Service) opened(ctx context.Context, r *dfsv1.OpenRequest, id dfs.InodeID, n namespace.Inode, index dfs.Index) (*dfsv1.OpenReply, error) {
	session := dfs.SessionID(r.GetSession())
	if session != 0 {
		if err := s.sessions.MayOpen(session); err != nil {
			return nil, err
		}
		if err := s.sessions.OpenHandle(session, id, r.GetWrite(), r.GetHandle()); err != nil {
			return nil, err
		}
		if r.GetWrite() {
			if err := s.openedToWrite(ctx, session, id, false, 0); err != nil {
				s.sessions.EndOpen(session, id, true, r.GetHandle(), false)
				return nil, err
			}
		}
		term.DepsOf(ctx).AddInode(id)
		// The handle is counted now. If the inode still exists it will not be reclaimed, and no
		// other session gets a write delegation on it.
		now, err := s.Inode(id)
		if err != nil {
			s.sessions.EndOpen(session, id, r.GetWrite(), r.GetHandle(), false)
			return nil, err
		}
		if !n.IsDir() || len(r.GetCaller().GetWithin()) == 0 { // otherwise keep the directory as this confined caller sees it
			n = now
		}
	}
	reply, err := s.openReply(ctx, id, &n, index)
	if session != 0 {
		s.sessions.EndOpen(session, id, r.GetWrite(), r.GetHandle(), err == nil)
	}
	return reply, err
}
