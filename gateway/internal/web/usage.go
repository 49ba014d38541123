package web

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"maps"
	"math"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"dfs/client"
	"dfs/gateway/internal/frontend"
	"dfs/internal/wording"
)

// This file implements the disk usage page. It counts as quotas do. The walk takes each directory's
// totals from its sums, and descends only where there are none: into snapshots, and towards hard
// links. Each request for the page advances the walk briefly, as that request's user. So a walk
// costs nothing once no browser shows it, and stops when the key becomes invalid.

const (
	walkTime           = 2 * time.Second // per request
	maxConcurrentWalks = 2               // bounds the load on the master
	maxCachedWalks     = 32
	maxWalksPerUser    = 4               // in the cache
	walkBytes          = 256 << 10       // memory for a walk's names, plus two names per level of the tree
	walkTTL            = 5 * time.Minute // after a walk's last step
	walkPage           = 5000            // entries read from a directory before descending
	walkLinks          = 20_000          // files with several names that a walk remembers
	largestShown       = 50
)

// usageCache holds the walks that users have requested.
type usageCache struct {
	page  int           // walkPage, except in tests
	slots chan struct{} // semaphore for running walks

	mu  sync.Mutex
	all map[usageKey]*usageWalk // at most maxCachedWalks
}

type usageKey struct {
	uid         uint32
	scope, path string
}

func newUsageCache() *usageCache {
	return &usageCache{page: walkPage, slots: make(chan struct{}, maxConcurrentWalks), all: map[usageKey]*usageWalk{}}
}

// usageWalk is the state of one walk.
type usageWalk struct {
	used   time.Time     // guarded by usageCache.mu: time of the last request
	expiry *time.Timer   // guarded by usageCache.mu
	lock   chan struct{} // mutex for the fields below; send to acquire it

	stepped   time.Time
	pending   []listing // a stack; empty when the walk is done
	held      int       // bytes of memory that pending uses
	shares    []*share  // one per entry of the top directory
	rest      share     // sum of the entries that are too small to list
	denied    int64     // directories that the user may not list
	descended bool      // some directory below the top had no sums
	// linked has the number of names that the walk has yet to meet, for each counted file that has
	// any. Those may be in a directory whose sums have the file too, so doubtful is an upper bound
	// on the space that is counted twice.
	linked   map[client.InodeID]uint32
	doubtful int64
}

// listing is a directory, or the rest of one, that is still to be counted.
type listing struct {
	dir    *walkedDir
	after  string
	share  *share // the share that it counts toward; nil for the top directory
	maySum bool   // the whole directory is still to be counted, and may have sums
}

// walkedDir is a directory in a walk. The top directory has no parent, and its name is its full
// path.
type walkedDir struct {
	parent *walkedDir
	name   string
}

func (p *walkedDir) path() string {
	var names []string
	for ; p.parent != nil; p = p.parent {
		names = append(names, p.name)
	}
	if slices.Reverse(names); len(names) == 0 {
		return p.name
	}
	return child(p.name, strings.Join(names, "/"))
}

// perName is the approximate overhead of one name in a walk, in bytes.
const perName = 96

func (l listing) bytes() int { return perName + len(l.dir.name) + len(l.after) }

func (w *usageWalk) push(l listing) { w.pending, w.held = append(w.pending, l), w.held+l.bytes() }

// share is the usage of one directory entry and its subtree.
type share struct {
	Name         string
	IsDir        bool
	Bytes, Files int64
	Space        int64 // the lengths, each times its replication
}

// add stops at the largest value, so that a tree with huge sparse files is still listed first.
func (s *share) add(o share) {
	s.Files += o.Files
	s.Bytes += min(o.Bytes, math.MaxInt64-s.Bytes)
	s.Space += min(o.Space, math.MaxInt64-s.Space)
}

func shareOf(s client.Summary) share { return share{Bytes: s.Length, Files: s.Files, Space: s.Space} }

// Overflowed reports whether the sizes are only lower bounds.
func (s share) Overflowed() bool { return s.Space == math.MaxInt64 }

// get returns the cached walk for a key, or else a new one that is not cached yet.
func (c *usageCache) get(key usageKey) *usageWalk {
	c.mu.Lock()
	defer c.mu.Unlock()
	return cmp.Or(c.all[key], &usageWalk{lock: make(chan struct{}, 1)})
}

