package s3

import (
	"context"
	"crypto/rand"
	"net/http"
	"net/url"
	"strings"

	"dfs/gateway/internal/frontend"
	"dfs/gateway/internal/s3/objects"
	"dfs/gateway/internal/s3/payload"
	"dfs/gateway/internal/s3/s3err"
	"dfs/gateway/internal/s3/signature"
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
	anonymous bool  // It is an unsigned read in a public bucket.
	form      *form // nil unless it is a form upload
	chain     *signature.Chain
	source    *trackedBody
	begun     bool // keepAlive has sent the status
}

// Parse reads the address and the signature of a request, and sets the headers of every response.
// The caller must then call Serve, ServePreflight or Refuse.
func (f *FrontEnd) Parse(w http.ResponseWriter, r *http.Request) *Request {
	q := &Request{front: f, w: w, r: r.WithContext(r.Context()), id: rand.Text()[:16], source: &trackedBody{ReadCloser: r.Body}}
	q.r.Body = q.source
	// net/http omits this for an empty body. botocore before 1.45 then misreads the next response
	// on the connection.
	if r.ContentLength == 0 && r.ProtoAtLeast(1, 1) && strings.EqualFold(r.Header.Get("Expect"), "100-continue") {
		w.WriteHeader(http.StatusContinue)
	}
	// A browser sends the cookies of the web UI to every port of its host. The sandbox keeps a
	// stored page from running scripts there.
	h := w.Header()
	h.Set("Content-Security-Policy", "sandbox")
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "no-referrer")
	h.Set("X-Amz-Request-Id", q.id)
	q.allowOrigin()

	hostBucket, rest := f.bucketOfHost(r.Host), strings.TrimPrefix(r.URL.Path, "/")
	if q.bucket, q.key = hostBucket, rest; hostBucket == "" {
		q.bucket, q.key, _ = strings.Cut(rest, "/")
	}
	var err error
	if q.query, err = url.ParseQuery(frontend.EscapeSemicolons(r.URL.RawQuery)); err != nil {
		q.malformed = s3err.New(s3err.InvalidURI, "The query cannot be parsed: %v.", err)
		return q
	}
	unsigned := signature.Absent(r, q.query)
	if boundary := q.formBoundary(); unsigned && boundary != "" {
		q.form = &form{}
		q.op = f.operationOf(q)
		q.malformed = q.parseForm(boundary)
		return q
	}
	if q.signature, q.malformed = signature.Parse(r, q.query, hostBucket); q.malformed == nil {
		q.malformed = payload.CheckForm(q.signature.Payload)
	}
	q.r.Header = signature.WithQueryHeaders(r.Header, q.query)
	q.dropEmptyChecksum(r.Header)
	q.op = f.operationOf(q)
	if q.anonymous = unsigned && q.op != nil && q.op.public && q.inPublicBucket(); q.anonymous {
		q.signature = &signature.Signature{Payload: signature.UnsignedPayload}
	}
	return q
}

// dropEmptyChecksum ignores the checksum of an empty body in a URL, given the request's own
// headers. The JavaScript SDK puts one into every presigned upload, before there is a body.
func (q *Request) dropEmptyChecksum(own http.Header) {
	const named = "X-Amz-Sdk-Checksum-Algorithm"
	if len(q.r.Header) == len(own) {
		return
	}
	algorithm, value, _ := payload.ChecksumHeader(q.r.Header) // The operation refuses a bad one.
	if algorithm == "" || own.Get(algorithm.Header()) != "" || value != objects.NewChecksum(algorithm, algorithm.New().Sum(nil)).Value {
		return
	}
	if q.r.Header.Del(algorithm.Header()); own.Get(named) == "" {
		q.r.Header.Del(named)
	}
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
	case q.IsPreflight():
		return "s3:Preflight", path, ""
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

// IsAnonymous reports whether the request is an unsigned read in a public bucket. The caller may
// then serve it as the user nobody.
func (q *Request) IsAnonymous() bool { return q.anonymous }

// Serve answers a request that is anonymous, or whose signature is valid. signingKey is nil unless
// that is of Version 4.
func (q *Request) Serve(ctx context.Context, v *frontend.Principal, signingKey []byte) {
	q.v, q.chain, q.r = v, q.signature.Chain(signingKey), q.r.WithContext(ctx)
	err := q.checkSupported()
	if err == nil && !q.op.readsBody && !q.anonymous {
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
