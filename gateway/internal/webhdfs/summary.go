package webhdfs

import (
	"cmp"
	"context"
	"errors"
	"math"
	"sync"

	"dfs/client"
	"dfs/gateway/internal/frontend"
	"dfs/internal/onclient/hdfspolicy"
)

func (q *request) contentSummary(ctx context.Context) error {
	ec, _ := hdfspolicy.ECAt(ctx, q.FS.Admin(), q.path) // first, because a walk outlasts ctx; summarize reports any error
	s, err := q.summarize(ctx, false)
	if err != nil {
		return err
	}
	return q.reply(object{"ContentSummary": object{
		"directoryCount": s.Directories, "fileCount": s.Files, "length": s.Length, "spaceConsumed": s.Space,
		"quota": s.Quota.NameLimit, "spaceQuota": s.Quota.SpaceLimit, "typeQuota": object{}, "ecPolicy": ec.Name,
		"snapshotDirectoryCount": 0, "snapshotFileCount": 0, "snapshotLength": 0, "snapshotSpaceConsumed": 0,
	}})
}

func (q *request) quotaUsage(ctx context.Context) error {
	s, err := q.summarize(ctx, true)
	if err != nil {
		return err
	}
	names, space := s.Directories+s.Files, s.Space
	if s.Quota.IsSet() {
		names, space = s.Quota.Names, s.Quota.Space
	}
	return q.reply(object{"QuotaUsage": object{
		"fileAndDirectoryCount": names, "spaceConsumed": space, "quota": s.Quota.NameLimit, "spaceQuota": s.Quota.SpaceLimit, "typeQuota": object{},
	}})
}

// setQuota follows HDFS: -1 clears a limit, and the largest number keeps it.
func (q *request) setQuota(ctx context.Context) error {
	limit := func(param string) *int64 {
		if n := q.number(param, math.MaxInt64, client.NoLimit, math.MaxInt64); n != math.MaxInt64 {
			return &n
		}
		return nil
	}
	change := client.QuotaChange{Names: limit("namespacequota"), Space: limit("storagespacequota")}
	if err := cmp.Or(q.paramErr, q.requireSuperuser()); err != nil {
		return err
	}
	switch err := q.FS.Admin().SetQuota(ctx, q.path, change); {
	case errors.Is(err, client.ErrNoAccess):
		return accessDenied.errorf("This gateway cannot set quotas, because it does not run with an administrator's login. Use 'dfs quota set'.")
	case errors.Is(err, client.ErrNotDir):
		return notFound.errorf("Directory does not exist: %s", q.path)
	default:
		return q.done(err)
	}
}

// summarize is Client.Summary with the gateway's limits on walks. With quotaOnly, it does not walk
// a directory whose quota has its use.
func (q *request) summarize(quick context.Context, quotaOnly bool) (client.Summary, error) {
	s, ok, err := q.FS.Sums(quick, q.path)
	switch {
	case ok, quotaOnly && s.Quota.IsSet() && !s.Quota.Counting && err == nil:
		return s, s.Check()
	case errors.Is(err, client.ErrNotDir):
		a, err := q.stat(quick)
		if err != nil {
			return s, err
		}
		if !a.Mode.IsDir() {
			s = client.SummaryOfFile(a)
			return s, s.Check()
		}
	case err != nil:
		return s, q.notFoundError(err)
	}
	leave, err := q.d.walks.enter(quick, q.User.UID)
	if err != nil {
		return s, err
	}
	defer leave()
	quick, cancelQuick := frontend.WithMasterTimeout(q.r.Context()) // restart the timeout after the wait for a slot
	defer cancelQuick()
	ctx, dog, stop := q.watch(quick)
	defer stop()
	ctx, cancel := q.longContext(ctx, "request its subdirectories separately, or use dfs count")
	defer cancel()
	s, err = q.FS.SumByWalk(ctx, q.path, client.SumOptions{Quota: &s.Quota, Progress: dog.feed})
	return s, withCause(ctx, q.notFoundError(err))
}

// maxWalksPerUser bounds the concurrent tree walks of one user at a gateway.
const maxWalksPerUser = 8

// walks counts the walks in progress. Results are not cached, because this gateway does not learn
// of the user's writes through another gateway or a mount.
type walks struct {
	mu    sync.Mutex
	users map[uint32]*walker // guarded by mu; only users with a request in progress
}

type walker struct {
	requests int           // guarded by walks.mu: walking or waiting
	walking  chan struct{} // semaphore for running walks
}

// enter waits until the user may start another walk.
func (w *walks) enter(ctx context.Context, uid uint32) (leave func(), _ error) {
	u := w.count(uid, 1)
	select {
	case u.walking <- struct{}{}:
		return func() {
			<-u.walking
			w.count(uid, -1)
		}, nil
	case <-ctx.Done():
		w.count(uid, -1)
		return nil, retriable.errorf("This gateway is already computing %d summaries for this user. Try again.", maxWalksPerUser)
	}
}

func (w *walks) count(uid uint32, more int) *walker {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.users == nil {
		w.users = map[uint32]*walker{}
	}
	u := w.users[uid]
	if u == nil {
		u = &walker{walking: make(chan struct{}, maxWalksPerUser)}
		w.users[uid] = u
	}
	if u.requests += more; u.requests == 0 {
		delete(w.users, uid)
	}
	return u
}
