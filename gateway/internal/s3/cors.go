package s3

import (
	"net/http"
	"slices"
	"strings"

	"dfs/gateway/internal/s3/s3err"
)

// The origins are a setting of the gateway, because a preflight has no user who could read the
// rules of a bucket. No response allows credentials, so pages act only through signatures.

// allowOrigin lets the request's origin read the response if the gateway lists it.
func (q *Request) allowOrigin() {
	origins, origin, h := q.front.cfg.CORSOrigins, q.r.Header.Get("Origin"), q.w.Header()
	if len(origins) == 0 {
		return
	}
	h.Set("Vary", "Origin")
	if slices.Contains(origins, "*") {
		origin = "*"
	} else if !slices.Contains(origins, origin) {
		return
	}
	h.Set("Access-Control-Allow-Origin", origin)
	h.Set("Access-Control-Expose-Headers", "*, ETag") // Some libraries look for the name.
}

// IsPreflight reports whether a browser asks if a page may send a request.
func (q *Request) IsPreflight() bool {
	return q.r.Method == http.MethodOptions && q.r.Header.Get("Origin") != "" && q.r.Header.Get("Access-Control-Request-Method") != ""
}

// ServePreflight answers a preflight. The answer does not depend on the bucket.
func (q *Request) ServePreflight() {
	const methods = "GET, HEAD, PUT, POST, DELETE"
	h := q.w.Header()
	if h.Get("Access-Control-Allow-Origin") == "" || !slices.Contains(strings.Split(methods, ", "), q.r.Header.Get("Access-Control-Request-Method")) {
		q.Refuse(s3err.New(s3err.AccessForbidden, "This CORS request is not allowed. The gateway's setting s3_cors_origins lists the allowed origins."))
		return
	}
	h.Set("Vary", "Origin, Access-Control-Request-Method, Access-Control-Request-Headers")
	h.Set("Access-Control-Allow-Methods", methods)
	h.Set("Access-Control-Max-Age", "600")
	if names := q.r.Header.Values("Access-Control-Request-Headers"); names != nil {
		h.Set("Access-Control-Allow-Headers", strings.Join(names, ","))
	}
}
