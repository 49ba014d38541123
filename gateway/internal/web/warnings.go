package web

import (
	"context"
	"slices"
	"sync"
	"time"

	"dfs/client"
	"dfs/internal/onclient/health"
)

// The overview's warnings about quotas, schedules and expiry rules. The report that all browsers
// share only counts them, and this file adds the directories that one user may list.

const (
	namingTimeout = 2 * time.Second // the overview must not wait long for the masters
	maxNamedDirs  = 20
	searchTTL     = 5 * time.Minute
	maxSearches   = 1000
)

// searchCache remembers the nearly full directories that each user's search has found, so that a
// refresh of the overview does not repeat the search. It is safe for concurrent use.
type searchCache struct {
	mu  sync.Mutex
	all map[string]search // by Scope; at most maxSearches
}

type search struct {
	at       time.Time
	reported int64 // the report's number of nearly full quotas at that time
	dirs     []string
}

// get returns a recent search that was made for the same number of nearly full quotas.
func (c *searchCache) get(scope string, reported int64) (dirs []string, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.all[scope]
	return s.dirs, s.reported == reported && time.Since(s.at) < searchTTL
}

func (c *searchCache) put(scope string, reported int64, dirs []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.all == nil || len(c.all) >= maxSearches {
		c.all = map[string]search{}
	}
	c.all[scope] = search{time.Now(), reported, dirs}
}

// warnsOfDirs reports whether a report has a warning about directories.
func warnsOfDirs(r *client.ClusterReport) bool {
	return r.QuotasNearlyFull > 0 || r.ExpiryRulesStopped > 0 || r.Snapshots != nil && r.Snapshots.FailingRules > 0
}

// withoutDirs returns a copy of a report that names no directory, and the nearly full ones that it
// has named. The leader names them to a gateway whose login is an administrator's.
func withoutDirs(r client.ClusterReport) (_ *client.ClusterReport, fullest []string) {
	for _, quota := range r.FullestQuotas {
		fullest = append(fullest, quota.Path)
	}
	if r.FullestQuotas, r.StoppedExpiryRules, r.Policies.Blocked = nil, nil, nil; r.Snapshots != nil {
		r.Snapshots = new(*r.Snapshots)
		r.Snapshots.Failing = nil
	}
	r.Mirrors.Examples, r.Mirrors.OldPaths = nil, nil
	return &r, fullest
}

// nameDirs makes the verdict of s, which must be the request's own copy, name the directories that
// the user may list. It returns links to them.
func (q *request) nameDirs(s *snapshot) (named []crumb) {
	ctx, cancel := context.WithTimeout(q.r.Context(), namingTimeout)
	defer cancel()
	r := *s.Report
	if r.QuotasNearlyFull > 0 {
		r.FullestQuotas = q.nearlyFullQuotas(ctx, s)
	}
	for _, quota := range r.FullestQuotas {
		named = append(named, crumb{quota.Path, q.link("/usage", quota.Path)})
	}
	if r.Snapshots != nil && r.Snapshots.FailingRules > 0 {
		r.Snapshots = new(*r.Snapshots)
		dirs, _ := q.ownSnapshotDirs(ctx) // the warning stands without names
		for _, d := range dirs {
			d.Rules = slices.DeleteFunc(d.Rules, func(rule client.SnapshotRule) bool { return rule.Failure == "" })
			if len(d.Rules) > 0 && len(r.Snapshots.Failing) < maxNamedDirs {
				r.Snapshots.Failing = append(r.Snapshots.Failing, d)
				named = append(named, crumb{d.Path, q.link("/snapshots", d.Path)})
			}
		}
	}
	if r.ExpiryRulesStopped > 0 {
		rules, _ := q.ownExpiryRules(ctx) // the warning stands without names
		for _, rule := range rules {
			if rule.stopped() && len(r.StoppedExpiryRules) < maxNamedDirs {
				r.StoppedExpiryRules = append(r.StoppedExpiryRules, rule.ExpiryRule)
				named = append(named, crumb{rule.Path, rule.Link})
			}
		}
	}
	s.Verdict = health.Judge(&r, s.Masters, s.At)
	return named
}

// nearlyFullQuotas returns the nearly full quotas that the user's search finds. It reads each of
// them again, because the use and the user's permissions may have changed since the search.
func (q *request) nearlyFullQuotas(ctx context.Context, s *snapshot) (full []client.Quota) {
	if dirs, ok := q.d.searches.get(q.Scope, s.Report.QuotasNearlyFull); ok {
		for _, p := range dirs {
			sums, _, err := q.FS.Sums(ctx, p)
			if sums.Quota.Path = p; err == nil && q.usedShare(sums.Quota) >= nearlyFull {
				full = append(full, sums.Quota)
			}
		}
		return full
	}
	found, _, _ := q.searchQuotas(ctx, s.fullest) // a busy leader must not get the search with every refresh
	var dirs []string
	for _, quota := range found {
		if q.usedShare(quota) >= nearlyFull && len(full) < maxNamedDirs {
			full, dirs = append(full, quota), append(dirs, quota.Path)
		}
	}
	if q.r.Context().Err() == nil {
		q.d.searches.put(q.Scope, s.Report.QuotasNearlyFull, dirs)
	}
	return full
}
