package web

import (
	"cmp"
	"context"
	"io/fs"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"dfs/client"
	"dfs/internal/dfs"
)

// Sorted and filtered listings. The master lists a directory by name only. For any other order the
// gateway reads the whole directory for each page, and keeps only that page's entries. A page
// begins after the sort key of the previous page's last entry, so changes in the directory do not
// shift it.

const (
	// entriesPerPage is the number of entries on a directory's page.
	entriesPerPage = 200
	// scanEntries and scanTime bound the work for one page.
	scanEntries = 500_000
	scanTime    = 5 * time.Second
	// maxConcurrentScans bounds the load on the master. Further requests wait for scanWait at most.
	maxConcurrentScans = 4
	scanWait           = 2 * time.Second
	// sumsAtOnce bounds one page's concurrent calls for the sums of directories. A page that is not
	// sorted by size omits those that it does not have after sumsTime.
	sumsAtOnce = 8
	sumsTime   = 3 * time.Second
)

// sortOrder is a column, with a minus sign in front if it is descending.
type sortOrder string

// byName is the order in which the master lists a directory.
const byName sortOrder = "name"

// orderChoice is a sortOrder with its label.
type orderChoice struct {
	Order sortOrder
	Label string
}

func orderChoices() []orderChoice {
	return []orderChoice{
		{byName, "Name, A to Z"},
		{"-name", "Name, Z to A"},
		{"-size", "Largest first"},
		{"size", "Smallest first"},
		{"-time", "Newest first"},
		{"time", "Oldest first"},
	}
}

// Column returns "name", "size" or "time".
func (o sortOrder) Column() string { return strings.TrimPrefix(string(o), "-") }

func (o sortOrder) descending() bool { return strings.HasPrefix(string(o), "-") }

// sortKey is the position of an entry in an order. Names break ties.
type sortKey struct {
	value int64 // the size in bytes, the time in nanoseconds, or 0
	name  string
}

func (o sortOrder) keyOf(e *listed) sortKey {
	switch column := o.Column(); {
	case column == "time":
		return sortKey{e.attr.Mtime.UnixNano(), e.name}
	case column != "size":
		return sortKey{0, e.name}
	case e.sums != nil:
		return sortKey{e.sums.Length, e.name}
	case e.attr.Mode.IsRegular():
		return sortKey{e.attr.Size, e.name}
	}
	return sortKey{-1, e.name} // the page shows no size
}

func (o sortOrder) compare(a, b sortKey) int {
	if o.descending() {
		a, b = b, a
	}
	return cmp.Or(cmp.Compare(a.value, b.value), strings.Compare(a.name, b.name))
}

// nameFilter returns a test for names that ignores case. A pattern with * must match the whole
// name, and any other pattern a part of it.
func nameFilter(pattern string) func(name string) bool {
	pattern = strings.ToLower(pattern)
	first, last := strings.Index(pattern, "*"), strings.LastIndex(pattern, "*")
	if first < 0 {
		return func(name string) bool { return pattern == "" || strings.Contains(strings.ToLower(name), pattern) }
	}
	parts := strings.FieldsFunc(pattern[first:last], func(r rune) bool { return r == '*' })
	return func(name string) bool {
		rest, ok := strings.CutPrefix(strings.ToLower(name), pattern[:first])
		for i := 0; ok && i < len(parts); i++ {
			_, rest, ok = strings.Cut(rest, parts[i])
		}
		return ok && strings.HasSuffix(rest, pattern[last+1:])
	}
}

// view says which page of a directory a request asks for.
type view struct {
	Order  sortOrder
	Filter string
	From   string  // the name at which the user wants to begin; only for the order byName
	after  sortKey // the page begins after this key, or at the start if it has no name
}

