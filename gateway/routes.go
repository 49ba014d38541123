package gateway

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"dfs/gateway/internal/frontend"
	"dfs/gateway/internal/web"
	"dfs/gateway/internal/webhdfs"
)

// audience is the kind of caller that a route serves.
type audience int

const (
	// unauthenticated routes reveal nothing about the cluster, or are themselves a way to present a
	// key.
	unauthenticated audience = iota
	// signedIn routes serve browsers that have a sign-in cookie.
	signedIn
	// program routes need a key or token in each request. They accept neither cookies nor requests
	// from websites.
	program
)

// route matches requests. A pattern that ends with * matches by prefix. An empty method matches all
// methods, and GET also matches HEAD.
type route struct {
	method, pattern string
	audience        audience
	serve           http.HandlerFunc // only for unauthenticated routes; a front end serves the others
}

// features returns the kinds of headers that a route for browsers supports.
func (row route) features() frontend.Features {
	if row.pattern == "/download/*" || row.pattern == "/static/*" {
		return frontend.FileReads
	}
	return 0
}

// allRoutes returns the access table. The first matching row applies. A request that matches none
// needs a sign-in, and the web front end then reports that the page does not exist.
func (g *Gateway) allRoutes() []route {
	routes := []route{
		{http.MethodGet, "/healthz", unauthenticated, g.serveHealth},
		{http.MethodGet, "/static/*", unauthenticated, g.pages.Assets.ServeHTTP},
		{http.MethodGet, "/in", unauthenticated, g.serveSignInPage},
		{http.MethodPost, "/in", unauthenticated, g.serveSignIn},
		{http.MethodPost, "/out", unauthenticated, g.serveSignOut},
		{http.MethodPost, "/token", unauthenticated, g.serveToken},
		{"", "/webhdfs/v1", program, nil},
		{"", "/webhdfs/v1/*", program, nil},
	}
	for _, r := range web.Routes() {
		routes = append(routes, route{r.Method, r.Pattern, signedIn, nil})
	}
	return routes
}

func (g *Gateway) routeOf(r *http.Request) route {
	for _, row := range g.routes {
		prefix, below := strings.CutSuffix(row.pattern, "*")
		if (row.method == "" || row.method == r.Method || row.method == http.MethodGet && r.Method == http.MethodHead) &&
			(r.URL.Path == row.pattern || below && strings.HasPrefix(r.URL.Path, prefix)) {
			return row
		}
	}
	return route{audience: signedIn}
}

// contentSecurityPolicy lets a page load only the gateway's own files, and forbids inline scripts
// and styles.
const contentSecurityPolicy = "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self'; connect-src 'self'; form-action 'self'; frame-ancestors 'none'; base-uri 'none'"

// serve checks a request's origin, authenticates it and dispatches it to its front end.
func (g *Gateway) serve(w *exchange, r *http.Request) {
	h := w.Header()
	h.Set("Content-Security-Policy", contentSecurityPolicy)
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "no-referrer")
	h.Set("Cross-Origin-Resource-Policy", "same-origin")
	h.Set("Cache-Control", "no-store")
	base := g.baseOf(r)
	r = web.WithBase(r, base) // a copy
	r.URL = new(*withoutPrefix(r.URL, base.Path))
	r.URL.RawQuery = frontend.EscapeSemicolons(r.URL.RawQuery) // for the pages, which use URL.Query

	row := g.routeOf(r)
	d, identify := frontend.Handler(g.pages), g.authenticateBrowser
	w.op, w.path = row.pattern, r.URL.Path
	if row.audience == program {
		d, identify = g.hadoop, g.authenticateProgram
		w.op, w.path, w.dst = webhdfs.Describe(r)
	}
	w.op = cmp.Or(w.op, "unknown")
	if g.isCrossSite(r, row.audience) {
		d.Refuse(w, r, http.StatusForbidden, "cross-site request refused: other websites cannot access dfs")
		return
	}
	if row.audience != program { // For WebHDFS, the supported headers depend on the operation.
		if _, err := frontend.ParseHeaders(r, row.features()); err != nil {
			d.Refuse(w, r, frontend.Status(err), err.Error())
			return
		}
	}
	if row.audience == unauthenticated {
		row.serve(w, r)
		return
	}
	v, cred, refused := identify(r)
	if refused != nil {
		refused.headers(w, row.audience)
		d.Refuse(w, r, refused.status, refused.why)
		return
	}
	g.recordPrincipal(w, v)
	v.Base, v.Scheduler, v.Buckets = base, g.scheduler, g.buckets
	if cred != nil {
		defer g.credentials.release(cred)
		var over func()
		r, over = cancelWith(cred.alive, w.ResponseWriter, r)
		defer over()
	}
	d.Serve(w, r, v)
}

