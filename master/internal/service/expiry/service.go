// Package expiry is the leader's service that deletes old files by the rules of their directories
// (docs/guide/expiry.md, docs/design/deletion.md#expiry), and abandoned uploads of S3. It is
// implementation.
//
// What a scan has read is only a hint. Each deletion is a batch that fails if the file, a directory
// above it or the rule has changed since, and package meta spares the files that are open. The job
// keeps no progress, so a new leader scans every tree again.
//
// Run owns the job's state. Service.mu is a leaf.
package expiry

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/internal/permission"
	"dfs/internal/trash"
	"dfs/master/fsm"
	"dfs/master/internal/access/keys"
	"dfs/master/internal/access/pki"
	"dfs/master/internal/clientstate/session"
	"dfs/master/internal/service/meta"
	"dfs/master/internal/term"
	dfsv1 "dfs/proto/dfs/v1"
)

// Limits on a rule, and on replies.
const (
	maxClauses  = 100
	maxName     = 255  // bytes
	maxPrefix   = 1024 // bytes
	maxAge      = 100 * 365 * 24 * time.Hour
	listPage    = 16
	maxExamples = 20
)

// Leader is what the job needs besides its term. Only Run calls it.
type Leader interface {
	// TrashInterval returns the current setting; 0 means that the trash is off.
	TrashInterval() time.Duration
	// SafeMode reports whether an administrator has made the cluster refuse changes.
	SafeMode() bool

	// Create, SetXattr, Remove and Expire run a request like a client's. They add a session to its
	// header, which EndSession ends. Expire returns the index of its command.
	Create(context.Context, *dfsv1.CreateRequest) error
	SetXattr(context.Context, *dfsv1.SetXattrRequest) error
	Remove(context.Context, *dfsv1.RemoveRequest) error
	Expire(context.Context, *dfsv1.BatchRequest, *dfsv1.ExpiryGuard) (dfs.Index, error)
	EndSession(context.Context)
}

// Config is what a Service needs besides its term.
type Config struct {
	Leader   Leader
	Remover  Remover
	Sessions *session.Table
	Keys     *keys.Service
	Secure   bool // the cluster requires certificates

	SearchEvery time.Duration // the pause before each search of RunUploads; it must be positive
}

// Service answers the calls about expiry, and applies the rules, during one term. It is safe for
// concurrent use.
type Service struct {
	*term.Term
	cfg Config

	mu     sync.Mutex
	passes map[dfs.InodeID]outcome // guarded by mu
}

// outcome describes the last pass of a rule.
type outcome struct {
	index   uint64 // of the rule
	endedAt time.Time
	failure string
	denied  string // describes what the rule's user had no permission for
}

// New returns the service for a term.
func New(t *term.Term, cfg Config) *Service {
	return &Service{Term: t, cfg: cfg, passes: map[dfs.InodeID]outcome{}}
}

// lastPass returns the zero value if this term has made no pass with the rule as it is now.
func (s *Service) lastPass(dir dfs.InodeID, rule *dfsv1.ExpiryRecord) outcome {
	s.mu.Lock()
	defer s.mu.Unlock()
	if last := s.passes[dir]; last.index == rule.GetIndex() {
		return last
	}
	return outcome{}
}

// SetExpiry sets, removes or resumes a directory's rule.
func (s *Service) SetExpiry(ctx context.Context, r *dfsv1.SetExpiryRequest) (*dfsv1.SetExpiryReply, error) {
	h := r.GetHeader()
	if err := cmp.Or(meta.CheckHeader(h), checkClauses(r.GetClauses())); err != nil {
		return nil, err
	}
	h.Names, h.Covers = false, nil
	switch sets := len(r.GetClauses()) > 0; {
	case len(r.GetRef().GetPath()) > dfs.PathMax:
		return nil, dfserr.Errorf(dfserr.ErrNameTooLong, "the path has more than %d bytes", dfs.PathMax)
	case sets && r.GetResume():
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "a request cannot both set and resume a rule")
	case dfs.CheckName(r.GetHome()) != nil && (sets || len(r.GetHome()) > 0):
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "%.100q cannot name a directory in %s", r.GetHome(), trash.Homes)
	}
	rule := &dfsv1.ExpiryRecord{Clauses: r.GetClauses(), Home: r.GetHome()}
	if peer := pki.PeerOf(ctx); peer.HasCertificate() {
		rule.Member, rule.Admission = dfs.MemberName(string(peer.Admitted.Role), peer.Admitted.Name), peer.Identity.Admission
	}
	cmd := &dfsv1.ExpiryCommand{Ref: r.GetRef(), Change: &dfsv1.ExpiryCommand_Rule{Rule: rule}}
	if r.GetResume() {
		cmd.Change = &dfsv1.ExpiryCommand_Pause{Pause: dfsv1.ExpiryPause_EXPIRY_PAUSE_NONE}
	}
	res, err := s.Propose(ctx, &dfsv1.Command{Header: h, Op: &dfsv1.Command_Expiry{Expiry: cmd}})
	return &dfsv1.SetExpiryReply{Index: res.GetIndex()}, err
}

