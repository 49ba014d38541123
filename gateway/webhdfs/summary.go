package webhdfs

import (
	"context"
	"io/fs"
	"sync"
	"time"

	"dfs/client"
	"dfs/gateway/frontend"
)

// longTaskTimeout bounds operations that process a whole tree or file before they respond. Hadoop's
// client waits for one minute.
const longTaskTimeout = 50 * time.Second

// longContext returns the context for such an operation. instead is the advice for the user after a
// timeout.
func (q *request) longContext(ctx context.Context, instead string) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, longTaskTimeout, refused.errorf("%s of %s timed out after %v: %s", q.op, q.path, longTaskTimeout, instead))
}

// summary holds the totals of a tree.
type summary struct {
	dirs, files  int64
	length, used int64 // bytes; used counts all replicas
}

func (q *request) contentSummary(ctx context.Context) error {
	s, err := q.summarize(ctx)
	if err != nil {
		return err
	}
	return q.reply(object{"ContentSummary": object{
		"directoryCount": s.dirs, "fileCount": s.files, "length": s.length, "spaceConsumed": s.used,
		"quota": -1, "spaceQuota": -1, "typeQuota": object{}, "ecPolicy": "",
		"snapshotDirectoryCount": 0, "snapshotFileCount": 0, "snapshotLength": 0, "snapshotSpaceConsumed": 0,
	}})
}

func (q *request) quotaUsage(ctx context.Context) error {
	s, err := q.summarize(ctx)
	if err != nil {
		return err
	}
	return q.reply(object{"QuotaUsage": object{
		"fileAndDirectoryCount": s.dirs + s.files, "spaceConsumed": s.used, "quota": -1, "spaceQuota": -1, "typeQuota": object{},
	}})
}

// summarize computes the totals of the request's path. It follows no symbolic links below that
// path.
func (q *request) summarize(quick context.Context) (s summary, _ error) {
	top, err := q.FS.Stat(quick, q.path)
	if err != nil {
		return s, q.notFoundError(err)
	}
	if !top.IsDir() {
		s.add(&top.Attr)
		return s, nil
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
	err = q.FS.Walk(client.Below(ctx, q.path, top.Dir()), q.path, func(path string, entry fs.DirEntry, err error) error {
		dog.feed()
		switch {
		case absent(err) && path != q.path: // removed meanwhile
			return nil
		case err != nil:
			return q.notFoundError(err)
		case nameOnly(entry.(*client.FileInfo)):
			return &fs.PathError{Op: "stat", Path: path, Err: client.ErrPermission}
		}
		a, err := q.exact(ctx, path, entry.(*client.FileInfo))
		if err == nil {
			s.add(a)
		}
		return err
	})
	return s, withCause(ctx, err)
}

func (s *summary) add(a *client.Attr) {
	if a.Mode.IsDir() {
		s.dirs++
		return
	}
	s.files++
	if a.Mode.IsRegular() {
		s.length += a.Size
		s.used += a.Allocated() * int64(a.Replication) // as in HDFS, even for an inline file
	}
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
