// Package webhdfs is the gateway's front end for the REST API of HDFS, as documented in
// docs/guide/webhdfs.md. It translates each request into SDK calls as the principal's user. It does
// not authenticate users, and its permission checks only anticipate the master's. This package is
// part of the gateway's implementation.
//
// A FrontEnd keeps no state between requests, so the two steps of a transfer may reach different
// gateways. It has no background goroutines. It acknowledges a change only when that is durable,
// and aborts the connection if it cannot complete a response.
package webhdfs

import (
	"cmp"
	"net/http"
	"strings"

	"github.com/hashicorp/go-hclog"

	"dfs/gateway/internal/frontend"
	"dfs/internal/accounts"
)

// Prefix begins the path of every request.
const Prefix = "/webhdfs/v1"

// Config configures a FrontEnd.
type Config struct {
	Names  *accounts.Names // of owners and groups; nil means this machine's accounts
	Logger hclog.Logger    // gets unexpected failures; may be nil
}

// FrontEnd serves all paths below Prefix. It implements frontend.Handler and is safe for concurrent
// use.
type FrontEnd struct {
	names *accounts.Names
	log   hclog.Logger
	walks walks
}

// New returns a FrontEnd.
func New(cfg Config) *FrontEnd {
	d := &FrontEnd{names: cfg.Names, log: cfg.Logger}
	if d.names == nil {
		d.names = accounts.System()
	}
	if d.log == nil {
		d.log = hclog.NewNullLogger()
	}
	return d
}

// Serve answers an authenticated request.
func (d *FrontEnd) Serve(w http.ResponseWriter, r *http.Request, v *frontend.Principal) {
	q := &request{Principal: v, d: d, w: w, r: r}
	if r.ContentLength != 0 && r.ProtoMajor == 1 {
		w.Header().Set("Connection", "close") // receive removes this once it has read the body
	}
	defer q.closeFile()
	if err := q.run(); err != nil {
		e := q.explain(err)
		q.logFailure(e, err)
		e.write(w, r)
	}
	if q.file != nil { // respond first: if the masters are unavailable, closing waits for another timeout
		_ = http.NewResponseController(w).Flush()
		q.closeFile()
	}
	q.discardBody()
}

// logFailure logs an error that maps to no specific exception.
func (q *request) logFailure(e *exception, err error) {
	if e.kind == failed {
		q.d.log.Warn("WebHDFS request failed", "op", q.op, "uid", q.User.UID, "error", err)
	}
}

func (q *request) run() error {
	if q.r.Method == http.MethodOptions {
		q.w.Header().Set("Allow", "OPTIONS,HEAD,DELETE,POST,GET,PUT")
		return q.done(nil)
	}
	if err := q.parse(); err != nil {
		return err
	}
	op := q.operation(q.method() + " " + q.op)
	switch {
	case q.op == "":
		return unsupported.errorf("op=NULL is not supported: name an operation, as in ?op=LISTSTATUS")
	case op == nil:
		return invalid("op", "%s is not a valid %s operation.", q.op, q.method())
	}
	if err := q.parseHeaders(); err != nil {
		return err
	}
	ctx, cancel := frontend.WithMasterTimeout(q.r.Context())
	defer cancel()
	return op(ctx)
}

// method returns the request's method, with HEAD mapped to GET.
func (q *request) method() string {
	if q.r.Method == http.MethodHead {
		return http.MethodGet
	}
	return q.r.Method
}

// Describe says what a request asks for, for logs and metrics. op is empty unless it is a known
// operation, and dst unless the operation has a second path.
func Describe(r *http.Request) (op, path, dst string) {
	q := request{r: r}
	params, _ := frontend.ParseQuery(r.URL.RawQuery) // A malformed query is logged as far as it can be read.
	if op = strings.ToUpper(params.Get("op")); q.operation(q.method()+" "+op) == nil {
		op = ""
	}
	return op, cmp.Or(strings.TrimPrefix(r.URL.Path, Prefix), "/"), params.Get("destination")
}

// Refuse answers a request that the gateway has rejected.
func (d *FrontEnd) Refuse(w http.ResponseWriter, r *http.Request, status int, why string) {
	k := kind{status, "java.lang.SecurityException"}
	params, _ := frontend.ParseQuery(r.URL.RawQuery) // A malformed query is refused with 400.
	switch {
	case status == http.StatusBadRequest:
		k = illegalArgument
	case status == http.StatusServiceUnavailable:
		k = retriable
	case status != http.StatusUnauthorized || !isHadoop(r):
	case params.Has("delegation"): // tells Hadoop that it needs a new token
		k = invalidToken
	default: // for a 401, Hadoop would show only the status line
		k = accessDenied
	}
	k.errorf("%s", why).write(w, r)
}

// isHadoop recognizes Hadoop's own client by a header that it sends with every request.
func isHadoop(r *http.Request) bool { return r.Header.Get("X-Hadoop-Accept-EZ") != "" }

// isRequests recognizes the HTTP library that the Python clients use.
func isRequests(r *http.Request) bool { return strings.HasPrefix(r.UserAgent(), "python-requests/") }
