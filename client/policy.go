package client

import (
	"cmp"
	"context"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// DefaultClass is the class of the chunkservers that have been given none. It holds the data
// without a storage policy.
const DefaultClass = dfs.DefaultClass

// Code is an erasure code with Data and Parity fragments. The zero value stands for replication.
type Code = dfs.Code

// Policy is a storage policy. It says how the files below a directory are stored, unless a nearer
// directory has one. The letter case of a class does not matter.
type Policy struct {
	Class       string        // gets the new data; "" means DefaultClass
	Replication int           // of the new files that ask for none; 0 means the default
	After       time.Duration // a closed file is idle once it has not changed for this long; 0 means at once
	IdleClass   string        // gets the data of idle files; "" means Class
	Code        Code          // of idle files
	// LessRedundancy allows a code that survives the loss of fewer chunkservers or racks than a
	// file's replicas.
	LessRedundancy bool
}

// DirPolicy is a directory's storage policy, in which both classes are named.
type DirPolicy struct {
	Dir string // empty if the caller may not see the directory
	Policy
}

func dirPolicyOf(info *dfsv1.PolicyInfo) DirPolicy {
	p := info.GetPolicy()
	return DirPolicy{string(info.GetPath()), Policy{
		Class: dfs.ClassName(p.GetClass()), Replication: int(p.GetReplication()), After: time.Duration(p.GetAfterNs()),
		IdleClass: dfs.ClassName(p.GetIdleClass()), Code: Code{Data: int(p.GetDataFragments()), Parity: int(p.GetParityFragments())},
		LessRedundancy: p.GetLessRedundancy(),
	}}
}

// SetPolicy replaces the storage policy of a directory. Only an administrator may. Idle files begin
// to follow it at once, so coded files are replicated again if it has no code. The leader refuses a
// class without chunkservers, and a code that they cannot hold.
func (a Admin) SetPolicy(ctx context.Context, dir string, p Policy) error {
	return callAbout(ctx, "set policy", dir, func(r *dfsv1.Ref) error {
		if p.Replication < 0 || p.Replication > dfs.MaxReplication {
			return dfserr.Errorf(dfserr.ErrInvalid, "replication %d: expected 0 to %d", p.Replication, dfs.MaxReplication)
		}
		if err := p.Code.Check(); err != nil && p.Code != (Code{}) {
			return dfserr.Errorf(dfserr.ErrInvalid, "%v", err)
		}
		return orRefusal(ask(ctx, a.c, dfsv1.MasterClient.SetPolicy, &dfsv1.SetPolicyRequest{Caller: a.c.caller, Ref: r, Policy: &dfsv1.StoragePolicy{
			Class: p.Class, Replication: uint32(p.Replication), AfterNs: int64(p.After), IdleClass: cmp.Or(p.IdleClass, p.Class),
			DataFragments: uint32(p.Code.Data), ParityFragments: uint32(p.Code.Parity), LessRedundancy: p.LessRedundancy,
		}}))
	})
}

// UnsetPolicy removes the storage policy of a directory, if it has one. Only an administrator may.
// The files then follow the policy of a directory above. Without one, their data stays as it is.
func (a Admin) UnsetPolicy(ctx context.Context, dir string) error {
	return callAbout(ctx, "unset policy", dir, func(r *dfsv1.Ref) error {
		return orRefusal(ask(ctx, a.c, dfsv1.MasterClient.SetPolicy, &dfsv1.SetPolicyRequest{Caller: a.c.caller, Ref: r}))
	})
}

// AppliedPolicy is the storage policy that applies to a path.
type AppliedPolicy struct {
	DirPolicy
	Inherited bool // it is the policy of a directory above the path
}

// PolicyAt returns the storage policy that applies to a file or a directory, or nil if none does.
// Any user may ask.
func (a Admin) PolicyAt(ctx context.Context, path string) (p *AppliedPolicy, _ error) {
	err := callAbout(ctx, "get policy", path, func(r *dfsv1.Ref) error {
		reply, err := ask(ctx, a.c, dfsv1.MasterClient.GetPolicy, &dfsv1.GetPolicyRequest{Caller: a.c.caller, Ref: r})
		if reply.GetInfo() != nil {
			p = &AppliedPolicy{dirPolicyOf(reply.GetInfo()), reply.GetInherited()}
		}
		return err
	})
	return p, err
}

// Policies returns all storage policies, in no particular order. Only an administrator may.
func (a Admin) Policies(ctx context.Context) (all []DirPolicy, _ error) {
	err := callAbout(ctx, "list policies", "/", func(*dfsv1.Ref) error {
		for after := uint64(0); ; {
			reply, err := ask(ctx, a.c, dfsv1.MasterClient.ListPolicies, &dfsv1.ListPoliciesRequest{Caller: a.c.caller, After: after})
			for _, info := range reply.GetPolicies() {
				all = append(all, dirPolicyOf(info))
			}
			if after = reply.GetNext(); err != nil || after == 0 {
				return err
			}
		}
	})
	return all, err
}

// PolicyStatus counts the regular files at and below a path, without those to which a nearer policy
// applies.
type PolicyStatus struct {
	Path   string
	Policy DirPolicy
	// Counting means that the first count under this policy has not ended, so the figures are too
	// low.
	Counting bool
	Age      time.Duration // the time since the count began

	Files, Bytes         int64
	DoneFiles, DoneBytes int64
	CodedBytes           int64
	SavedBytes           int64 // how much less the fragments take than the replicas would
	Reasons              []PolicyReason
	NextIdle             time.Duration // the time until the first file with the reason "not-idle" is idle
	Margin               *Margin       // of the code on the present chunkservers; may be nil
}

// Has reports whether any file has a reason of a kind.
func (s *PolicyStatus) Has(kind ReasonKind) bool {
	for _, r := range s.Reasons {
		if r.Kind == kind {
			return true
		}
	}
	return false
}

// PolicyReason counts the data that is not as its policy says for one reason. A file counts for
// each reason that one of its chunks has.
type PolicyReason struct {
	Name         string // a word for programs, such as "small"
	Kind         ReasonKind
	Text, Advice string // for people; the advice may be empty
	Files, Bytes int64
	Example      string // the path of one of the files
}

// ReasonKind says what becomes of the data that has a PolicyReason.
type ReasonKind string

// The kinds of reasons.
const (
	ReasonNotIdle ReasonKind = "waiting" // its file is open, or has changed recently
	ReasonQueued  ReasonKind = "queued"  // the leader is working on it, or will when it can
	ReasonSkipped ReasonKind = "skipped" // it stays as it is, and no action is needed
	ReasonBlocked ReasonKind = "blocked" // it stays as it is until an administrator acts
)

func reasonKindOf(k dfsv1.PolicyReason_Kind) ReasonKind {
	switch k {
	case dfsv1.PolicyReason_NOT_IDLE:
		return ReasonNotIdle
	case dfsv1.PolicyReason_QUEUED:
		return ReasonQueued
	case dfsv1.PolicyReason_SKIPPED:
		return ReasonSkipped
	}
	return ReasonBlocked
}

func policyStatusesOf(list []*dfsv1.PolicyStatus) (out []PolicyStatus) {
	for _, m := range list {
		s := PolicyStatus{
			Path: string(m.GetPath()), Policy: dirPolicyOf(m.GetInfo()), Counting: m.GetCounting(), Age: time.Duration(m.GetAgeMs()) * time.Millisecond,
			Files: m.GetFiles(), Bytes: m.GetBytes(), DoneFiles: m.GetDoneFiles(), DoneBytes: m.GetDoneBytes(),
			CodedBytes: m.GetCodedBytes(), SavedBytes: m.GetSavedBytes(), NextIdle: time.Duration(m.GetNextIdleMs()) * time.Millisecond,
			Margin: marginOf(m.GetMargin()),
		}
		for _, r := range m.GetReasons() {
			s.Reasons = append(s.Reasons, PolicyReason{
				Name: r.GetName(), Kind: reasonKindOf(r.GetKind()), Text: r.GetText(), Advice: r.GetAdvice(),
				Files: r.GetFiles(), Bytes: r.GetBytes(), Example: string(r.GetExample()),
			})
		}
		out = append(out, s)
	}
	return out
}

// PolicyStatus says how far the files at and below a path follow their storage policies. It returns
// a status for the path itself, if a policy applies to it, and one for each directory below it that
// has a policy. The leader counts the files again, but answers with older counts if that takes more
// than two seconds. Only an administrator may ask.
func (a Admin) PolicyStatus(ctx context.Context, path string) (all []PolicyStatus, _ error) {
	err := callAbout(ctx, "policy status", path, func(r *dfsv1.Ref) error {
		for after := uint64(0); ; {
			reply, err := ask(ctx, a.c, dfsv1.MasterClient.PolicyStatus, &dfsv1.PolicyStatusRequest{Caller: a.c.caller, Ref: r, After: after})
			all = append(all, policyStatusesOf(reply.GetTrees())...)
			if after = reply.GetNext(); err != nil || after == 0 {
				return err
			}
		}
	})
	return all, err
}
