package gateway

import (
	"cmp"
	"context"
	"io"
	"net/http"
	"time"

	"dfs/client"
	"dfs/gateway/internal/frontend"
	"dfs/internal/dfs"
)

// exchange is the ResponseWriter of one request. It records what the access log and the metrics say
// about the request. Only the request's goroutine uses it.
type exchange struct {
	http.ResponseWriter
	request *http.Request
	began   time.Time

	op        string // from a fixed set, because it is a metric label
	path, dst string // never with the query, which may hold a token
	user, key string
	id        string   // of an S3 request
	account   *account // nil until the user is known

	status         int
	received, sent int64 // bytes of the bodies
	aborted        bool  // The gateway has closed the connection in mid-response.
}

type exchangeKey struct{}

// ServeHTTP answers a request, and records it.
func (g *Gateway) ServeHTTP(w http.ResponseWriter, r *http.Request) { g.record(w, r, g.serve) }

func (g *Gateway) record(w http.ResponseWriter, r *http.Request, serve func(*exchange, *http.Request)) {
	x := &exchange{ResponseWriter: w, request: r, began: time.Now(), aborted: true}
	r = r.WithContext(context.WithValue(r.Context(), exchangeKey{}, x))
	if r.ContentLength != 0 {
		r.Body = countedBody{r.Body, x}
	}
	defer func() { // also after a panic with http.ErrAbortHandler
		took := time.Since(x.began)
		x.status = cmp.Or(x.status, http.StatusOK)
		g.traffic.finish(x, took)
		if g.access != nil {
			g.access.add(x, took)
		}
	}()
	serve(x, r)
	x.aborted = false
}

// recordProof records the outcome of checking a key or token. refused is nil if the proof is valid.
func (g *Gateway) recordProof(r *http.Request, proof client.Proof, key client.Key, refused *refusal) {
	x := r.Context().Value(exchangeKey{}).(*exchange)
	if refused == nil {
		if x.key = cmp.Or(key.Of, key.ID); !key.Proxy() {
			x.user = g.cfg.Names.User(key.UID)
		}
		return
	}
	if _, isID := dfs.KeyUser(proof.ID); isID { // Anything else may be a secret in the wrong field.
		x.key = proof.ID
	}
	if refused.status == http.StatusUnauthorized {
		g.signIns.failed(signInFailure{from: r.RemoteAddr, key: x.key, why: refused.why})
	}
}

// recordPrincipal charges the request to its user and key.
func (g *Gateway) recordPrincipal(x *exchange, v *frontend.Principal) {
	x.user, x.key = g.cfg.Names.User(v.User.UID), v.Key
	x.account = g.traffic.charge(x.user, x.key)
}

// Unwrap lets http.ResponseController reach the connection.
func (x *exchange) Unwrap() http.ResponseWriter { return x.ResponseWriter }

// WriteHeader implements http.ResponseWriter. It adds Retry-After to a 503 that lacks it.
func (x *exchange) WriteHeader(status int) {
	if status == http.StatusServiceUnavailable && x.Header().Get("Retry-After") == "" {
		x.Header().Set("Retry-After", "5")
	}
	if status != http.StatusContinue {
		x.status = cmp.Or(x.status, status)
	}
	x.ResponseWriter.WriteHeader(status)
}

// Write implements http.ResponseWriter.
func (x *exchange) Write(p []byte) (int, error) {
	x.status = cmp.Or(x.status, http.StatusOK)
	n, err := x.ResponseWriter.Write(p)
	if x.request.Method == http.MethodHead { // net/http discards the body.
		return n, err
	}
	if x.sent += int64(n); x.account != nil {
		x.account.sent.Add(int64(n))
	}
	return n, err
}

type countedBody struct {
	io.ReadCloser
	x *exchange
}

// Read implements io.Reader.
func (b countedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if b.x.received += int64(n); b.x.account != nil {
		b.x.account.received.Add(int64(n))
	}
	return n, err
}
