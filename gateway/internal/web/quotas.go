package web

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"net/http"
	"slices"

	"dfs/client"
	"dfs/gateway/internal/frontend"
	"dfs/internal/wording"
)

// Quotas and snapshot schedules, as far as the user may see them.

const (
	// nearlyFull is the share of a limit from which the leader's report counts a quota.
	nearlyFull = 0.9
	// searchedDirs bounds the directories of one search for quotas, and searchedEntries the entries
	// that it reads in each.
	searchedDirs    = 500
	searchedEntries = 1000
)

// limit is one of the two limits of a quota.
type limit struct {
	Dir   crumb
	Words string // the use and the limit
	Gauge *gauge // nil if the use is unknown

	isSpace bool
	left    int64
	share   float64
}

// limitsOf returns the limits that a quota sets.
func (q *request) limitsOf(quota client.Quota) (all []limit) {
	add := func(isSpace bool, used, most int64, format func(int64) string, unit string) {
		if most == client.NoLimit {
			return
		}
		l := limit{Dir: crumb{quota.Path, q.link("/usage", quota.Path)}, isSpace: isSpace, left: most - used}
		switch {
		case quota.Counting:
			l.Words = "The limit of " + format(most) + unit + " applies once the cluster has counted its files"
		case quota.Names == 0: // of a quota above the sign-in's directory, the leader tells only what is left
			l.Words = format(most) + unit + " left"
		default:
			l.share = float64(used) / float64(max(1, most))
			l.Words, l.Gauge = format(used)+" of "+format(most)+unit, &gauge{Percent: int64(float64(used) * 100 / float64(max(1, most)))}
			if used >= most {
				l.Gauge = &gauge{max(100, l.Gauge.Percent), "bad"}
			} else if l.share >= nearlyFull {
				l.Gauge.Mood = "warn"
			}
		}
		all = append(all, l)
	}
	add(true, quota.Space, quota.SpaceLimit, wording.Size, " of space")
	add(false, quota.Names, quota.NameLimit, number, " names")
	return all
}

// usedShare returns the larger share that a directory has used of its limits.
func (q *request) usedShare(quota client.Quota) (share float64) {
	for _, l := range q.limitsOf(quota) {
		share = max(share, l.share)
	}
	return share
}

// tightestLimits returns the limit on space and the limit on names that leave a directory the
// least. It omits them if the leader cannot tell.
func (q *request) tightestLimits(ctx context.Context, p string) (tightest []limit) {
	quotas, _ := q.FS.Admin().QuotasAbove(ctx, p)
	for _, quota := range quotas {
		for _, l := range q.limitsOf(quota) {
			if i := slices.IndexFunc(tightest, func(t limit) bool { return t.isSpace == l.isSpace }); i < 0 {
				tightest = append(tightest, l)
			} else if l.left < tightest[i].left {
				tightest[i] = l
			}
		}
	}
	return tightest
}

// outOfReach reports whether an error means that the user may not list a directory, or that it is
// gone.
func outOfReach(err error) bool {
	return !errors.Is(err, client.ErrNoAccess) && slices.ContainsFunc([]error{
		client.ErrPermission, client.ErrNotExist, client.ErrNotDir, client.ErrStaleInode, client.ErrNameTooLong, client.ErrLoop,
	}, func(e error) bool { return errors.Is(err, e) })
}

// searchQuotas returns quotas of directories that the user may list, the fullest first. Only an
// administrator can ask the leader for all quotas. So it looks at the given directories and the
// user's home, and then searches the user's tree breadth first. complete says that it has seen
// every directory. After an error it returns what it has found.
func (q *request) searchQuotas(ctx context.Context, first []string) (found []client.Quota, complete bool, err error) {
	var queue []string
	queued, complete := map[string]bool{}, true
	enqueue := func(p string) {
		switch {
		case queued[p] || !within(p, q.Path):
		case len(queue) == searchedDirs:
			complete = false
		default:
			queue, queued[p] = append(queue, p), true
		}
	}
	for _, p := range slices.Concat(first, []string{q.Path, q.home()}) {
		enqueue(p)
	}
	for i := 0; i < len(queue) && err == nil; i++ {
		var s client.Summary
		var exact bool
		if s, exact, err = q.FS.Sums(ctx, queue[i]); err == nil && s.Quota.IsSet() {
			s.Quota.Path = queue[i]
			found = append(found, s.Quota)
		}
		switch entries := 0; {
		case err != nil || exact && s.Directories == 1:
		case len(queue) == searchedDirs:
			complete = false
		default:
			err = q.FS.ReadDirFunc(ctx, queue[i], "", func(info *client.FileInfo) error {
				if entries++; entries > searchedEntries {
					complete = false
					return fs.SkipAll
				}
				if info.IsDir() {
					enqueue(child(queue[i], info.Name()))
				}
				return nil
			})
		}
		if outOfReach(err) {
			err = nil
		}
	}
	slices.SortStableFunc(found, func(a, b client.Quota) int { return cmp.Compare(q.usedShare(b), q.usedShare(a)) })
	return found, complete && err == nil, err
}

// ownSnapshotDirs returns the user's directories that have snapshots or schedules. Root owns all.
func (q *request) ownSnapshotDirs(ctx context.Context) ([]client.SnapshotDir, error) {
	dirs, err := q.FS.Admin().SnapshotDirs(ctx)
	// Without certificates, the leader takes every caller for an administrator.
	dirs = slices.DeleteFunc(dirs, func(d client.SnapshotDir) bool {
		return d.Info.Attr.UID != q.User.UID && q.User.UID != 0 || !within(d.Path, q.Path)
	})
	slices.SortFunc(dirs, func(a, b client.SnapshotDir) int { return cmp.Compare(a.Path, b.Path) })
	return dirs, err
}

// quotasPage is the data of the page that lists quotas, schedules, expiry rules and policies.
type quotasPage struct {
	Limits    []limit
	Complete  bool
	Scheduled []scheduledDir
	Expiring  []expiryRule
	Policies  []policyRow
}

type scheduledDir struct {
	client.SnapshotDir
	Link string
}

func (q *request) quotas(string) {
	ctx, cancel := frontend.WithMasterTimeout(q.r.Context())
	defer cancel()
	var page quotasPage
	dirs, err := q.ownSnapshotDirs(ctx)
	if err == nil {
		page.Expiring, err = q.ownExpiryRules(ctx)
	}
	if err != nil {
		q.refuse(q.explain(err))
		return
	}
	for _, d := range dirs {
		page.Scheduled = append(page.Scheduled, scheduledDir{d, q.link("/snapshots", d.Path)})
	}
	page.Policies = q.policyRows(ctx)
	var quotas []client.Quota
	quotas, page.Complete, _ = q.searchQuotas(ctx, q.d.monitor.last.Load().fullest) // the page says that it is incomplete
	for _, quota := range quotas {
		page.Limits = append(page.Limits, q.limitsOf(quota)...)
	}
	q.d.render(q.w, http.StatusOK, "quotas", q.frame("files", "Quotas and schedules", page))
}
