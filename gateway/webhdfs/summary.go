package webhdfs

import (
	"context"
	"io/fs"
	"sync"
	"time"

	"dfs/client"
	"dfs/gateway/door"
)

// longTask bounds what goes through a whole tree or file before it answers. Hadoop's client waits
// for a minute.
const longTask = 50 * time.Second

// long returns the context of such a task; instead says what the user can do if it takes too long.
func (q *request) long(ctx context.Context, instead string) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, longTask, refused.saying("%s of %s has not ended within %v: %s", q.op, q.path, longTask, instead))
}

// summary is what a tree holds.
type summary struct {
	dirs, files  int64
	length, used int64 // bytes; the second of all replicas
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

func (q *request) summarize(quick context.Context) (summary, error) {
	ctx, dog, stop := q.watch(quick)
	defer stop()
	ctx, cancel := q.long(ctx, "ask for its parts, or use dfs count")
	defer cancel()
	dog.timer.Stop() // a walk that this one waits for has its own
	return q.d.walks.share(ctx, walkKey{q.Scope, q.path}, func() (s summary, _ error) {
		dog.feed()
		err := q.FS.Walk(ctx, q.path, func(path string, entry fs.DirEntry, err error) error {
			dog.feed()
			switch {
			case absent(err) && path != q.path: // removed meanwhile
				return nil
			case err != nil:
				return q.found(err)
			case nameOnly(entry.(*client.FileInfo)):
				return &fs.PathError{Op: "stat", Path: path, Err: client.ErrPermission}
			}
			s.add(&entry.(*client.FileInfo).Attr)
			return nil
		})
		return s, withCause(ctx, err)
	})
}

func (s *summary) add(a *client.Attr) {
	if a.Mode.IsDir() {
		s.dirs++
		return
	}
	s.files++
	if a.Mode.IsRegular() {
		s.length += a.Size
		s.used += (a.Size - a.Holes) * int64(a.Replication)
	}
}

// walks lets requests for one tree share the work. No result is kept for later ones: the user may
// have written through another gateway or a mount, of which this one hears nothing. So a request
// takes only the result of a walk that began after it came, and a tree has one walk at a time.
type walks struct {
	mu    sync.Mutex
	trees map[walkKey]*tree // under mu; those that a request is at
}

type walkKey struct{ scope, path string }

type tree struct {
	requests, came int // under walks.mu: how many are here, and how many have come

	turn    chan struct{} // holds something while a request is at the fields below
	answers int           // the result is good for the first so many that came
	result  summary
	err     error
}

// share returns the result of walk, or that of another request's.
func (w *walks) share(ctx context.Context, key walkKey, walk func() (summary, error)) (summary, error) {
	t, number := w.enter(key)
	defer w.leave(key, t)
	select {
	case t.turn <- struct{}{}:
		defer func() { <-t.turn }()
	case <-ctx.Done():
		return summary{}, context.Cause(ctx)
	}
	if number <= t.answers {
		return t.result, t.err
	}
	before := w.came(t)
	s, err := walk()
	switch {
	case err == nil:
		t.answers, t.result, t.err = before, s, nil
	case door.Away(err): // those that came meanwhile need not wait as long again
		t.answers, t.result, t.err = w.came(t), summary{}, err
	}
	return s, err
}

func (w *walks) enter(key walkKey) (t *tree, number int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.trees == nil {
		w.trees = map[walkKey]*tree{}
	}
	if t = w.trees[key]; t == nil {
		t = &tree{turn: make(chan struct{}, 1)}
		w.trees[key] = t
	}
	t.requests++
	t.came++
	return t, t.came
}

func (w *walks) came(t *tree) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return t.came
}

func (w *walks) leave(key walkKey, t *tree) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if t.requests--; t.requests == 0 {
		delete(w.trees, key)
	}
}
