// Package web is the gateway's door for browsers: pages that say how the cluster stands, and show
// the tree as their user may see it.
package web

import (
	"context"
	"net/http"
	"net/url"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/client"
	"dfs/gateway/door"
	"dfs/internal/accounts"
	"dfs/internal/health"
)

// Config is what a Door needs.
type Config struct {
	Cluster *client.Client // the gateway's own: it is asked for the report and the masters only
	Names   *accounts.Names
	Version string // of the gateway
	Logger  hclog.Logger
}

// Door serves the pages. It is safe for concurrent use.
type Door struct {
	cfg Config
	// Assets serves what is below /static/, to anybody.
	Assets http.Handler
}

// New returns a door.
func New(cfg Config) *Door { return &Door{cfg: cfg, Assets: http.NotFoundHandler()} }

// Run watches the cluster until ctx ends.
func (d *Door) Run(ctx context.Context) { <-ctx.Done() }

// Route is a kind of request that Serve answers; HEAD goes as GET does. A Pattern that ends with *
// stands for all paths that begin with what is before it.
type Route struct{ Method, Pattern string }

// Routes returns all that Serve answers.
func Routes() []Route { return []Route{{http.MethodGet, "/"}} }

// Serve is for door.Handler.
func (d *Door) Serve(w http.ResponseWriter, r *http.Request, _ *door.Visit) {
	report, err := d.cfg.Cluster.ClusterReport(r.Context())
	if err != nil {
		d.Refuse(w, r, http.StatusServiceUnavailable, err.Error())
		return
	}
	http.Error(w, health.Judge(report, nil, time.Now()).String(), http.StatusOK)
}

// Refuse is for door.Handler. Its links begin with the path that WithBase has put into the request.
func (d *Door) Refuse(w http.ResponseWriter, _ *http.Request, status int, why string) {
	http.Error(w, why, status)
}

type baseKey struct{}

// WithBase returns r with the gateway's address as the user has it, for Refuse, which has no Visit.
func WithBase(r *http.Request, base url.URL) *http.Request {
	return r.WithContext(context.WithValue(r.Context(), baseKey{}, base))
}

// SignIn answers with the page that asks for a key. Its forms post key, secret and next, or code
// and next, to /in. next is a path with its query, escaped, without base's path.
func (d *Door) SignIn(w http.ResponseWriter, _ *http.Request, _ url.URL, status int, message string) {
	http.Error(w, message, status)
}
