package meta

import (
	"context"
	"slices"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// claimUnused waits claimAttempts times for claimPause while creates are running.
const (
	claimAttempts = 100
	claimPause    = 10 * time.Millisecond
)

// Expire is Batch for the leader's expiry job. Each change removes or moves the file of the
// condition at the same position. Expire first drops the files that are in use from r, and returns
// ErrConflict if none is left.
//
// The state machine does not know which files are open. Expire therefore claims them as the
// collector does, so that an open which comes too late fails instead of losing its writes.
func (s *Service) Expire(ctx context.Context, r *dfsv1.BatchRequest, guard *dfsv1.ExpiryGuard) (*dfsv1.BatchReply, error) {
	ctx, release := s.Detach(ctx) // the claims must outlast the command
	defer release()
	var files []dfs.InodeID
	for _, c := range r.GetConditions() {
		files = append(files, dfs.InodeID(c.GetInode()))
		s.Coherence.Recall(dfs.InodeID(c.GetInode()), 0, time.Now()) // its holders then report their handles
	}
	if err := s.awaitRecalls(ctx, nil, files); err != nil {
		return nil, err
	}
	claimed := s.claimUnused(ctx, files)
	defer s.releaseNamed(ctx, claimed)
	conditions, changes := r.GetConditions(), r.GetChanges()
	r.Conditions, r.Changes = nil, nil
	for i, id := range files {
		if slices.Contains(claimed, id) && !s.Coherence.Leased(id) { // a lease may have been granted just before the claim
			r.Conditions, r.Changes = append(r.Conditions, conditions[i]), append(r.Changes, changes[i])
		}
	}
	if len(r.GetChanges()) == 0 {
		return nil, dfserr.Errorf(dfserr.ErrConflict, "the files are in use")
	}
	return s.batch(ctx, r, guard)
}

// claimUnused claims those of the files that no session has open, once the creates have finished
// that may be opening them.
func (s *Service) claimUnused(ctx context.Context, files []dfs.InodeID) (claimed []dfs.InodeID) {
	left := slices.Clone(files)
	for range claimAttempts {
		more, again := s.sessions.ClaimOrphans(left)
		claimed = append(claimed, more...)
		left = slices.DeleteFunc(left, func(id dfs.InodeID) bool { return slices.Contains(more, id) })
		if !again || async.Sleep(ctx, claimPause) != nil {
			break
		}
	}
	for _, id := range left {
		s.sessions.ForgetOrphan(id)
	}
	return claimed
}

// releaseNamed releases the claimed files that still have a name. The collector releases the others
// when it has freed them.
func (s *Service) releaseNamed(ctx context.Context, claimed []dfs.InodeID) {
	named := slices.DeleteFunc(slices.Clone(claimed), func(id dfs.InodeID) bool {
		n, err := s.Inode(id)
		return err == nil && n.Nlink == 0
	})
	// A create may have found a file just before it went into the trash. Claiming it again waits
	// for that create to fail.
	s.claimUnused(ctx, named)
	s.sessions.ReleaseOrphans(named)
}
