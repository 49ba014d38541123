package client

import (
	"context"
	"errors"
	"fmt"

	"dfs/internal/dfserr"
	"dfs/internal/wording"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file gives a directory that returns to its old place the quota and the storage policy of the
// one that it stands for, and names the settings that it does not get.

// limitedDir is a directory whose quota is set at the end, because its files may exceed it.
type limitedDir struct {
	path   string
	ref    *dfsv1.Ref
	limits *dfsv1.QuotaLimits
}

// restoreSettings gives a directory settings that it lacks.
func (r *restore) restoreSettings(ctx context.Context, s *dfsv1.DirectorySettings, live *Attr, path string) {
	if p := s.GetPolicy(); p != nil {
		if err := orRefusal(ask(ctx, r.c, dfsv1.MasterClient.SetPolicy, &dfsv1.SetPolicyRequest{Caller: r.c.caller, Ref: live.ref(), Policy: p})); err != nil {
			r.policyNotRestored(path, p, whyNotSet(err))
		}
	}
	if s.GetLimits() != nil {
		r.mu.Lock()
		r.limited = append(r.limited, limitedDir{path, live.ref(), s.GetLimits()})
		r.mu.Unlock()
	}
	r.rulesNotRestored(path, s)
}

// completeSettings handles a directory that has taken the place of the snapshot's, perhaps in an
// earlier restore. It keeps the settings that it has, and gets the others only with Replace.
func (r *restore) completeSettings(ctx context.Context, from, live *Attr, path string) {
	if !r.inPlace || !r.replaces(from, live) {
		return
	}
	s, err := r.lackingSettings(ctx, from, live)
	switch {
	case err != nil:
		r.notRestored(path, "its settings were not compared with the old ones: "+stripPath(err).Error())
	case r.o.Replace:
		r.restoreSettings(ctx, s, live, path)
	default:
		const why = "the directory exists, so only an administrator's restore that replaces files sets it"
		if s.GetPolicy() != nil {
			r.policyNotRestored(path, s.GetPolicy(), why)
		}
		if s.GetLimits() != nil {
			r.quotaNotRestored(path, s.GetLimits(), why)
		}
		r.rulesNotRestored(path, s)
	}
}

// lackingSettings returns the last settings of from, without each kind of which live has its own.
func (r *restore) lackingSettings(ctx context.Context, from, live *Attr) (*dfsv1.DirectorySettings, error) {
	recorded, err := r.c.statRecorded(ctx, from)
	s := recorded.GetSettings()
	if s == nil || err != nil {
		return nil, err
	}
	ctx = Below(ctx, "/", Dir{live.Inode, live.permit})
	if s.GetLimits() != nil {
		if sum, err := r.c.Summary(ctx, "/"); err != nil {
			return nil, err
		} else if sum.Quota.IsSet() {
			s.Limits = nil
		}
	}
	if s.GetPolicy() != nil {
		if p, err := r.c.Admin().PolicyAt(ctx, "/"); err != nil {
			return nil, err
		} else if p != nil && !p.Inherited {
			s.Policy = nil
		}
	}
	if s.GetExpires() {
		rule, err := r.c.Admin().ExpiryRule(ctx, "/")
		if err != nil {
			return nil, err
		}
		s.Expires = len(rule.Clauses) == 0
	}
	if s.GetTakesSnapshots() {
		_, about, err := r.c.Snapshots(ctx, "/")
		if err != nil {
			return nil, err
		}
		s.TakesSnapshots = !about.Allowed && len(about.Rules) == 0
	}
	return s, nil
}

// rulesNotRestored names an expiry rule and schedules. They act in the name of whoever sets them,
// and delete data, so they are left to the user.
func (r *restore) rulesNotRestored(path string, s *dfsv1.DirectorySettings) {
	if s.GetExpires() {
		r.notRestored(path, "its expiry rule was not restored; set it again")
	}
	if s.GetTakesSnapshots() {
		r.notRestored(path, "its schedules of snapshots, or its owner's permission to take them, were not restored; set them again")
	}
}

func (r *restore) quotaNotRestored(path string, l *dfsv1.QuotaLimits, why string) {
	r.notRestored(path, fmt.Sprintf("its quota (%s) was not restored: %s", describeLimits(l), why))
}

func (r *restore) policyNotRestored(path string, p *dfsv1.StoragePolicy, why string) {
	r.notRestored(path, fmt.Sprintf("its storage policy (%s) was not restored: %s", describePolicy(p), why))
}

func whyNotSet(err error) string {
	if errors.Is(err, ErrPermission) || errors.Is(err, dfserr.ErrNoAccess) {
		return "only an administrator can set it"
	}
	return err.Error()
}

func describeLimits(l *dfsv1.QuotaLimits) string {
	switch names, space := fmt.Sprint(l.GetNames(), " names"), fmt.Sprint(l.GetSpace(), " bytes"); {
	case l.Names == nil:
		return space
	case l.Space == nil:
		return names
	default:
		return names + " and " + space
	}
}

func describePolicy(m *dfsv1.StoragePolicy) string {
	p := dirPolicyOf(&dfsv1.PolicyInfo{Policy: m})
	text := "class " + p.Class
	if p.Replication != 0 {
		text += fmt.Sprint(", replication ", p.Replication)
	}
	if p.After != 0 {
		text += ", idle after " + wording.Interval(p.After)
	}
	if p.IdleClass != p.Class {
		text += ", idle class " + p.IdleClass
	}
	if p.Code != (Code{}) {
		text += ", code " + p.Code.String()
	}
	if p.LessRedundancy {
		text += ", less redundancy"
	}
	return text
}
