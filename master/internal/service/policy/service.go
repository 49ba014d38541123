package policy

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/internal/wording"
	"dfs/master/chunks"
	"dfs/master/fsm"
	"dfs/master/internal/access/pki"
	"dfs/master/internal/replica/coder"
	"dfs/master/internal/replica/replicas"
	"dfs/master/internal/term"
	dfsv1 "dfs/proto/dfs/v1"
)

const (
	maxAfter = 100 * 365 * 24 * time.Hour
	listPage = 64
)

// Service answers the calls about storage policies, and applies the policies, during one term. It
// is safe for concurrent use.
type Service struct {
	*term.Term
	replicas *replicas.Replicas
	walker   *walker
}

// New returns the service for a term. finalizeSoon is meta.Service.FinalizeSoon.
func New(t *term.Term, rs *replicas.Replicas, finalizeSoon func(dfs.InodeID) bool) *Service {
	return &Service{Term: t, replicas: rs, walker: newWalker(newWorkers(t, replicaStorage{rs}, t.Log), finalizeSoon)}
}

// Start starts the background loops, which end with the term.
func (s *Service) Start() {
	s.Go(s.walker.run)
	s.Go(s.watchServers)
	s.Go(s.findUnfit)
	s.walker.work.start(s.Go)
}

// Changed reports a command's effects. Raft's apply goroutine calls it before they become visible.
func (s *Service) Changed(c fsm.Change) {
	if len(c.Touched) > 0 && s.FSM.MayHavePolicies() {
		s.walker.noteChange(c.Index)
	}
}

// ReplicationChanged has those chunks of a file decoded whose code survives fewer losses than its
// replicas now would. A pass would find them much later, and only under a policy.
func (s *Service) ReplicationChanged(file dfs.InodeID) {
	v, err := s.View()
	if err != nil {
		return
	}
	defer v.Close()
	if totals, _ := v.ChunkTotals(); totals.CodedChunks == 0 {
		return
	}
	_ = v.FileChunks(file, 0, func(_ int64, id dfs.ChunkID) bool { // a state that cannot be read stops the master
		if r, _, _ := v.Chunk(id); r.Coded != nil && (coder.Goal{Code: r.Coded.Code}).Weakens(&r) {
			s.walker.work.converting.add(file, id)
		}
		return true
	})
}

// checkAdmin refuses the users for whom a gateway acts with an administrator's login.
func checkAdmin(c *dfsv1.Caller) error {
	if len(c.GetWithin()) > 0 || pki.IsOrdinary(c) {
		return dfserr.Errorf(dfserr.ErrPermission, "only an administrator can manage storage policies")
	}
	return nil
}

// resolve returns the state, which the caller must close, and the live inode that a request names.
func (s *Service) resolve(ctx context.Context, c *dfsv1.Caller, ref *dfsv1.Ref) (*fsm.View, dfs.InodeID, *namespace.Inode, error) {
	if ref.GetSnapshot() != 0 {
		return nil, 0, nil, dfserr.Errorf(dfserr.ErrInvalid, "a snapshot has no storage policy: name the live path")
	}
	v, err := s.Read(ctx, 0)
	if err != nil {
		return nil, 0, nil, err
	}
	id, n, err := v.Resolve(fsm.CallerOf(c), fsm.RefOf(ref))
	if err != nil {
		v.Close()
		return nil, 0, nil, err
	}
	return v, id, &n, nil
}

// SetPolicy sets or removes a directory's policy.
func (s *Service) SetPolicy(ctx context.Context, r *dfsv1.SetPolicyRequest) (*dfsv1.SetPolicyReply, error) {
	p := r.GetPolicy()
	if err := cmp.Or(checkAdmin(r.GetCaller()), normalize(p)); err != nil {
		return nil, err
	}
	if p != nil {
		if err := s.replicas.Fleet.AwaitRegistrations(ctx); err != nil { // they may bring new classes
			return nil, err
		}
	}
	v, dir, n, err := s.resolve(ctx, r.GetCaller(), r.GetRef())
	if err != nil {
		return nil, err
	}
	if v.Close(); !n.IsDir() {
		return nil, dfserr.Errorf(dfserr.ErrNotDir, "only a directory can have a storage policy")
	}
	if refusal := s.refuse(fsm.Policy{StoragePolicy: p}); refusal != "" {
		return &dfsv1.SetPolicyReply{Refusal: refusal}, nil
	}
	ctx, release := s.Detach(ctx) // the walker must learn of the change even if the caller gives up
	defer release()
	res, err := s.Propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_Policy{Policy: &dfsv1.PolicyCommand{Directory: uint64(dir), Policy: p}}})
	if err != nil {
		return nil, err
	}
	s.walker.notePolicy(dfs.Index(res.GetIndex()))
	return &dfsv1.SetPolicyReply{}, nil
}

// normalize checks a policy, which may be nil, and gives its classes their stored names.
func normalize(p *dfsv1.StoragePolicy) (err error) {
	if p == nil {
		return nil
	}
	if len(p.ProtoReflect().GetUnknown()) > 0 {
		return dfserr.Errorf(dfserr.ErrUnsupported, "the leader does not support an option of this storage policy: upgrade the masters")
	}
	p.RestoredNs = 0
	var idleErr error
	p.Class, err = dfs.ParseClass(p.GetClass())
	p.IdleClass, idleErr = dfs.ParseClass(p.GetIdleClass())
	switch code := (fsm.Policy{StoragePolicy: p}).Code(); {
	case err != nil || idleErr != nil:
		err = cmp.Or(err, idleErr)
	case p.GetReplication() > dfs.MaxReplication:
		err = fmt.Errorf("a replication of %d: use 1 to %d", p.GetReplication(), dfs.MaxReplication)
	case p.GetAfterNs() < 0 || time.Duration(p.GetAfterNs()) > maxAfter:
		err = fmt.Errorf("an idle time of %v: use 0 to 100 years", time.Duration(p.GetAfterNs()))
	case code != dfs.Code{}:
		err = code.Check()
	}
	if err != nil {
		return dfserr.Errorf(dfserr.ErrInvalid, "%v", err)
	}
	return nil
}

