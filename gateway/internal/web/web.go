// Package web is the gateway's front end for browsers. Its pages show the state of the cluster, and
// the file tree as their user may see it. They never administer the cluster; they show the command
// to run instead. Package gateway handles authentication, cookies and security headers. This
// package is part of the gateway's implementation.
//
// Run is the only long-lived goroutine. It polls the master on behalf of all browsers, and pages
// about the cluster read its latest snapshot. Pages about files call the cluster as their user,
// within the request. Pages are rendered from the templates in pages/. The script in static/
// refetches a page and patches the differences.
package web

import (
	"cmp"
	"context"
	"html/template"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/hashicorp/go-hclog"

	"dfs/client"
	"dfs/gateway/internal/frontend"
	"dfs/internal/accounts"
)

// Config configures a FrontEnd.
type Config struct {
	Cluster *client.Client // the gateway's own; used only for the report, the masters and keys
	Names   *accounts.Names
	Version string       // of the gateway
	Logger  hclog.Logger // may be nil
	// Load returns this gateway's current activity. If it is nil, the pages omit that.
	Load func() frontend.Load
	// S3URL returns this gateway's S3 endpoint, or "" if it has none. It may be nil.
	S3URL func() string
}

// FrontEnd serves the pages. It is safe for concurrent use.
type FrontEnd struct {
	// Assets serves the files below /static/, without authentication.
	Assets http.Handler

	cfg     Config
	stamp   string // changes with the assets
	pages   map[string]*template.Template
	monitor *monitor
	usage   *usageCache
	lister  *lister

	searches searchCache
	restores chan struct{} // semaphore for restores from snapshots
}

var _ frontend.Handler = (*FrontEnd)(nil)

// New returns a FrontEnd. Its pages show the cluster's state only while Run is running.
func New(cfg Config) *FrontEnd {
	if cfg.Logger == nil {
		cfg.Logger = hclog.NewNullLogger()
	}
	assets := newAssets()
	return &FrontEnd{
		Assets: assets, cfg: cfg, stamp: assets.stamp, pages: parsePages(),
		monitor: newMonitor(reporterOf(cfg.Cluster), cfg.Logger), usage: newUsageCache(), lister: newLister(),
		restores: make(chan struct{}, maxConcurrentRestores),
	}
}

// Run monitors the cluster until ctx ends. Call it only once.
func (d *FrontEnd) Run(ctx context.Context) { d.monitor.run(ctx) }

// Route is a kind of request that Serve answers. GET also matches HEAD. A Pattern that ends with *
// matches by prefix.
type Route struct{ Method, Pattern string }

// route is a Route with its handler. rest is the part of the path that matched *, still escaped.
type route struct {
	Route
	serve func(q *request, rest string)
}

// aboutCluster reports whether a route's page works without the user's client.
func (r Route) aboutCluster() bool {
	return slices.Contains([]string{"/", "/servers", "/servers/master/*", "/servers/*", "/activity", "/events"}, r.Pattern)
}

// routes returns the dispatch table of Serve. The first matching row applies.
func routes() []route {
	const get, post = http.MethodGet, http.MethodPost
	return []route{
		{Route{get, "/"}, (*request).overview},
		{Route{get, "/servers"}, (*request).servers},
		{Route{get, "/servers/master/*"}, (*request).master},
		{Route{get, "/servers/*"}, (*request).chunkserver},
		{Route{get, "/activity"}, (*request).activity},
		{Route{get, "/clients"}, (*request).clients},
		{Route{get, "/events"}, (*request).events},
		{Route{get, "/files"}, func(q *request, _ string) { q.redirect(q.link("/files", q.Path)) }},
		{Route{get, "/files/*"}, atPath((*request).browse)},
		{Route{get, "/download/*"}, atPath((*request).download)},
		{Route{get, "/preview/*"}, atPath((*request).preview)},
		{Route{get, "/usage/*"}, atPath((*request).usage)},
		{Route{get, "/snapshots/*"}, atPath((*request).versions)},
		{Route{post, "/upload/*"}, atPath((*request).upload)},
		{Route{post, "/mkdir/*"}, atPath((*request).mkdir)},
		{Route{get, "/rename/*"}, atPath((*request).rename)},
		{Route{post, "/rename/*"}, atPath((*request).rename)},
		{Route{get, "/delete/*"}, atPath((*request).delete)},
		{Route{post, "/delete/*"}, atPath((*request).delete)},
		{Route{get, "/restore/*"}, atPath((*request).restore)},
		{Route{post, "/restore/*"}, atPath((*request).restore)},
		{Route{get, "/trash"}, (*request).trash},
		{Route{get, "/quotas"}, (*request).quotas},
		{Route{get, "/keys"}, (*request).keys},
		{Route{get, "/newkey"}, (*request).newKey},
		{Route{post, "/newkey"}, (*request).newKey},
		{Route{get, "/revoke/*"}, (*request).revoke},
		{Route{post, "/revoke/*"}, (*request).revoke},
	}
}