func checkClauses(clauses []*dfsv1.ExpiryClause) error {
	if len(clauses) > maxClauses {
		return dfserr.Errorf(dfserr.ErrInvalid, "an expiry rule can have at most %d clauses", maxClauses)
	}
	for _, c := range clauses {
		switch age, abort := time.Duration(c.GetAgeNs()), time.Duration(c.GetAbortUploadsNs()); {
		case len(c.ProtoReflect().GetUnknown()) > 0: // ignoring a newer client's filter would delete too much
			return dfserr.Errorf(dfserr.ErrUnsupported, "this master does not support a filter of the expiry rule")
		case min(age, abort) < 0, max(age, abort) == 0, max(age, abort) > maxAge, age%time.Second != 0, abort%time.Second != 0:
			return dfserr.Errorf(dfserr.ErrInvalid, "the age must be a number of whole seconds between one second and 100 years")
		case len(c.GetName()) > maxName || len(c.GetPrefix()) > maxPrefix:
			return dfserr.Errorf(dfserr.ErrInvalid, "a clause's name can have at most %d bytes, and its prefix %d", maxName, maxPrefix)
		}
	}
	return nil
}

// listable resolves a live directory that the caller may list.
func listable(v *fsm.View, c permission.Caller, ref *dfsv1.Ref) (dfs.InodeID, error) {
	if ref.GetSnapshot() != 0 {
		return 0, dfserr.Errorf(dfserr.ErrInvalid, "nothing expires in a snapshot: name the live directory")
	}
	dir, n, err := v.ResolveDir(c, fsm.RefOf(ref))
	if err == nil {
		_, _, err = namespace.ResolveToUse(v, c, namespace.Ref{Inode: dir})
	}
	if err != nil {
		return 0, err
	}
	return dir, namespace.Check(c, dir, &n, permission.Read|permission.Exec)
}

// ListExpiry returns one directory's rule, or a page of the rules that the caller may change.
func (s *Service) ListExpiry(ctx context.Context, r *dfsv1.ListExpiryRequest) (*dfsv1.ListExpiryReply, error) {
	v, err := s.Read(ctx, 0)
	if err != nil {
		return nil, err
	}
	defer v.Close()
	who, reply := fsm.CallerOf(r.GetCaller()), &dfsv1.ListExpiryReply{}
	add := func(dir dfs.InodeID, rule *dfsv1.ExpiryRecord) error {
		info, err := s.describe(v, dir, rule)
		reply.Rules = append(reply.Rules, info)
		return err
	}
	if r.GetRef() != nil {
		dir, err := listable(v, who, r.GetRef())
		if err != nil {
			return nil, err
		}
		rule, err := v.ExpiryRule(dir)
		if rule != nil && err == nil {
			err = add(dir, rule)
		}
		return reply, err
	}
	var inner error
	err = v.ExpiryRules(dfs.InodeID(r.GetAfter()), func(dir dfs.InodeID, rule *dfsv1.ExpiryRecord) bool {
		if n, err := v.GetInode(dir); err != nil || !who.IsRoot() && n.UID != who.UID {
			return true // ExpiryRules reports a failure of the store
		}
		if _, _, err := v.ExpiryScope(who, dir); err != nil {
			return true
		}
		if inner = add(dir, rule); len(reply.GetRules()) == listPage {
			reply.Next = uint64(dir)
		}
		return inner == nil && reply.GetNext() == 0
	})
	return reply, cmp.Or(err, inner)
}