func parseView(query url.Values) (view, error) {
	v := view{Order: cmp.Or(sortOrder(query.Get("sort")), byName), Filter: query.Get("filter"), after: sortKey{name: query.Get("after")}}
	if !slices.ContainsFunc(orderChoices(), func(c orderChoice) bool { return c.Order == v.Order }) {
		return v, badRequest("The sort parameter must be name, size or time, with a leading minus sign for descending order.")
	}
	if v.Order == byName {
		v.From = query.Get("from")
		v.after.name = cmp.Or(v.From, v.after.name)
	}
	if v.after.name != "" && v.Order.Column() != "name" {
		var err error
		if v.after.value, err = strconv.ParseInt(query.Get("key"), 10, 64); err != nil {
			return v, badRequest("The URL of this page is incomplete. Go back to the first page.")
		}
	}
	return v, nil
}

// link returns the URL of the page that begins after a key. dir is the directory's URL.
func (v view) link(dir string, after sortKey) string {
	query := url.Values{}
	if v.Order != byName {
		query.Set("sort", string(v.Order))
	}
	if v.Filter != "" {
		query.Set("filter", v.Filter)
	}
	if after.name != "" {
		query.Set("after", after.name)
		if v.Order.Column() != "name" {
			query.Set("key", strconv.FormatInt(after.value, 10))
		}
	}
	return strings.TrimSuffix(dir+"?"+query.Encode(), "?")
}

// listed is an entry of a page. It is a copy, because a FileInfo keeps its neighbours in memory.
type listed struct {
	sortKey
	attr client.Attr
	sums *client.Summary // of a directory; nil if it has none, or the user may not list it
}

// listPage is a page of a directory.
type listPage struct {
	entries []listed
	next    sortKey // the next page begins after this key; it has no name on the last page
	// searched, unless 0, is the number of names after which the search for matches has paused.
	searched int64
}

// tree is the part of client.Client that lists directories.
type tree interface {
	Peek(ctx context.Context, path string, noFollow bool) (*client.FileInfo, error)
	ReadDirFunc(ctx context.Context, path, after string, each func(*client.FileInfo) error) error
	Sums(ctx context.Context, path string) (_ client.Summary, exact bool, _ error)
}

// lister makes the pages of directories for all users. It is safe for concurrent use.
type lister struct {
	maxEntries int64         // scanEntries, except in tests
	scans      chan struct{} // semaphore for scans in progress
}

func newLister() *lister {
	return &lister{maxEntries: scanEntries, scans: make(chan struct{}, maxConcurrentScans)}
}

// list returns a page of a directory. It never sorts over only a part of the directory.
func (l *lister) list(ctx context.Context, t tree, dir string, v view) (listPage, error) {
	if v.Order != byName || v.Filter != "" {
		select {
		case l.scans <- struct{}{}:
			defer func() { <-l.scans }()
		case <-time.After(scanWait):
			return listPage{}, userError{http.StatusTooManyRequests, "The gateway is busy sorting or filtering other directories. Try again in a moment."}
		case <-ctx.Done():
			return listPage{}, ctx.Err()
		}
	}
	read := l.sorted
	if v.Order == byName {
		read = l.inNameOrder
	}
	page, err := read(ctx, t, dir, v)
	if err == nil && v.Order.Column() != "size" {
		ctx, cancel := context.WithTimeout(ctx, sumsTime)
		defer cancel()
		_ = addSums(ctx, t, dir, page.entries) // the page is of use without them
	}
	return page, err
}

// addSums gets the sums of the directories among entries, with one call for each. It never walks.
func addSums(ctx context.Context, t tree, dir string, entries []listed) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(sumsAtOnce)
	for i := range entries {
		if e := &entries[i]; e.attr.Mode.IsDir() && !client.InSnapshot(e.attr.Inode) { // a snapshot has no sums
			g.Go(func() error {
				s, exact, err := t.Sums(ctx, child(dir, e.name))
				if exact {
					e.sums = &s
				}
				if outOfReach(err) {
					return nil
				}
				return err
			})
		}
	}
	return g.Wait()
}

