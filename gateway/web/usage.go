package web

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"net/http"
	"slices"
	"sync"
	"time"

	"dfs/client"
	"dfs/gateway/door"
	"dfs/internal/quote"
)

// "What takes it up?" The tree has no sums, so it is walked. The walk goes on for a moment with
// each request for its page, as that request's user: it costs nothing once nobody looks, and ends
// with the key.

const (
	countFor     = 2 * time.Second // with each request
	countsAtOnce = 2               // that ask the master
	countsKept   = 64
	countKeptFor = 5 * time.Minute // after its last step
	countPage    = 5000            // names of a directory that are taken before those below them
	largestShown = 50
)

// counts are the walks that users have asked for.
type counts struct {
	page  int           // countPage, but in tests
	turns chan struct{} // has an element for each that is walking

	mu  sync.Mutex
	all map[countKey]*tally // at most countsKept
}

type countKey struct{ scope, path string }

func newCounts() *counts {
	return &counts{page: countPage, turns: make(chan struct{}, countsAtOnce), all: map[countKey]*tally{}}
}

// tally is one walk.
type tally struct {
	used time.Time     // when it was asked for last; counts.mu guards it
	turn chan struct{} // a request that has put an element here may use the rest

	stepped time.Time
	pending []listing // the last comes next; empty: it is done
	shares  []*share  // the names in the directory
	rest    share     // those that are too small to be listed
	closed  int64     // directories that the user may not list
}

// listing is a directory, or the rest of one, that is still to be counted.
type listing struct {
	path, after string
	share       *share // that it belongs to; nil: it is the top
}

// share is what a name and all below it take.
type share struct {
	Name         string
	IsDir        bool
	Bytes, Files int64
	OnDisks      int64 // bytes, of all replicas that are wanted
}

func (s *share) add(o share) {
	s.Bytes, s.Files, s.OnDisks = s.Bytes+o.Bytes, s.Files+o.Files, s.OnDisks+o.OnDisks
}

// of returns the walk for a key. The one that was not asked for the longest makes room for a new
// one.
func (c *counts) of(key countKey) *tally {
	c.mu.Lock()
	defer c.mu.Unlock()
	t := c.all[key]
	if t == nil {
		if len(c.all) >= countsKept {
			oldest := key
			for k, t := range c.all {
				if oldest == key || t.used.Before(c.all[oldest].used) {
					oldest = k
				}
			}
			delete(c.all, oldest)
		}
		t = &tally{turn: make(chan struct{}, 1)}
		c.all[key] = t
	}
	t.used = time.Now()
	return t
}

// step counts the next listing. After an error nothing of it is counted.
func (t *tally) step(ctx context.Context, tree *client.Client, page int) error {
	l := t.pending[len(t.pending)-1]
	var found []*client.FileInfo
	err := tree.ReadDirFunc(ctx, l.path, l.after, func(info *client.FileInfo) error {
		if found = append(found, info); len(found) == page {
			return fs.SkipAll
		}
		return nil
	})
	switch {
	case err == nil:
	case l.share == nil:
		return err
	case errors.Is(err, client.ErrPermission), errors.Is(err, client.ErrNameTooLong):
		t.closed++
	case !errors.Is(err, client.ErrNotExist) && !errors.Is(err, client.ErrNotDir) && !errors.Is(err, client.ErrStaleInode): // these have gone meanwhile
		return err
	}
	t.pending, t.stepped = t.pending[:len(t.pending)-1], time.Now()
	if len(found) == page {
		t.pending = append(t.pending, listing{l.path, found[page-1].Name(), l.share})
	}
	if l.share == nil { // all below the names so far is counted
		t.shares, t.rest = t.largest()
	}
	for _, info := range found {
		s, a := l.share, &info.Attr
		if s == nil {
			s = &share{Name: info.Name(), IsDir: info.IsDir()}
			t.shares = append(t.shares, s)
		}
		switch {
		case info.IsDir():
			t.pending = append(t.pending, listing{path: child(l.path, info.Name()), share: s})
		case a.Mode.IsRegular() && !a.Inline:
			s.add(share{Bytes: a.Size, Files: 1, OnDisks: a.Allocated() * int64(a.Replication)})
		case a.Mode.IsRegular():
			s.add(share{Bytes: a.Size, Files: 1})
		}
	}
	return nil
}