// keep caches a walk for another walkTTL. If the user or the cache has too many walks, it evicts
// the least recently used one.
func (c *usageCache) keep(key usageKey, w *usageWalk) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.dropLocked(key)
	all := slices.SortedFunc(maps.Keys(c.all), func(a, b usageKey) int { return c.all[a].used.Compare(c.all[b].used) })
	if own := slices.DeleteFunc(slices.Clone(all), func(k usageKey) bool { return k.uid != key.uid }); len(own) >= maxWalksPerUser {
		c.dropLocked(own[0])
	} else if len(all) >= maxCachedWalks {
		c.dropLocked(all[0])
	}
	c.all[key], w.used = w, time.Now()
	w.expiry = time.AfterFunc(walkTTL, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.all[key] == w {
			c.dropLocked(key)
		}
	})
}

func (c *usageCache) drop(key usageKey) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.dropLocked(key)
}

func (c *usageCache) dropLocked(key usageKey) {
	if w := c.all[key]; w != nil {
		w.expiry.Stop()
		delete(c.all, key)
	}
}

// step counts the next listing, as far as its names fit into half of the remaining memory budget.
// The other half is left for subdirectories. After an error, none of the listing is counted.
func (w *usageWalk) step(ctx context.Context, tree *client.Client, page, bytes int) error {
	last := len(w.pending) - 1
	l, budget, more := w.pending[last], (bytes-w.held)/2, false
	var found []*client.FileInfo
	collect := func(info *client.FileInfo) error {
		found = append(found, info)
		if info.IsDir() || l.share == nil {
			budget -= perName + len(info.Name())
			more = budget <= 0
		}
		if more = more || len(found) == page; more {
			return fs.SkipAll
		}
		return nil
	}
	var sums client.Summary
	var exact bool
	var err error
	if l.maySum {
		sums, exact, err = tree.Sums(ctx, l.dir.path())
	}
	if exact {
		l.share.add(shareOf(sums))
	} else if err == nil {
		w.descended = w.descended || l.share != nil
		err = tree.ReadDirFunc(ctx, l.dir.path(), l.after, collect)
	}
	switch {
	case err == nil:
	case l.share == nil:
		return err
	case errors.Is(err, client.ErrPermission), errors.Is(err, client.ErrNameTooLong):
		w.denied++
	case !errors.Is(err, client.ErrNotExist) && !errors.Is(err, client.ErrNotDir) && !errors.Is(err, client.ErrStaleInode): // else it was removed meanwhile
		return err
	}
	w.pending, w.held, w.stepped = slices.Delete(w.pending, last, last+1), w.held-l.bytes(), time.Now()
	if more {
		w.push(listing{dir: l.dir, after: strings.Clone(found[len(found)-1].Name()), share: l.share})
	}
	if l.share == nil { // the subtrees of all earlier entries are complete
		w.shares, w.rest = w.largest()
	}
	for _, info := range found {
		s, a := l.share, &info.Attr
		if s == nil {
			s = &share{Name: strings.Clone(info.Name()), IsDir: info.IsDir()}
			w.shares = append(w.shares, s)
		}
		switch {
		case info.IsDir():
			w.push(listing{dir: &walkedDir{l.dir, strings.Clone(info.Name())}, share: s, maySum: !client.InSnapshot(a.Inode)})
		case !w.seenBefore(a):
			s.add(shareOf(client.SummaryOfFile(a)))
		}
	}
	return nil
}

// seenBefore reports whether the walk has met a file under another name, and remembers the file.
func (w *usageWalk) seenBefore(a *client.Attr) bool {
	switch unmet := w.linked[a.Inode]; {
	case unmet == 1:
		delete(w.linked, a.Inode)
		w.doubtful -= client.SummaryOfFile(a).Space
		return true
	case unmet > 1:
		w.linked[a.Inode]--
		return true
	case a.Nlink > 1:
		if w.doubtful += client.SummaryOfFile(a).Space; w.linked == nil {
			w.linked = map[client.InodeID]uint32{}
		}
		if len(w.linked) < walkLinks {
			w.linked[a.Inode] = a.Nlink - 1
		}
	}
	return false
}

