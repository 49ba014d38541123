package client

import (
	"context"
	"time"

	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// ExpiryClause lets the regular files below a directory expire. A file's age counts from its ctime,
// or from a later move of a directory above it. If several clauses match, the shortest age applies.
type ExpiryClause struct {
	Name     string        // a label, such as the id of an S3 lifecycle rule
	Prefix   string        // what the file's path below the directory begins with; "" matches all
	Age      time.Duration // whole seconds
	Disabled bool
	// AbortUploads, if not 0, is how long after their start S3's multipart uploads are aborted, if
	// the directory is their bucket. Age may then be 0, so that no file expires.
	AbortUploads time.Duration
}

// ExpiryRule describes the rule of a directory.
type ExpiryRule struct {
	Path    string
	Clauses []ExpiryClause
	UID     uint32 // the user who has set it, and as whom it acts
	Set     time.Time
	Paused  string // why it is paused; empty if it is not
	Failure string // why its last pass failed or lacked permissions; empty if it did not
}

// ExpiringFile is a file that is old enough to expire.
type ExpiringFile struct {
	Path   string // relative to the rule's directory
	Size   int64
	Since  time.Time // when its age began
	Spared string    // why it stays for now, such as "open"; empty if it goes
}

func expiryRulesOf(list []*dfsv1.ExpiryInfo) (rules []ExpiryRule) {
	for _, m := range list {
		rule := ExpiryRule{Path: string(m.GetPath()), UID: m.GetUid(), Set: time.Unix(0, m.GetSetNs()), Paused: m.GetPaused(), Failure: m.GetFailure()}
		for _, c := range m.GetClauses() {
			rule.Clauses = append(rule.Clauses, ExpiryClause{c.GetName(), string(c.GetPrefix()), time.Duration(c.GetAgeNs()), c.GetDisabled(), time.Duration(c.GetAbortUploadsNs())})
		}
		rules = append(rules, rule)
	}
	return rules
}

func clauseMessages(clauses []ExpiryClause) (list []*dfsv1.ExpiryClause) {
	for _, c := range clauses {
		list = append(list, &dfsv1.ExpiryClause{Name: c.Name, Prefix: []byte(c.Prefix), AgeNs: int64(c.Age), Disabled: c.Disabled, AbortUploadsNs: int64(c.AbortUploads)})
	}
	return list
}

// ExpiryOptions configures Admin.SetExpiry.
type ExpiryOptions struct {
	// TrashUser names the caller's trash, /user/TrashUser/.Trash, into which the files go while the
	// trash is on. It is required, except in a dry run, because the trash may be turned on later.
	TrashUser string
	// DryRun changes nothing, and only reports to OnDue the files that would be due now. Any user
	// who may list the directory can make a dry run, even one who may not set its rule.
	DryRun bool
	// OnDue, if not nil, gets each of those files in a dry run, until it returns false.
	OnDue func(ExpiringFile) bool
}

// SetExpiry replaces the rule by which the leader deletes old files below dir. Files that are due
// already go within seconds, so make a dry run first. Only the directory's owner and root may set
// a rule. It acts with this client's ids and limits, and pauses if the directory's owner changes,
// or the client's login or key ends. A call that only drops some of the clauses leaves the rule's
// user, login and pause as they are.
func (a Admin) SetExpiry(ctx context.Context, dir string, clauses []ExpiryClause, o ExpiryOptions) error {
	if o.DryRun {
		return a.c.planExpiry(ctx, dir, clauses, o.OnDue)
	}
	if len(clauses) == 0 {
		return explainedErr("set expiry", dir, dfserr.Errorf(dfserr.ErrInvalid, "an expiry rule needs a clause"))
	}
	if o.TrashUser == "" {
		return explainedErr("set expiry", dir, dfserr.Errorf(dfserr.ErrInvalid, "an expiry rule needs the name of the user whose trash gets the files"))
	}
	return a.c.changeExpiry(ctx, "set expiry", dir, &dfsv1.SetExpiryRequest{Clauses: clauseMessages(clauses), Home: []byte(o.TrashUser)})
}

// RemoveExpiry removes the rule of dir, if it has one. The rule deletes nothing after the call has
// returned.
func (a Admin) RemoveExpiry(ctx context.Context, dir string) error {
	return a.c.changeExpiry(ctx, "remove expiry", dir, &dfsv1.SetExpiryRequest{})
}

// ResumeExpiry ends the pause that follows a jump of the leader's clock or the restore of a backup.
// The rule keeps its user. Other pauses need SetExpiry with the same clauses.
func (a Admin) ResumeExpiry(ctx context.Context, dir string) error {
	return a.c.changeExpiry(ctx, "resume expiry", dir, &dfsv1.SetExpiryRequest{Resume: true})
}

func (c *Client) changeExpiry(ctx context.Context, op, dir string, req *dfsv1.SetExpiryRequest) error {
	return callAbout(ctx, op, dir, func(r *dfsv1.Ref) error {
		req.Ref = r
		return mutate(ctx, c, dfsv1.MasterClient.SetExpiry, req, &req.Header)
	})
}

// ExpiryRule returns the rule of dir itself, which has no clauses if there is none. The caller must
// be able to list dir.
func (a Admin) ExpiryRule(ctx context.Context, dir string) (rule ExpiryRule, _ error) {
	err := callAbout(ctx, "get expiry", dir, func(r *dfsv1.Ref) error {
		reply, err := ask(ctx, a.c, dfsv1.MasterClient.ListExpiry, &dfsv1.ListExpiryRequest{Caller: a.c.caller, Ref: r})
		if rules := expiryRulesOf(reply.GetRules()); len(rules) > 0 {
			rule = rules[0]
		}
		return err
	})
	return rule, err
}

// ExpiryRules returns the rules of the caller's directories, or all rules for root, in no
// particular order.
func (a Admin) ExpiryRules(ctx context.Context) (all []ExpiryRule, _ error) {
	err := callAbout(ctx, "list expiry", "/", func(*dfsv1.Ref) error {
		for after := uint64(0); ; {
			reply, err := ask(ctx, a.c, dfsv1.MasterClient.ListExpiry, &dfsv1.ListExpiryRequest{Caller: a.c.caller, After: after})
			all = append(all, expiryRulesOf(reply.GetRules())...)
			if after = reply.GetNext(); err != nil || after == 0 {
				return err
			}
		}
	})
	return all, err
}

// planExpiry is the dry run of Admin.SetExpiry.
func (c *Client) planExpiry(ctx context.Context, dir string, clauses []ExpiryClause, fn func(ExpiringFile) bool) error {
	return callAbout(ctx, "plan expiry", dir, func(r *dfsv1.Ref) error {
		for after := []byte(nil); ; {
			req := &dfsv1.PlanExpiryRequest{Caller: c.caller, Ref: r, Clauses: clauseMessages(clauses), After: after}
			reply, err := ask(ctx, c, dfsv1.MasterClient.PlanExpiry, req)
			for _, f := range reply.GetFiles() {
				if fn == nil || !fn(ExpiringFile{string(f.GetPath()), f.GetLength(), time.Unix(0, f.GetSinceNs()), f.GetSpared()}) {
					return nil
				}
			}
			if after = reply.GetNext(); err != nil || len(after) == 0 {
				return err
			}
		}
	})
}
