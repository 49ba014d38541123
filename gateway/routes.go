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

	"dfs/gateway/door"
	"dfs/gateway/web"
	"dfs/gateway/webhdfs"
)

// audience says to whom a route answers.
type audience int

const (
	// unauthenticated gets what says nothing of the cluster, and what is itself a way to show a key.
	unauthenticated audience = iota
	// signedIn is a browser with the cookie of a sign-in.
	signedIn
	// program shows a key or a token with each request. No website's request counts, and no cookie.
	program
)

// route is a kind of request. A pattern that ends with * stands for all paths that begin with what
// is before it; the method "" for all, and GET for HEAD, too.
type route struct {
	method, pattern string
	audience        audience
	serve           http.HandlerFunc // for anybody; others go to their door
}

// features returns the kinds of headers that a route of the pages obeys.
func (row route) features() door.Features {
	if row.pattern == "/download/*" || row.pattern == "/static/*" {
		return door.FileReads
	}
	return 0
}

// allRoutes is the table of who may ask for what. The first row that fits counts; what fits none is
// for the pages to call missing, to those who are signed in.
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

// contentSecurityPolicy lets a page have the gateway's own files, and nothing else: no script or style in the
// page itself.
const contentSecurityPolicy = "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self'; connect-src 'self'; form-action 'self'; frame-ancestors 'none'; base-uri 'none'"

// serve answers a request.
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
	r.URL.RawQuery = door.EscapeSemicolons(r.URL.RawQuery) // for the pages, which use URL.Query

	row := g.routeOf(r)
	d, identify := door.Handler(g.pages), g.authenticateBrowser
	w.op, w.path = row.pattern, r.URL.Path
	if row.audience == program {
		d, identify = g.hadoop, g.authenticateProgram
		w.op, w.path, w.dst = webhdfs.Describe(r)
	}
	w.op = cmp.Or(w.op, "unknown")
	if g.isCrossSite(r, row.audience) {
		d.Refuse(w, r, http.StatusForbidden, "this request comes from a website, and websites have no access to dfs")
		return
	}
	if row.audience != program { // Which headers WebHDFS obeys depends on the operation.
		if _, err := door.ParseHeaders(r, row.features()); err != nil {
			d.Refuse(w, r, door.Status(err), err.Error())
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
	v.Base, v.Scheduler = base, g.scheduler
	if cred != nil {
		defer g.credentials.release(cred)
		var over func()
		r, over = cancelWith(cred.alive, w.ResponseWriter, r)
		defer over()
	}
	d.Serve(w, r, v)
}

// cancelWith returns a request that is cut when alive ends. Its handler calls over before it returns.
func cancelWith(alive context.Context, w http.ResponseWriter, r *http.Request) (_ *http.Request, over func()) {
	ctx, cancel := context.WithCancelCause(r.Context())
	cut := make(chan struct{})
	prevent := context.AfterFunc(alive, func() {
		defer close(cut)
		cancel(context.Cause(alive))
		conn := http.NewResponseController(w) // a read or write that waits looks at no context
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

// closeAfterResponse has the server close the connection behind an answer, also one that has begun. A
// deadline that has passed ends the context of all further requests on it. Going beyond the limit
// of a MaxBytesReader is the one way that net/http offers.
func closeAfterResponse(w http.ResponseWriter) {
	_, _ = io.ReadAll(http.MaxBytesReader(w, io.NopCloser(strings.NewReader("x")), 0))
}

// baseOf returns the gateway's address as the sender of a request has it.
func (g *Gateway) baseOf(r *http.Request) url.URL {
	switch {
	case g.public != nil:
		return *g.public
	case r.Host == "":
		return url.URL{Scheme: g.scheme(), Host: g.Addr()}
	}
	return url.URL{Scheme: g.scheme(), Host: r.Host}
}

// withoutPrefix takes a proxy's path off an address, unless the proxy has done so.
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

// isCrossSite reports whether a browser makes a request for somebody else's page, other than by
// following a link to one of ours. Browsers say so in headers that no page can set.
func (g *Gateway) isCrossSite(r *http.Request, to audience) bool {
	site := r.Header.Get("Sec-Fetch-Site")
	switch {
	case to == program:
		from, err := url.Parse(r.Referer()) // Go's client names the address that has redirected it
		return site != "" && site != "none" || r.Header.Get("Origin") != "" || err != nil || from.Host != "" && from.Host != g.baseOf(r).Host
	case r.Method != http.MethodGet && r.Method != http.MethodHead:
		return g.origins.Check(r) != nil
	}
	return site != "" && site != "none" && site != "same-origin" && r.Header.Get("Sec-Fetch-Dest") != "document"
}

// serveHealth answers whether requests can be served, for a load balancer.
func (g *Gateway) serveHealth(w http.ResponseWriter, _ *http.Request) {
	if !g.Serving() {
		http.Error(w, "no master answers this gateway, or lets it in", http.StatusServiceUnavailable)
		return
	}
	fmt.Fprintln(w, "ok")
}

// Transfers returns how many downloads and uploads are under way.
func (g *Gateway) Transfers() int {
	n, _ := g.scheduler.Transfers()
	return n
}

// Serving reports whether a master has answered of late.
func (g *Gateway) Serving() bool { return g.credentials.masterAnswered() }
