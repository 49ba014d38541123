// Package web is the gateway's door for browsers: pages that say how the cluster stands, and that
// show the tree as their user may see it. It never changes the cluster: it shows the command. Who
// the user is, cookies and the headers that guard a page are the business of package gateway.
//
// Run is the one goroutine. It asks the master for all browsers, and pages about the cluster read
// what it has got last. Pages about files ask as their user, within their request. A page is HTML
// from the templates in pages/; the script in static/ fetches it again, and changes what differs.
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
	"dfs/gateway/door"
	"dfs/internal/accounts"
)

// Config is what a Door needs.
type Config struct {
	Cluster *client.Client // the gateway's own: it is asked for the report and the masters only
	Names   *accounts.Names
	Version string       // of the gateway
	Logger  hclog.Logger // nil: silent
	// Load returns what this gateway does now; nil: the pages do not show it.
	Load func() door.Load
}

// FrontEnd serves the pages. It is safe for concurrent use.
type FrontEnd struct {
	// Assets serves what is below /static/, to anybody.
	Assets http.Handler

	cfg     Config
	stamp   string // changes with the assets
	pages   map[string]*template.Template
	monitor *monitor
	usage   *usageCache
	lister  *lister
}

var _ door.Handler = (*FrontEnd)(nil)

// New returns a door. Its pages know about the cluster once Run runs.
func New(cfg Config) *FrontEnd {
	if cfg.Logger == nil {
		cfg.Logger = hclog.NewNullLogger()
	}
	assets := newAssets()
	return &FrontEnd{Assets: assets, cfg: cfg, stamp: assets.stamp, pages: parsePages(), monitor: newMonitor(cfg.Cluster, cfg.Logger), usage: newUsageCache(), lister: newLister()}
}

// Run watches the cluster until ctx ends. It is called once.
func (d *FrontEnd) Run(ctx context.Context) { d.monitor.run(ctx) }

// Route is a kind of request that Serve answers; HEAD goes as GET does. A Pattern that ends with *
// stands for all paths that begin with what is before it.
type Route struct{ Method, Pattern string }

// route is a Route with what serves it. rest is what stands for the *, still escaped.
type route struct {
	Route
	serve func(q *request, rest string)
}

// aboutCluster reports whether a route's page is made from the watch alone, without the user's
// client.
func (r Route) aboutCluster() bool {
	return slices.Contains([]string{"/", "/servers", "/servers/master/*", "/servers/*", "/activity", "/events"}, r.Pattern)
}

// routes is the table by which Serve dispatches: the first row that fits counts.
func routes() []route {
	const get, post = http.MethodGet, http.MethodPost
	return []route{
		{Route{get, "/"}, (*request).overview},
		{Route{get, "/servers"}, (*request).servers},
		{Route{get, "/servers/master/*"}, (*request).master},
		{Route{get, "/servers/*"}, (*request).chunkserver},
		{Route{get, "/activity"}, (*request).activity},
		{Route{get, "/events"}, (*request).events},
		{Route{get, "/files"}, func(q *request, _ string) { q.redirect(q.link("/files", q.Path)) }},
		{Route{get, "/files/*"}, atPath((*request).browse)},
		{Route{get, "/download/*"}, atPath((*request).download)},
		{Route{get, "/preview/*"}, atPath((*request).preview)},
		{Route{get, "/usage/*"}, atPath((*request).usage)},
		{Route{post, "/upload/*"}, atPath((*request).upload)},
		{Route{post, "/mkdir/*"}, atPath((*request).mkdir)},
	}
}

// Routes returns all that Serve answers.
func Routes() (all []Route) {
	for _, r := range routes() {
		all = append(all, r.Route)
	}
	return all
}

// request is a visit that is being answered.
type request struct {
	*door.Principal
	d *FrontEnd
	w http.ResponseWriter
	r *http.Request
}

// Serve is for door.Handler.
func (d *FrontEnd) Serve(w http.ResponseWriter, r *http.Request, v *door.Principal) {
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
			q.refuse(http.StatusServiceUnavailable, "Files are unavailable until the masters answer again. The overview shows which of them are down.")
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
	w.Header().Set("Allow", strings.Join(slices.Compact(allowed), ", "))
	q.refuse(http.StatusMethodNotAllowed, "This address takes "+allowed[0]+" only.")
}

type baseKey struct{}

// WithBase returns r with the gateway's address as the user has it, for Refuse, which has no Visit.
func WithBase(r *http.Request, base url.URL) *http.Request {
	return r.WithContext(context.WithValue(r.Context(), baseKey{}, base))
}

// Refuse is for door.Handler. Its links begin with the path that WithBase has put into the request.
func (d *FrontEnd) Refuse(w http.ResponseWriter, r *http.Request, status int, why string) {
	base, _ := r.Context().Value(baseKey{}).(url.URL)
	if status == http.StatusUnauthorized {
		d.SignIn(w, r, base, status, why)
		return
	}
	d.render(w, status, "refusal", d.frame(base, headline(status), d.refusalOf(status, sentence(why))))
}

// SignIn answers with the page that asks for a key. Its forms post key, secret and next, or code
// and next, to /in. next is a path with its query, escaped, without base's path; /in checks it. The
// script posts the bare code; a person may paste the whole link.
func (d *FrontEnd) SignIn(w http.ResponseWriter, r *http.Request, base url.URL, status int, message string) {
	next := r.PostForm.Get("next")
	if r.Method == http.MethodGet && r.URL.Path != "/in" {
		next = r.URL.RequestURI()
	}
	d.render(w, status, "signin", d.frame(base, "Sign in", struct{ Message, Next string }{sentence(message), cmp.Or(next, "/")}))
}
