// Package signature reads the signature of an S3 request: AWS Signature Version 4 in a header, and
// Versions 4 and 2 in a presigned URL or a form. It is part of the gateway's implementation.
//
// The package never sees a secret. The master verifies a Signature and returns the signing key for
// its scope, with which the gateway verifies later requests and the chunks of a body.
package signature

import (
	"crypto/hmac"
	"encoding/hex"
	"net/http"
	"net/url"
	"strings"
	"time"

	"dfs/gateway/internal/s3/s3err"
	"dfs/internal/auth"
)

const (
	// maxSkew is how far the clocks of a client and the cluster may differ.
	maxSkew = 15 * time.Minute
	// maxLife is how long a presigned URL may be valid.
	maxLife = 7 * 24 * time.Hour
)

// UnsignedPayload is the value of Signature.Payload if the signature does not cover the body.
const UnsignedPayload = "UNSIGNED-PAYLOAD"

// Signature is what a request claims. Nothing in it is verified.
type Signature struct {
	KeyID        string
	Scope        string // date/region/s3/aws4_request; empty for Version 2
	StringToSign string
	Value        []byte
	// Payload is the signed value of x-amz-content-sha256: the body's hash, or the name of its
	// form.
	Payload string

	signedAt  time.Time // zero for Version 2
	expiresAt time.Time // zero for a signature in a header
}

// Parse reads a request's signature. query holds the request's parameters, and hostBucket is the
// bucket that its host name selects, if any. Errors are of type *s3err.Error.
func Parse(r *http.Request, query url.Values, hostBucket string) (*Signature, error) {
	header := r.Header.Get("Authorization")
	v4, v2 := inQuery(query)
	switch {
	case header != "" && (v4 || v2), v4 && v2:
		return nil, s3err.New(s3err.InvalidArgument, "The request has more than one signature. Send a presigned URL without an Authorization header.")
	case header != "":
		return parseHeader(r, query, header)
	case v4:
		return parsePresigned(r, query)
	case v2:
		return parseV2(r, query, hostBucket)
	}
	return nil, s3err.New(s3err.AccessDenied, "The request is not signed, and is not a read in a public bucket. Create a key with 'dfs key new'.")
}

// inQuery reports whether a query has parts of a signature of Version 4, and of Version 2.
func inQuery(query url.Values) (v4, v2 bool) {
	return query.Has("X-Amz-Algorithm") || query.Has("X-Amz-Credential") || query.Has("X-Amz-Signature"), query.Has("AWSAccessKeyId") || query.Has("Signature")
}

// Absent reports whether neither the headers nor the URL of a request have any part of a signature.
func Absent(r *http.Request, query url.Values) bool {
	v4, v2 := inQuery(query)
	return !v4 && !v2 && r.Header.Get("Authorization") == ""
}

// Presigned reports whether the signature is in the URL or in a form.
func (s *Signature) Presigned() bool { return !s.expiresAt.IsZero() }

// Verify reports whether the signing key of s.Scope has made the signature.
func (s *Signature) Verify(signingKey []byte) bool {
	return hmac.Equal(s.Value, auth.AWSSignV4(signingKey, s.StringToSign))
}

// CheckTime returns an error unless the signature is valid at now.
func (s *Signature) CheckTime(now time.Time) error {
	show := func(t time.Time) string { return t.UTC().Format(time.RFC3339) }
	switch {
	case !s.Presigned() && now.Sub(s.signedAt).Abs() > maxSkew:
		return s3err.New(s3err.RequestTimeTooSkewed,
			"The request is dated %s, but the cluster's time is %s. The clocks may differ by 15 minutes at most.", show(s.signedAt), show(now))
	case !s.Presigned():
	case now.After(s.expiresAt):
		return s3err.New(s3err.AccessDenied, "Request has expired: its signature was valid until %s, and the cluster's time is %s.", show(s.expiresAt), show(now))
	case s.signedAt.Sub(now) > maxSkew:
		return s3err.New(s3err.AccessDenied, "Request is not valid yet: its signature is dated %s, but the cluster's time is %s.", show(s.signedAt), show(now))
	case s.expiresAt.Sub(now) > maxLife+maxSkew:
		return s3err.New(s3err.AccessDenied, "The signature is valid until %s, but a presigned URL or a form may last 7 days at most.", show(s.expiresAt))
	}
	return nil
}

// Chain verifies the signatures in a body, each of which covers the one before it. It is not safe
// for concurrent use.
type Chain struct {
	key      []byte
	context  string // the request's date and scope
	previous []byte
}

// Chain returns the verifier for the body of the request, or nil for Version 2, which cannot sign a
// body.
func (s *Signature) Chain(signingKey []byte) *Chain {
	if s.Scope == "" {
		return nil
	}
	return &Chain{key: signingKey, context: s.signedAt.Format(dateTime) + "\n" + s.Scope, previous: s.Value}
}

// emptySHA256 is the hash of a chunk's own headers, of which S3 has none.
const emptySHA256 = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"

// Chunk reports whether signature, in hexadecimal, is that of the next chunk with this SHA-256.
func (c *Chain) Chunk(sum []byte, signature string) bool {
	return c.next(algorithm+"-PAYLOAD", emptySHA256+"\n"+hex.EncodeToString(sum), signature)
}

// Trailer is like Chunk for the trailer.
func (c *Chain) Trailer(sum []byte, signature string) bool {
	return c.next(algorithm+"-TRAILER", hex.EncodeToString(sum), signature)
}

func (c *Chain) next(kind, content, signature string) bool {
	c.previous = auth.AWSSignV4(c.key, strings.Join([]string{kind, c.context, hex.EncodeToString(c.previous), content}, "\n"))
	given, err := hex.DecodeString(signature)
	return err == nil && hmac.Equal(given, c.previous)
}

// rawPath returns the path as the client has sent it.
func rawPath(r *http.Request) string {
	switch {
	case r.URL.RawPath != "":
		return r.URL.RawPath
	case r.URL.Path == "":
		return "/"
	}
	return r.URL.EscapedPath()
}