// Routes returns all routes that Serve answers.
func Routes() (all []Route) {
	for _, r := range routes() {
		all = append(all, r.Route)
	}
	return all
}

// request is an authenticated request in progress.
type request struct {
	*frontend.Principal
	d *FrontEnd
	w http.ResponseWriter
	r *http.Request
}

// Serve implements frontend.Handler.
func (d *FrontEnd) Serve(w http.ResponseWriter, r *http.Request, v *frontend.Principal) {
	q := &request{v, d, w, r}
	method := r.Method
	if method == http.MethodHead {
		method = http.MethodGet
	}
	var allowed []string
	for _, route := range routes() {
		begin, open := strings.CutSuffix(route.Pattern, "*")
		rest, fits := strings.CutPrefix(r.URL.EscapedPath(), begin)
		switch {
		case !fits || !open && rest != "":
		case v.Unconfirmed && !route.aboutCluster():
			w.Header().Set("Retry-After", "5")
			q.refuse(http.StatusServiceUnavailable, "Files are unavailable until the masters respond again. The overview shows which of them are down.")
			return
		case route.Method == method:
			route.serve(q, rest)
			return
		default:
			allowed = append(allowed, route.Method)
		}
	}
	if len(allowed) == 0 {
		q.refuse(http.StatusNotFound, "There is no such page.")
		return
	}
	allowed = slices.Compact(allowed)
	w.Header().Set("Allow", strings.Join(allowed, ", "))
	q.refuse(http.StatusMethodNotAllowed, "This URL accepts only "+strings.Join(allowed, " and ")+" requests.")
}

type baseKey struct{}

// WithBase attaches the gateway's address, as the user sees it, to r. Refuse needs that because it
// has no Principal.
func WithBase(r *http.Request, base url.URL) *http.Request {
	return r.WithContext(context.WithValue(r.Context(), baseKey{}, base))
}

// Refuse implements frontend.Handler. Its links use the base path that WithBase has attached to r.
func (d *FrontEnd) Refuse(w http.ResponseWriter, r *http.Request, status int, why string) {
	base, _ := r.Context().Value(baseKey{}).(url.URL)
	if status == http.StatusUnauthorized {
		d.SignIn(w, r, base, status, why)
		return
	}
	d.render(w, status, "refusal", d.frame(base, headline(status), d.refusalOf(status, sentence(why))))
}

// SignIn renders the page that asks for a key. Its forms post either key, secret and next, or code
// and next, to /in. next is an escaped path and query, relative to base; /in validates it. The
// script posts the bare code, but a user may paste the whole link.
func (d *FrontEnd) SignIn(w http.ResponseWriter, r *http.Request, base url.URL, status int, message string) {
	next := r.PostForm.Get("next")
	if r.Method == http.MethodGet && r.URL.Path != "/in" {
		next = r.URL.RequestURI()
	}
	d.render(w, status, "signin", d.frame(base, "Sign in", struct{ Message, Next string }{sentence(message), cmp.Or(next, "/")}))
}