// largest returns the shares that are listed, and the sum of the others.
func (t *tally) largest() (listed []*share, rest share) {
	listed, rest = slices.Clone(t.shares), t.rest
	slices.SortFunc(listed, func(a, b *share) int {
		return cmp.Or(cmp.Compare(b.OnDisks, a.OnDisks), cmp.Compare(b.Bytes, a.Bytes), cmp.Compare(a.Name, b.Name))
	})
	n := min(len(listed), largestShown)
	for _, s := range listed[n:] {
		rest.add(*s)
	}
	return listed[:n], rest
}

// advance walks on for a moment, unless others keep the master busy for as long.
func (c *counts) advance(ctx context.Context, t *tally, tree *client.Client) error {
	until := time.Now().Add(countFor)
	select {
	case c.turns <- struct{}{}:
		defer func() { <-c.turns }()
	case <-time.After(countFor):
		return nil
	}
	for {
		if err := t.step(ctx, tree, c.page); err != nil || len(t.pending) == 0 || time.Now().After(until) {
			return err
		}
	}
}

// usagePage says what takes up the room below a directory.
type usagePage struct {
	Crumbs      []crumb
	Rows        []shareRow
	Rest, Total share
	Done        bool
	Age         time.Duration
	Closed      int64
	Self, Files string // addresses
	Command     string
}

type shareRow struct {
	share
	Link  string
	Gauge gauge
}

func (q *request) usage(p string) {
	ctx, cancel := door.Quick(q.r.Context())
	defer cancel()
	page, err := q.count(ctx, p)
	switch {
	case err != nil:
		q.fail(p, err)
	case q.r.URL.Query().Has("anew"): // or each refresh would begin anew
		q.redirect(page.Self)
	default:
		f := q.frame("files", "What takes up "+text(p), page)
		if !page.Done {
			f.Refresh = 1
		}
		q.d.render(q.w, http.StatusOK, "usage", f)
	}
}

// count goes on with the user's walk of a directory, and says how it stands.
func (q *request) count(ctx context.Context, p string) (usagePage, error) {
	t := q.d.counts.of(countKey{q.Scope, p})
	select {
	case t.turn <- struct{}{}:
		defer func() { <-t.turn }()
	case <-ctx.Done():
		return usagePage{}, ctx.Err()
	}
	if time.Since(t.stepped) > countKeptFor || q.r.URL.Query().Has("anew") {
		t.pending, t.shares, t.rest, t.closed = []listing{{path: p}}, nil, share{}, 0
	}
	if len(t.pending) > 0 {
		if err := q.d.counts.advance(ctx, t, q.FS); err != nil {
			return usagePage{}, err
		}
	}
	listed, rest := t.largest()
	page := usagePage{
		Crumbs: q.crumbs("/usage", p), Rest: rest, Total: rest, Done: len(t.pending) == 0, Age: time.Since(t.stepped), Closed: t.closed,
		Self: q.link("/usage", p), Files: q.link("/files", p), Command: "dfs du -h " + quote.Operand(p),
	}
	for _, s := range listed {
		page.Total.add(*s)
	}
	for _, s := range listed {
		row := shareRow{share: *s, Link: q.link("/files", child(p, s.Name))}
		if s.IsDir {
			row.Link = q.link("/usage", child(p, s.Name))
		}
		if page.Total.OnDisks > 0 {
			row.Gauge.Percent = int64(100 * float64(s.OnDisks) / float64(page.Total.OnDisks))
		}
		page.Rows = append(page.Rows, row)
	}
	return page, nil
}
