package meta

import (
	"cmp"
	"context"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/master/fsm"
	"dfs/master/internal/state/listing"
	dfsv1 "dfs/proto/dfs/v1"
)

// Speculative reads fetch what a client only expects its programs to need. They must cost others
// nothing, and must not delay the call that waits behind them. So they recall no delegation, and
// wait for no chunkserver.

// readDirAhead is ReadDir for a speculative request. The client uses only the leased entries, and
// no other client's cache can contradict those. So the reply need not wait for the others.
func (s *Service) readDirAhead(ctx context.Context, r *dfsv1.ReadDirRequest) (*dfsv1.ReadDirReply, error) {
	if !s.OldLeasesEnded() {
		return nil, dfserr.Errorf(dfserr.ErrInUse, "clients may still use the leases of an earlier leader")
	}
	v, err := s.Read(ctx, r.GetMinIndex())
	if err != nil {
		return nil, err
	}
	defer v.Close()
	session, caller, ref := dfs.SessionID(r.GetSession()), fsm.CallerOf(r.GetCaller()), fsm.RefOf(r.GetRef())
	if _, _, err := v.Resolve(caller, ref); err != nil { // which includes a delegation on the directory itself
		return nil, err
	}
	v.StopChecks()
	page, err := listing.ReadDir(v.Records(), caller, ref, r.GetAfter(), int(r.GetLimit()), false)
	if err != nil {
		return nil, err
	}
	if err := cmp.Or(addDelegated(v, &page, session), s.addDoubted(v, &page)); err != nil {
		return nil, err
	}
	reply := &dfsv1.ReadDirReply{
		Entries: page.Entries, End: page.End, Total: page.Total, Index: uint64(v.Index()), Dir: page.Dir, Parent: uint64(page.Parent),
	}
	if !page.Partial {
		s.grantEntries(session, &page, reply, v.Index())
	}
	return reply, nil
}

// addDelegated adds the subdirectories that are delegated to other sessions to the entries of a
// page that get no lease.
func addDelegated(v *fsm.View, page *listing.Page, session dfs.SessionID) error {
	for at, mode := range page.Entries.GetMode() {
		if mode&namespace.TypeMask != namespace.TypeDir {
			continue
		}
		n, _, err := v.Inode(dfs.InodeID(page.Entries.GetInode()[at]))
		if err != nil {
			return err
		}
		if n.DelegatedTo == 0 || n.DelegatedTo == session {
			continue
		}
		holder, err := v.Session(n.DelegatedTo)
		if err != nil {
			return err
		}
		if holder != nil {
			page.Open = append(page.Open, listing.OpenEntry{At: at})
		}
	}
	slices.SortFunc(page.Open, func(a, b listing.OpenEntry) int { return cmp.Compare(a.At, b.At) })
	return nil
}

// checkIdle returns ErrInUse if a reply about a file might wait for a client or a chunkserver.
func (s *Service) checkIdle(id dfs.InodeID) error {
	n, err := s.Inode(id)
	if err == nil && (n.TailOpen || s.replicas.Unsynced.Doubts(id) || s.Coherence.Recalling(id)) {
		return dfserr.Errorf(dfserr.ErrInUse, "inode %d is being changed", id)
	}
	return err
}