// cancelWith returns a copy of r that is aborted when alive ends. The handler must call over before
// it returns.
func cancelWith(alive context.Context, w http.ResponseWriter, r *http.Request) (_ *http.Request, over func()) {
	ctx, cancel := context.WithCancelCause(r.Context())
	cut := make(chan struct{})
	prevent := context.AfterFunc(alive, func() {
		defer close(cut)
		cancel(context.Cause(alive))
		conn := http.NewResponseController(w) // a blocked read or write ignores the context
		_, _ = conn.SetReadDeadline(time.Now()), conn.SetWriteDeadline(time.Now().Add(time.Second))
	})
	return r.WithContext(ctx), func() {
		defer cancel(nil)
		if !prevent() {
			<-cut
			closeAfterResponse(w)
		}
	}
}

// closeAfterResponse makes the server close the connection after the response, even if the response
// has begun. After a missed deadline, net/http would cancel the context of every further request on
// the connection. Exceeding the limit of a MaxBytesReader is the only way that it offers.
func closeAfterResponse(w http.ResponseWriter) {
	_, _ = io.ReadAll(http.MaxBytesReader(w, io.NopCloser(strings.NewReader("x")), 0))
}

// baseOf returns the gateway's address as the sender of a request sees it.
func (g *Gateway) baseOf(r *http.Request) url.URL {
	switch {
	case g.public != nil:
		return *g.public
	case r.Host == "":
		return url.URL{Scheme: g.scheme(), Host: g.Addr()}
	}
	return url.URL{Scheme: g.scheme(), Host: r.Host}
}

// withoutPrefix strips a reverse proxy's path prefix from a URL, unless the proxy has already done
// so.
func withoutPrefix(u *url.URL, prefix string) *url.URL {
	rest, ok := strings.CutPrefix(u.EscapedPath(), prefix)
	if prefix == "" || !ok || rest != "" && rest[0] != '/' {
		return u
	}
	cut := *u
	if cut.Path, cut.RawPath = u.Path[len(prefix):], rest; rest == "" {
		cut.Path = "/"
	}
	return &cut
}

// isCrossSite reports whether a browser sends the request on behalf of another site, other than by
// following a link to one of the gateway's pages. It relies on headers that a page cannot set.
func (g *Gateway) isCrossSite(r *http.Request, to audience) bool {
	site := r.Header.Get("Sec-Fetch-Site")
	switch {
	case to == program:
		from, err := url.Parse(r.Referer()) // Go's client sends the URL that redirected it
		return site != "" && site != "none" || r.Header.Get("Origin") != "" || err != nil || from.Host != "" && from.Host != g.baseOf(r).Host
	case r.Method != http.MethodGet && r.Method != http.MethodHead:
		return g.origins.Check(r) != nil
	}
	return site != "" && site != "none" && site != "same-origin" && r.Header.Get("Sec-Fetch-Dest") != "document"
}

// serveHealth tells a load balancer whether the gateway can serve requests.
func (g *Gateway) serveHealth(w http.ResponseWriter, _ *http.Request) {
	if !g.Serving() {
		http.Error(w, "no master is responding, or the cluster denies this gateway access", http.StatusServiceUnavailable)
		return
	}
	fmt.Fprintln(w, "ok")
}

// Transfers returns the number of downloads and uploads in progress.
func (g *Gateway) Transfers() int {
	n, _ := g.scheduler.Transfers()
	return n
}

// Serving reports whether a master has answered recently.
func (g *Gateway) Serving() bool { return g.credentials.masterAnswered() }
