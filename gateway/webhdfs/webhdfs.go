// Package webhdfs is the door for programs that speak the REST API of HDFS; docs/webhdfs.md says
// what they get. It turns each request into calls of the SDK as the visit's user. It does not find
// out who that is, and it decides nothing about rights that the master would not.
//
// A Door keeps nothing between requests, so the two steps of a transfer may reach two gateways. It
// starts no goroutines. A change is acknowledged when it is durable, and an answer that cannot be
// completed cuts the connection.
package webhdfs

import (
	"cmp"
	"net/http"
	"strings"

	"github.com/hashicorp/go-hclog"

	"dfs/gateway/door"
	"dfs/internal/accounts"
)

// Prefix begins the path of every request.
const Prefix = "/webhdfs/v1"

// Config is what a Door needs.
type Config struct {
	Names  *accounts.Names // of owners and groups; nil: those of this machine
	Logger hclog.Logger    // gets failures that are not the user's; nil: nothing is logged
}

// FrontEnd serves all below Prefix. It is a door.Handler, and safe for concurrent use.
type FrontEnd struct {
	names *accounts.Names
	log   hclog.Logger
	walks walks
}

// New returns a Door.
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

// Serve answers a request whose user is known.
func (d *FrontEnd) Serve(w http.ResponseWriter, r *http.Request, v *door.Principal) {
	q := &request{Principal: v, d: d, w: w, r: r}
	if r.ContentLength != 0 && r.ProtoMajor == 1 {
		w.Header().Set("Connection", "close") // unless the body is received
	}
	defer q.closeFile()
	if err := q.run(); err != nil {
		e := q.explain(err)
		q.logFailure(e, err)
		e.write(w, r)
	}
	if q.file != nil { // the answer leaves first: while the masters are away closing takes as long again
		_ = http.NewResponseController(w).Flush()
		q.closeFile()
	}
	q.discardBody()
}

// logFailure logs an error that nothing explains.
func (q *request) logFailure(e *exception, err error) {
	if e.kind == failed {
		q.d.log.Warn("a WebHDFS request has failed", "op", q.op, "uid", q.User.UID, "error", err)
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
	ctx, cancel := door.WithMasterTimeout(q.r.Context())
	defer cancel()
	return op(ctx)
}

// method returns the request's method, which for HEAD is GET.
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
	params, _ := door.ParseQuery(r.URL.RawQuery) // A malformed query is logged as far as it can be read.
	if op = strings.ToUpper(params.Get("op")); q.operation(q.method()+" "+op) == nil {
		op = ""
	}
	return op, cmp.Or(strings.TrimPrefix(r.URL.Path, Prefix), "/"), params.Get("destination")
}

// Refuse answers a request that does not get in.
func (d *FrontEnd) Refuse(w http.ResponseWriter, r *http.Request, status int, why string) {
	k := kind{status, "java.lang.SecurityException"}
	params, _ := door.ParseQuery(r.URL.RawQuery) // A malformed query is refused with 400.
	switch {
	case status == http.StatusBadRequest:
		k = illegalArgument
	case status == http.StatusServiceUnavailable:
		k = retriable
	case status != http.StatusUnauthorized || !isHadoop(r):
	case params.Has("delegation"): // by this Hadoop knows that it needs another token
		k = invalidToken
	default: // of a 401 Hadoop shows the status line alone
		k = accessDenied
	}
	k.errorf("%s", why).write(w, r)
}

// isHadoop knows Hadoop's own client, by a header that it sends with every request.
func isHadoop(r *http.Request) bool { return r.Header.Get("X-Hadoop-Accept-EZ") != "" }

// isRequests knows the library with which Python's clients ask.
func isRequests(r *http.Request) bool { return strings.HasPrefix(r.UserAgent(), "python-requests/") }