// inNameOrder reads until the page is full. If a filter finds too few matches within the limits,
// the next page continues the search.
func (l *lister) inNameOrder(ctx context.Context, t tree, dir string, v view) (page listPage, _ error) {
	matches, deadline := nameFilter(v.Filter), time.Now().Add(scanTime)
	if checkName(v.From) == nil && matches(v.From) {
		if info, err := t.Peek(ctx, child(dir, v.From), true); err == nil {
			page.entries = append(page.entries, listed{sortKey: sortKey{name: v.From}, attr: info.Attr})
		}
	}
	var previous sortKey
	var scanned int64
	err := t.ReadDirFunc(ctx, dir, v.after.name[:min(len(v.after.name), dfs.NameMax)], func(info *client.FileInfo) error {
		switch match := matches(info.Name()); {
		case match && len(page.entries) == entriesPerPage:
			page.next = previous
			return fs.SkipAll
		case match:
			page.entries = append(page.entries, listed{sortKey: sortKey{name: strings.Clone(info.Name())}, attr: info.Attr})
		case scanned >= l.maxEntries || scanned > 0 && time.Now().After(deadline):
			page.next, page.searched = previous, scanned
			return fs.SkipAll
		}
		previous.name = info.Name()
		scanned++
		return nil
	})
	return page, err
}

// sorted reads the whole directory, and holds at most three pages of entries while it does.
func (l *lister) sorted(ctx context.Context, t tree, dir string, v view) (page listPage, _ error) {
	const instead = " Listing and filtering by name from A to Z work at any size, and 'dfs ls' sorts with -S and -t."
	matches, deadline := nameFilter(v.Filter), time.Now().Add(scanTime)
	trim := func() {
		slices.SortFunc(page.entries, func(a, b listed) int { return v.Order.compare(a.sortKey, b.sortKey) })
		if len(page.entries) > entriesPerPage {
			page.entries = page.entries[:entriesPerPage]
			page.next = page.entries[entriesPerPage-1].sortKey
		}
	}
	var batch []listed // matches without a sort key, which may need their sums
	flush := func() error {
		if v.Order.Column() == "size" {
			if err := addSums(ctx, t, dir, batch); err != nil {
				return err
			}
		}
		for _, e := range batch {
			switch e.sortKey = v.Order.keyOf(&e); {
			case v.after.name != "" && v.Order.compare(e.sortKey, v.after) <= 0: // on an earlier page
			case page.next.name != "" && v.Order.compare(e.sortKey, page.next) > 0: // on a later page
			default:
				e.name = strings.Clone(e.name)
				if page.entries = append(page.entries, e); len(page.entries) == 2*entriesPerPage {
					trim()
				}
			}
		}
		batch = batch[:0]
		return nil
	}
	var scanned int64
	err := t.ReadDirFunc(ctx, dir, "", func(info *client.FileInfo) error {
		switch scanned++; {
		case scanned > l.maxEntries:
			return userError{
				http.StatusUnprocessableEntity,
				"This directory is too large to sort: the limit is " + number(l.maxEntries) + " entries." + instead,
			}
		case time.Now().After(deadline):
			return userError{
				http.StatusUnprocessableEntity,
				"This directory cannot be sorted now: reading it takes longer than " + span(scanTime) + "." + instead,
			}
		case matches(info.Name()):
			if batch = append(batch, listed{sortKey: sortKey{name: info.Name()}, attr: info.Attr}); len(batch) == entriesPerPage {
				return flush()
			}
		}
		return nil
	})
	if err == nil {
		err = flush()
	}
	trim()
	return page, err
}

// columnHeader is the header of a sortable column.
type columnHeader struct {
	Label, Link string
	Sorted      string // the value of aria-sort; empty if the listing is sorted by another column
}

// header returns the header of a column. Its link selects the order first, or reverses the listing
// if that is already sorted by the column.
func (v view) header(dir, label string, first sortOrder) columnHeader {
	h, other := columnHeader{Label: label}, view{Order: first, Filter: v.Filter}
	switch {
	case v.Order.Column() != first.Column():
	case v.Order.descending():
		h.Sorted, other.Order = "descending", sortOrder(first.Column())
	default:
		h.Sorted, other.Order = "ascending", "-"+v.Order
	}
	h.Link = other.link(dir, sortKey{})
	return h
}