func (s *Service) describe(v *fsm.View, dir dfs.InodeID, rule *dfsv1.ExpiryRecord) (info *dfsv1.ExpiryInfo, err error) {
	last := s.lastPass(dir, rule)
	info = &dfsv1.ExpiryInfo{Clauses: rule.GetClauses(), Uid: rule.GetCaller().GetUid(), SetNs: rule.GetSetNs(), Failure: cmp.Or(last.failure, last.denied)}
	if info.Path, err = v.DirPath(dir); err != nil {
		return nil, err
	}
	if info.Paused = "the directory is in a trash"; !inTrash(info.GetPath()) {
		info.Paused, err = s.paused(v, dir, rule)
	}
	return info, err
}

// inTrash reports whether a path leads through a trash, which may be that of a confined key.
func inTrash(path []byte) bool { return slices.Contains(strings.Split(string(path), "/"), trash.Dir) }

// paused is View.ExpiryPaused, with the reasons that the state machine cannot know.
func (s *Service) paused(v *fsm.View, dir dfs.InodeID, rule *dfsv1.ExpiryRecord) (why string, err error) {
	if why, err = v.ExpiryPaused(dir, rule, s.Now().UnixNano()); why != "" || err != nil {
		return why, err
	}
	if s.cfg.Secure && rule.GetMember() == "" {
		return "it was set without a certificate, and the cluster has since started to require one", nil
	}
	c := rule.GetCaller()
	if c.GetKey() == "" {
		return "", nil
	}
	k, why, err := s.cfg.Keys.Lookup(v, c.GetKey())
	if both, _ := dfs.Narrower(string(c.GetWithin()), k.Limits.Path); why != "" || k.Limits.ReadOnly || both != string(c.GetWithin()) || !keepsGroups(k, c) {
		return "its key " + c.GetKey() + " has lost some of its rights", err
	}
	return "", err
}

// keepsGroups reports whether a key may still use all groups of a caller.
func keepsGroups(k keys.Key, c *dfsv1.Caller) bool {
	gid, groups := k.Limits.Among(c.GetGid(), c.GetGroups())
	return gid == c.GetGid() && len(groups) == len(c.GetGroups())
}

// PlanExpiry returns a page of the files that would be due. It changes nothing.
func (s *Service) PlanExpiry(ctx context.Context, r *dfsv1.PlanExpiryRequest) (*dfsv1.PlanExpiryReply, error) {
	if err := checkClauses(r.GetClauses()); err != nil {
		return nil, err
	}
	v, err := s.Read(ctx, 0)
	if err != nil {
		return nil, err
	}
	defer v.Close()
	who := fsm.CallerOf(r.GetCaller())
	dir, err := listable(v, who, r.GetRef())
	if err != nil {
		return nil, err
	}
	p := page{v: v, who: who, clauses: r.GetClauses(), nowNs: s.Now().UnixNano(), downtime: s.Clocks.Downtime()}
	if err := p.read(dir, string(r.GetAfter())); err != nil {
		return nil, err
	}
	reply := &dfsv1.PlanExpiryReply{Next: []byte(p.next)}
	for _, f := range p.due {
		if f.spared == "" && s.cfg.Sessions.OthersOpen(0, f.id) {
			f.spared = sparedOpen
		}
		reply.Files = append(reply.Files, &dfsv1.PlanExpiryReply_File{Path: []byte(f.dirPath + f.name), Length: f.length, SinceNs: f.sinceNs, Spared: f.spared})
	}
	return reply, nil
}

// Report describes the rules that are paused or have failed, apart from those in a trash. Files
// that a rule's user may not delete do not count, because they are normal in a shared directory.
func (s *Service) Report(v *fsm.View) (*dfsv1.ExpiryReport, error) {
	report := &dfsv1.ExpiryReport{}
	var inner error
	err := v.ExpiryRules(0, func(dir dfs.InodeID, rule *dfsv1.ExpiryRecord) bool {
		if m, _ := v.MirrorAbove(dir); m.Protected() { // ExpiryRules returns any error
			return true
		}
		var info *dfsv1.ExpiryInfo
		info, inner = s.describe(v, dir, rule)
		if inner == nil && info.GetPaused()+s.lastPass(dir, rule).failure != "" && !inTrash(info.GetPath()) {
			if report.Stopped++; len(report.GetExamples()) < maxExamples {
				info.Clauses, report.Examples = nil, append(report.Examples, info)
			}
		}
		return inner == nil
	})
	return report, cmp.Or(err, inner)
}
