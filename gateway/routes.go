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

// who says to whom a route answers.
type who int

const (
	// anybody gets what says nothing of the cluster, and what is itself a way to show a key.
	anybody who = iota
	// signedIn is a browser with the cookie of a sign-in.
	signedIn
	// program shows a key or a token with each request. No website's request counts, and no cookie.
	program
)

// route is a kind of request. A pattern that ends with * stands for all paths that begin with what
// is before it; the method "" for all, and GET for HEAD, too.
type route struct {
	method, pattern string
	who             who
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
		{http.MethodGet, "/healthz", anybody, g.serveHealth},
		{http.MethodGet, "/static/*", anybody, g.pages.Assets.ServeHTTP},
		{http.MethodGet, "/in", anybody, g.serveSignInPage},
		{http.MethodPost, "/in", anybody, g.serveSignIn},
		{http.MethodPost, "/out", anybody, g.serveSignOut},
		{http.MethodPost, "/token", anybody, g.serveToken},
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
	return route{who: signedIn}
}

// policy lets a page have the gateway's own files, and nothing else: no script or style in the
// page itself.
const policy = "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self'; connect-src 'self'; form-action 'self'; frame-ancestors 'none'; base-uri 'none'"

// serve answers a request.
func (g *Gateway) serve(w *exchange, r *http.Request) {
	h := w.Header()
	h.Set("Content-Security-Policy", policy)
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "no-referrer")
	h.Set("Cross-Origin-Resource-Policy", "same-origin")
	h.Set("Cache-Control", "no-store")
	base := g.baseOf(r)
	r = web.WithBase(r, base) // a copy
	r.URL = new(*withoutPrefix(r.URL, base.Path))
	r.URL.RawQuery = door.EscapeSemicolons(r.URL.RawQuery) // for the pages, which use URL.Query

	row := g.routeOf(r)
	d, identify := door.Handler(g.pages), g.browserVisit
	w.op, w.path = row.pattern, r.URL.Path
	if row.who == program {
		d, identify = g.hadoop, g.programVisit
		w.op, w.path, w.dst = webhdfs.Describe(r)
	}
	w.op = cmp.Or(w.op, "unknown")
	if g.fromWebsite(r, row.who) {
		d.Refuse(w, r, http.StatusForbidden, "this request comes from a website, and websites have no access to dfs")
		return
	}
	if row.who != program { // Which headers WebHDFS obeys depends on the operation.
		if _, err := door.ParseHeaders(r, row.features()); err != nil {
			d.Refuse(w, r, door.Status(err), err.Error())
			return
		}
	}
	if row.who == anybody {
		row.serve(w, r)
		return
	}
	v, p, no := identify(r)
	if no != nil {
		no.headers(w, row.who)
		d.Refuse(w, r, no.status, no.why)
		return
	}
	g.noteVisit(w, v)
	v.Base, v.Lanes = base, g.lanes
	if p != nil {
		defer g.passes.release(p)
		var over func()
		r, over = cutBy(p.alive, w.ResponseWriter, r)
		defer over()
	}
	d.Serve(w, r, v)
}

// cutBy returns a request that is cut when alive ends. Its handler calls over before it returns.
func cutBy(alive context.Context, w http.ResponseWriter, r *http.Request) (_ *http.Request, over func()) {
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
			lastOnConnection(w)
		}
	}
}

// lastOnConnection has the server close the connection behind an answer, also one that has begun. A
// deadline that has passed ends the context of all further requests on it. Going beyond the limit
// of a MaxBytesReader is the one way that net/http offers.
func lastOnConnection(w http.ResponseWriter) {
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

// fromWebsite reports whether a browser makes a request for somebody else's page, other than by
// following a link to one of ours. Browsers say so in headers that no page can set.
func (g *Gateway) fromWebsite(r *http.Request, to who) bool {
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
	n, _ := g.lanes.Transfers()
	return n
}

// Serving reports whether a master has answered of late.
func (g *Gateway) Serving() bool { return g.passes.heard() }
