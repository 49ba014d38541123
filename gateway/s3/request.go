package s3

import (
	"context"
	"crypto/rand"
	"net/http"
	"net/url"
	"strings"

	"dfs/gateway/frontend"
	"dfs/gateway/s3/payload"
	"dfs/gateway/s3/s3err"
	"dfs/gateway/s3/signature"
)

// Request is one S3 request and its response. Only the request's goroutine uses it.
type Request struct {
	front *FrontEnd
	w     http.ResponseWriter
	// r is the HTTP request. Its headers include those that the signer has moved into the URL.
	r *http.Request
	// v is nil until the request is authenticated.
	v *frontend.Principal

	id          string
	bucket, key string // decoded, but not validated; key is empty in a request about a bucket
	query       url.Values
	op          *operation // nil if the table has none

	signature *signature.Signature
	malformed error // why the request cannot be authenticated
	chain     *signature.Chain
	source    *trackedBody
	begun     bool // keepAlive has sent the status
}

// Parse reads the address and the signature of a request, and sets the headers of every response.
// The caller must then call Serve or Refuse.
func (f *FrontEnd) Parse(w http.ResponseWriter, r *http.Request) *Request {
	q := &Request{front: f, w: w, r: r, id: rand.Text()[:16]}
	// A browser sends the cookies of the web UI to every port of its host. The sandbox keeps a
	// stored page from running scripts there.
	h := w.Header()
	h.Set("Content-Security-Policy", "sandbox")
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "no-referrer")
	h.Set("X-Amz-Request-Id", q.id)

	hostBucket, rest := f.bucketOfHost(r.Host), strings.TrimPrefix(r.URL.Path, "/")
	if q.bucket, q.key = hostBucket, rest; hostBucket == "" {
		q.bucket, q.key, _ = strings.Cut(rest, "/")
	}
	var err error
	if q.query, err = url.ParseQuery(frontend.EscapeSemicolons(r.URL.RawQuery)); err != nil {
		q.malformed = s3err.New(s3err.InvalidURI, "The query cannot be parsed: %v.", err)
		return q
	}
	if q.signature, q.malformed = signature.Parse(r, q.query, hostBucket); q.malformed == nil {
		q.malformed = payload.CheckForm(q.signature.Payload)
	}
	q.r = r.WithContext(r.Context())
	q.r.Header = signature.WithQueryHeaders(r.Header, q.query)
	q.op = f.operationOf(q)
	return q
}

func (f *FrontEnd) bucketOfHost(host string) string {
	name := strings.TrimSuffix(strings.ToLower((&url.URL{Host: host}).Hostname()), ".")
	if bucket, below := strings.CutSuffix(name, "."+f.cfg.Domain); below && f.cfg.Domain != "" {
		return bucket
	}
	return ""
}

// ID returns the id that the response carries.
func (q *Request) ID() string { return q.id }

// Describe returns what the access log and the metrics say about the request: the name of its
// operation, from a fixed set, and the path that it concerns. For a copy, path is the source.
func (q *Request) Describe() (op, path, dst string) {
	root := strings.TrimSuffix(q.front.cfg.Root, "/") + "/"
	if path = root + q.bucket; q.key != "" {
		path += "/" + q.key
	}
	switch {
	case q.op == nil:
		return "s3:unknown", path, ""
	case q.op.copies:
		source, _, _ := splitCopySource(q.r.Header.Get(copySource)) // the operation refuses a bad one
		return "s3:" + q.op.name, root + source, path
	}
	return "s3:" + q.op.name, path, ""
}

// Signature returns the request's unverified signature, or the error with which to refuse it.
func (q *Request) Signature() (*signature.Signature, error) { return q.signature, q.malformed }

// Serve answers a request whose signature is valid. signingKey is nil for Signature Version 2.
func (q *Request) Serve(ctx context.Context, v *frontend.Principal, signingKey []byte) {
	q.v, q.chain, q.source = v, q.signature.Chain(signingKey), &trackedBody{ReadCloser: q.r.Body}
	q.r = q.r.WithContext(ctx)
	q.r.Body = q.source
	err := q.checkSupported()
	if err == nil && !q.op.readsBody {
		err = q.discardBody()
	}
	if err == nil {
		err = q.op.serve(q)
	}
	if err != nil {
		q.drain()
		q.Refuse(err)
	}
}