// largest returns the shares to list, and the sum of the others.
func (w *usageWalk) largest() (listed []*share, rest share) {
	listed, rest = slices.Clone(w.shares), w.rest
	slices.SortFunc(listed, func(a, b *share) int {
		return cmp.Or(cmp.Compare(b.Space, a.Space), cmp.Compare(b.Bytes, a.Bytes), cmp.Compare(a.Name, b.Name))
	})
	n := min(len(listed), largestShown)
	for _, s := range listed[n:] {
		rest.add(*s)
	}
	return listed[:n], rest
}

// advance continues a walk for walkTime. It does nothing if other walks hold all slots for that
// long.
func (c *usageCache) advance(ctx context.Context, w *usageWalk, tree *client.Client) error {
	until := time.Now().Add(walkTime)
	select {
	case c.slots <- struct{}{}:
		defer func() { <-c.slots }()
	case <-time.After(walkTime):
		return nil
	}
	for {
		if err := w.step(ctx, tree, c.page, walkBytes); err != nil || len(w.pending) == 0 || time.Now().After(until) {
			return err
		}
	}
}

// usagePage is the data of the page that shows the disk usage below a directory.
type usagePage struct {
	Crumbs      []crumb
	Rows        []shareRow
	Rest, Total share
	Limits      []limit
	Done        bool
	Scanned     bool  // the result is cached
	Doubtful    int64 // space that may be counted twice
	Age         time.Duration
	Closed      int64
	Self, Files string // URLs
	Command     string
}

type shareRow struct {
	share
	Link  string
	Gauge gauge
}

func (q *request) usage(p string) {
	ctx, cancel := frontend.WithMasterTimeout(q.r.Context())
	defer cancel()
	page, err := q.count(ctx, p)
	switch {
	case err != nil:
		q.fail(p, err)
	case q.r.URL.Query().Has("anew"): // drop the parameter, or each refresh would restart the walk
		q.redirect(page.Self)
	default:
		page.Limits = q.tightestLimits(ctx, p)
		f := q.frame("files", "Disk usage of "+text(p), page)
		if !page.Done {
			f.Refresh = 1
		}
		q.d.render(q.w, http.StatusOK, "usage", f)
	}
}

// count advances the user's walk of a directory and returns the totals so far.
func (q *request) count(ctx context.Context, p string) (usagePage, error) {
	key := usageKey{q.User.UID, q.Scope, p}
	w := q.d.usage.get(key)
	select {
	case w.lock <- struct{}{}:
		defer func() { <-w.lock }()
	case <-ctx.Done():
		return usagePage{}, ctx.Err()
	}
	if time.Since(w.stepped) > walkTTL || q.r.URL.Query().Has("anew") {
		w.pending, w.held, w.shares, w.rest, w.denied = nil, 0, nil, share{}, 0
		w.descended, w.linked, w.doubtful = false, nil, 0
		w.push(listing{dir: &walkedDir{name: p}})
	}
	begins := len(w.pending) == 1 && w.pending[0].share == nil && w.pending[0].after == ""
	var err error
	if len(w.pending) > 0 {
		err = q.d.usage.advance(ctx, w, q.FS)
	}
	cheap := begins && len(w.pending) == 0 && !w.descended
	if cheap { // the next request can afford current totals
		q.d.usage.drop(key)
	} else if !w.stepped.IsZero() { // the directory exists, and the user may list it
		q.d.usage.keep(key, w)
	}
	if err != nil {
		return usagePage{}, err
	}
	listed, rest := w.largest()
	page := usagePage{
		Crumbs: q.crumbs("/usage", p), Rest: rest, Total: rest, Done: len(w.pending) == 0, Age: time.Since(w.stepped), Closed: w.denied,
		Scanned: !cheap, Doubtful: max(0, w.doubtful), Self: q.link("/usage", p), Files: q.link("/files", p), Command: "dfs du -h " + wording.QuoteOperand(p),
	}
	for _, s := range listed {
		page.Total.add(*s)
	}
	for _, s := range listed {
		row := shareRow{share: *s, Link: q.link("/files", child(p, s.Name))}
		if s.IsDir {
			row.Link = q.link("/usage", child(p, s.Name))
		}
		if page.Total.Space > 0 {
			row.Gauge.Percent = int64(100 * float64(s.Space) / float64(page.Total.Space))
		}
		page.Rows = append(page.Rows, row)
	}
	return page, nil
}
