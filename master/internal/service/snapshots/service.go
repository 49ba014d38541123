// Package snapshots is the leader's service for snapshots (docs/design/snapshots.md). It takes,
// lists, compares and deletes them, and runs the schedules and the steps of mirrors. It also stands
// in front of package meta for the calls that read, and answers those that lead into a snapshot. It
// is implementation.
//
// Package fsm keeps what a snapshot needs, package replicas pauses the writers, and package snapdir
// resolves paths. This package decides who may do what, and puts the steps in order.
//
// # Locks and goroutines
//
// lengths.mu, scheduler.mu and history.mu are leaves. Start runs the scheduler, the purger and
// trimHistory with Term.Go, and Diff.Send uses it for each part.
package snapshots

import (
	"context"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/internal/permission"
	"dfs/master/fsm"
	"dfs/master/internal/access/pki"
	"dfs/master/internal/replica/replicas"
	"dfs/master/internal/service/gc"
	"dfs/master/internal/service/meta"
	"dfs/master/internal/term"
	dfsv1 "dfs/proto/dfs/v1"
)

// Config is what a Service needs besides its term. All fields are required.
type Config struct {
	Meta     *meta.Service
	Replicas *replicas.Replicas
	// Audit logs what a schedule has done, as if a client had sent the request.
	Audit func(ctx context.Context, request, reply any)
}

// Service answers the calls about snapshots during one term. It is safe for concurrent use.
type Service struct {
	*term.Term
	meta      *meta.Service
	replicas  *replicas.Replicas
	audit     func(ctx context.Context, request, reply any)
	purger    *gc.Purger
	scheduler *scheduler
	history   history
	lengths   lengths
	measuring chan struct{} // has a token for each chunk that is being measured

	largeDiffs chan struct{} // a semaphore of one

	// These have a lock for each directory. No goroutine holds both.
	scheduling async.KeyedLocks[dfs.InodeID] // held while one of its schedules runs
	draining   async.KeyedLocks[dfs.InodeID] // held from the step DRAIN of its mirror to the next
}

// New returns the service for a term.
func New(t *term.Term, cfg Config) *Service {
	return &Service{
		Term: t, meta: cfg.Meta, replicas: cfg.Replicas, audit: cfg.Audit, measuring: make(chan struct{}, measureParallel),
		purger: gc.NewPurger(t, cfg.Replicas.Repairer.ConfigsChanged), scheduler: newScheduler(), largeDiffs: make(chan struct{}, 1),
		history: history{wake: make(chan struct{}, 1)},
	}
}

// Start starts the background loops, which end with the term.
func (s *Service) Start() {
	s.Go(s.purger.Run)
	s.Go(s.runSchedules)
	s.Go(s.trimHistory)
}

// checkMutation checks a request's header, and clears what does not apply to snapshots.
func (s *Service) checkMutation(h *dfsv1.MutationHeader) error {
	if err := meta.CheckHeader(h); err != nil {
		return err
	}
	h.Names, h.Covers = false, nil
	return nil
}

// owns reports whether the caller is a directory's owner or root.
func owns(c *dfsv1.Caller, dir *namespace.Inode) bool {
	who := fsm.CallerOf(c)
	return who.IsRoot() || who.UID == dir.UID
}

// liveDir resolves the directory whose snapshots a call concerns. An administrator needs no
// permissions on the way.
func liveDir(ctx context.Context, v *fsm.View, c *dfsv1.Caller, ref *dfsv1.Ref) (dfs.InodeID, namespace.Inode, error) {
	if ref.GetSnapshot() != 0 {
		return 0, namespace.Inode{}, dfserr.Errorf(dfserr.ErrInvalid, "the directory is itself in a snapshot: name the live one")
	}
	who := fsm.CallerOf(c)
	if pki.IsAdmin(ctx, c) {
		who = permission.Root()
	}
	id, n, err := v.ResolveDir(who, fsm.RefOf(ref))
	if err == nil {
		_, _, err = namespace.ResolveToUse(v, who, namespace.Ref{Inode: id})
	}
	return id, n, err
}

// orEarlierReply is for a request that fails a check which its own success would make it fail. It
// proposes nothing, a command that the state machine refuses, and so gets the reply to an earlier
// attempt if there was one. Otherwise it returns refusal.
func (s *Service) orEarlierReply(ctx context.Context, h *dfsv1.MutationHeader, refusal error) (*dfsv1.Result, error) {
	nothing := &dfsv1.Command_DeleteSnapshot{DeleteSnapshot: &dfsv1.DeleteSnapshotCommand{}}
	res, err := s.Propose(ctx, &dfsv1.Command{Header: h, Op: nothing})
	if res != nil && dfserr.Sentinel(err) == dfserr.ErrNotExist {
		return nil, refusal
	}
	return res, err
}

// privileged returns a request's caller, or root for an administrator.
func privileged(ctx context.Context, c *dfsv1.Caller) permission.Caller {
	if pki.IsAdmin(ctx, c) {
		return permission.Root()
	}
	return fsm.CallerOf(c)
}
