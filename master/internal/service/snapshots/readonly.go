package snapshots

import (
	"bytes"
	"errors"
	"slices"

	"dfs/internal/claim"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/method"
	"dfs/master/internal/clientstate/session"
	dfsv1 "dfs/proto/dfs/v1"
)

// The state machine knows neither .snapshot nor Ref.snapshot. It would change the live inode with
// the same number, or create a real entry that hides the snapshots. The leader therefore refuses
// such a change before it is proposed.

func errReadOnly() error { return dfserr.Errorf(dfserr.ErrReadOnly, "a snapshot cannot be changed") }

// CheckChange returns ErrReadOnly if a request would change something in a .snapshot, or has a
// condition there. It reads the state only for a request that has that name in it, and for a
// condition that a path leads nowhere: through a symbolic link, that would hold in the live tree.
func (s *Service) CheckChange(req any) error {
	named := func(path []byte) bool { return bytes.Contains(path, []byte(dfs.SnapshotDir)) }
	batch, _ := req.(*dfsv1.BatchRequest)
	absent := func(ref *dfsv1.Ref) bool {
		return slices.ContainsFunc(batch.GetConditions(), func(c *dfsv1.Condition) bool { return c.GetRef() == ref && c.GetInode() == 0 })
	}
	if s.changesSnapshot(req, func(ref *dfsv1.Ref, name []byte) bool { return named(ref.GetPath()) || named(name) || absent(ref) }) {
		return errReadOnly()
	}
	return nil
}

// Explain returns the error of a request, or ErrReadOnly if the request found nothing to change
// because a symbolic link led it into a .snapshot.
func (s *Service) Explain(req any, err error) error {
	if errors.Is(err, dfserr.ErrNotExist) && s.changesSnapshot(req, func(ref *dfsv1.Ref, _ []byte) bool { return len(ref.GetPath()) > 0 }) {
		return errReadOnly()
	}
	return err
}

// changesSnapshot reports whether a request is a change and has a reference that starts in a
// snapshot, or one that suspect selects and that leads into a .snapshot.
func (s *Service) changesSnapshot(req any, suspect func(ref *dfsv1.Ref, name []byte) bool) (found bool) {
	_, writeBack := req.(*dfsv1.ChangeNamesRequest) // programs have seen its changes succeed, so no name refuses one
	claim.Refs(req, func(ref *dfsv1.Ref, name []byte) {
		if found || ref.GetSnapshot() == 0 && (writeBack || !suspect(ref, name)) || !needsLiveTree(req) {
			return
		}
		if len(name) > 0 {
			ref = &dfsv1.Ref{Inode: ref.GetInode(), Snapshot: ref.GetSnapshot(), Path: slices.Concat(ref.GetPath(), []byte("/"), name), NoFollow: true}
		}
		var caller *dfsv1.Caller
		claim.Callers(req, func(c *dfsv1.Caller) { caller = c })
		found = ref.GetSnapshot() != 0 || s.enters(caller, ref) && !s.runsMirror(session.Of(req))
	})
	return found
}

// needsLiveTree reports whether a request's references must be outside all snapshots.
func needsLiveTree(req any) bool {
	switch req.(type) {
	case *dfsv1.AdoptChunksRequest, *dfsv1.RevertRequest:
		return false
	case *dfsv1.ChangeNamesRequest, *dfsv1.BatchRequest: // the conditions of a batch are tested in the live tree
		return true
	}
	return method.NeedsOf(req) == method.NeedsWrite
}

// runsMirror reports whether a session has opened a round, which must be able to copy a real entry
// called .snapshot.
func (s *Service) runsMirror(id dfs.SessionID) bool {
	v, err := s.View()
	if err != nil {
		return false
	}
	defer v.Close()
	record, _ := v.Session(id)
	return record.GetMirror() != 0
}