// refuse returns why the chunkservers cannot follow a policy, or "" if they may.
func (s *Service) refuse(p fsm.Policy) string {
	if p.StoragePolicy == nil {
		return ""
	}
	var classes []string
	usable := 0
	for _, server := range s.replicas.Fleet.Servers() {
		classes = append(classes, dfs.ClassName(server.Class))
		if server.Class == p.GetIdleClass() && coder.Usable(&server) {
			usable++
		}
	}
	classes = slices.Compact(slices.Sorted(slices.Values(classes)))
	for _, class := range neededClasses(p) {
		if class = dfs.ClassName(class); !slices.Contains(classes, class) {
			return fmt.Sprintf("no chunkserver is in the class %s. Start one with class = %q in its configuration, or name one of the cluster's classes: %s",
				class, class, cmp.Or(strings.Join(classes, ", "), "it has none"))
		}
	}
	code := p.Code()
	if code == (dfs.Code{}) {
		return ""
	}
	const sizeLog2 = 26 // of dfs.DefaultChunkSize
	typical := chunks.Record{Replication: cmp.Or(p.GetReplication(), dfs.DefaultReplication), ChunkSizeLog2: sizeLog2}
	survey := s.replicas.Coder.Survey(goalOf(p))
	switch o := survey.Check(&typical, 1<<sizeLog2); {
	case !slices.Contains(classes, dfs.ClassName(p.GetIdleClass())):
		return fmt.Sprintf("the fragments of a chunk stay in one class: name it with --idle-class. The cluster has %s",
			cmp.Or(strings.Join(classes, ", "), "no chunkserver"))
	case usable < code.Fragments():
		return fmt.Sprintf("the code %s needs %d chunkservers, but the class %s has %d. %s",
			code, code.Fragments(), dfs.ClassName(p.GetIdleClass()), usable, wordings[codeTooWide].advice)
	case o == coder.SurvivesFewer:
		return fmt.Sprintf("the code %s survives the loss of %s, but %d replicas survive that of %d. %s",
			code, wording.Count(code.Parity, "chunkserver"), typical.Replication, typical.Replication-1, wordings[survivesFewer].advice)
	case o.OfDomains():
		return fmt.Sprintf("with the code %s, %v. %s", code, o, wordings[obstacleReasons[o]].advice)
	case o == coder.NoSaving:
		return fmt.Sprintf("the code %s saves less than a fifth of the space of %s, so nothing would be coded. Choose a code with more data fragments, or a higher replication",
			code, wording.Count(int(typical.Replication), "replica"))
	}
	return ""
}

// GetPolicy returns the policy that applies to a file or a directory.
func (s *Service) GetPolicy(ctx context.Context, r *dfsv1.GetPolicyRequest) (*dfsv1.GetPolicyReply, error) {
	v, id, n, err := s.resolve(ctx, r.GetCaller(), r.GetRef())
	if err != nil {
		return nil, err
	}
	defer v.Close()
	p, err := v.PolicyOf(id, n)
	if err != nil || p.Dir == 0 {
		return &dfsv1.GetPolicyReply{}, err
	}
	info, err := describe(v, p)
	// The home of a file with several names may be in a directory that is closed to the caller.
	if _, _, hidden := namespace.Resolve(v, fsm.CallerOf(r.GetCaller()), namespace.Ref{Path: info.GetPath()}); hidden != nil {
		info.Path = nil
	}
	return &dfsv1.GetPolicyReply{Info: info, Inherited: p.Dir != id}, err
}

func describe(v *fsm.View, p fsm.Policy) (*dfsv1.PolicyInfo, error) {
	path, err := v.DirPath(p.Dir)
	return &dfsv1.PolicyInfo{Path: path, Policy: p.StoragePolicy}, err
}

// policiesBelow returns a page of the policies at and below a directory, and the position of the
// next page.
func policiesBelow(v *fsm.View, top dfs.InodeID, after uint64) (page []fsm.Policy, next uint64, _ error) {
	err := v.Policies(top, dfs.InodeID(after), func(p fsm.Policy) bool {
		if page = append(page, p); len(page) == listPage {
			next = uint64(p.Dir)
		}
		return next == 0
	})
	return page, next, err
}

// ListPolicies returns a page of all policies.
func (s *Service) ListPolicies(ctx context.Context, r *dfsv1.ListPoliciesRequest) (*dfsv1.ListPoliciesReply, error) {
	if err := checkAdmin(r.GetCaller()); err != nil {
		return nil, err
	}
	v, err := s.Read(ctx, 0)
	if err != nil {
		return nil, err
	}
	defer v.Close()
	page, next, err := policiesBelow(v, dfs.RootInode, r.GetAfter())
	reply := &dfsv1.ListPoliciesReply{Next: next}
	for _, p := range page {
		info, pathErr := describe(v, p)
		reply.Policies, err = append(reply.Policies, info), cmp.Or(err, pathErr)
	}
	return reply, err
}
