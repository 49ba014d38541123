package signature

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"dfs/gateway/internal/s3/s3err"
)

const (
	algorithm     = "AWS4-HMAC-SHA256"
	dateTime      = "20060102T150405Z"
	dateOnly      = "20060102"
	payloadHeader = "x-amz-content-sha256"
	maxRegion     = 100 // bytes
)

// v4Fields are the parts that a header and a presigned URL have in common.
type v4Fields struct {
	credential, signedHeaders, signature string
	malformed                            s3err.Code // the code for an error in them
}

func parseHeader(r *http.Request, query url.Values, header string) (*Signature, error) {
	switch scheme, _, _ := strings.Cut(header, " "); scheme {
	case algorithm:
	case "AWS":
		return nil, s3err.New(s3err.InvalidRequest, "Signature Version 2 is accepted only in presigned URLs. Please use AWS4-HMAC-SHA256.")
	default:
		return nil, s3err.New(s3err.InvalidArgument, "The Authorization header must begin with AWS4-HMAC-SHA256.")
	}
	parts := map[string]string{}
	for part := range strings.SplitSeq(header[len(algorithm):], ",") {
		name, value, _ := strings.Cut(strings.TrimSpace(part), "=")
		parts[name] = value
	}
	f := v4Fields{parts["Credential"], parts["SignedHeaders"], parts["Signature"], s3err.AuthorizationHeaderMalformed}
	if len(parts) != 3 || f.credential == "" || f.signedHeaders == "" || f.signature == "" {
		return nil, s3err.New(f.malformed, "The Authorization header must consist of Credential, SignedHeaders and Signature.")
	}
	s := &Signature{Payload: r.Header.Get(payloadHeader)}
	date := cmp.Or(r.Header.Get("X-Amz-Date"), r.Header.Get("Date"))
	for _, layout := range []string{dateTime, http.TimeFormat, time.RFC1123Z} {
		if t, err := time.Parse(layout, date); err == nil {
			s.signedAt = t.UTC()
		}
	}
	if s.signedAt.IsZero() {
		return nil, s3err.New(s3err.AccessDenied, "The request needs a valid x-amz-date or Date header.")
	}
	if err := s.complete(r, query, f); err != nil {
		return nil, err
	}
	if s.Payload == "" {
		return nil, s3err.New(s3err.InvalidRequest, "The request needs the header x-amz-content-sha256, with the body's SHA-256 or UNSIGNED-PAYLOAD.")
	}
	return s, nil
}

func parsePresigned(r *http.Request, query url.Values) (*Signature, error) {
	f := v4Fields{query.Get("X-Amz-Credential"), query.Get("X-Amz-SignedHeaders"), query.Get("X-Amz-Signature"), s3err.AuthorizationQueryParametersError}
	signedAt, dateErr := time.Parse(dateTime, query.Get("X-Amz-Date"))
	seconds, lifeErr := strconv.ParseUint(query.Get("X-Amz-Expires"), 10, 32)
	life := time.Duration(seconds) * time.Second
	switch {
	case query.Get("X-Amz-Algorithm") != algorithm:
		return nil, s3err.New(f.malformed, "X-Amz-Algorithm must be AWS4-HMAC-SHA256.")
	case f.credential == "" || f.signedHeaders == "" || f.signature == "":
		return nil, s3err.New(f.malformed, "A presigned URL needs X-Amz-Credential, X-Amz-SignedHeaders and X-Amz-Signature.")
	case dateErr != nil || signedAt.Unix() < 0:
		return nil, s3err.New(f.malformed, "X-Amz-Date must be a time such as 20260131T235959Z.")
	case lifeErr != nil || life > maxLife:
		return nil, s3err.New(f.malformed, "X-Amz-Expires must be a number of seconds between 0 and 604800, which is 7 days.")
	}
	s := &Signature{signedAt: signedAt, expiresAt: signedAt.Add(life), Payload: cmp.Or(query.Get("X-Amz-Content-Sha256"), UnsignedPayload)}
	if slices.Contains(strings.Split(f.signedHeaders, ";"), payloadHeader) {
		s.Payload = r.Header.Get(payloadHeader)
	}
	signed := maps.Clone(query)
	signed.Del("X-Amz-Signature")
	if err := s.complete(r, signed, f); err != nil {
		return nil, err
	}
	return s, nil
}

// setCredential sets the key and the scope of a signature whose date is set.
func (s *Signature) setCredential(credential string, malformed s3err.Code) error {
	s.KeyID, s.Scope, _ = strings.Cut(credential, "/")
	switch scope := strings.Split(s.Scope, "/"); {
	case len(scope) != 4 || scope[3] != "aws4_request" || len(scope[1]) > maxRegion || strings.ContainsFunc(scope[1], notPrintable):
		return s3err.New(malformed, "The credential must have the form KEY/YYYYMMDD/REGION/s3/aws4_request.")
	case scope[2] != "s3":
		return s3err.New(malformed, "The credential is for the service %.20q, but this endpoint serves only s3.", scope[2])
	case scope[0] != s.signedAt.Format(dateOnly):
		return s3err.New(malformed, "The credential is dated %.20q, but the request is dated %s.", scope[0], s.signedAt.Format(dateOnly))
	}
	return nil
}

// complete fills in the rest of a signature whose date and payload are set.
func (s *Signature) complete(r *http.Request, query url.Values, f v4Fields) error {
	if err := s.setCredential(f.credential, f.malformed); err != nil {
		return err
	}
	headers, err := canonicalHeaders(r, strings.Split(f.signedHeaders, ";"))
	if err != nil {
		return err
	}
	canonical := strings.Join([]string{r.Method, canonicalPath(rawPath(r)), canonicalQuery(query), headers, f.signedHeaders, s.Payload}, "\n")
	s.StringToSign = fmt.Sprintf("%s\n%s\n%s\n%x", algorithm, s.signedAt.Format(dateTime), s.Scope, sha256.Sum256([]byte(canonical)))
	if value, err := hex.DecodeString(f.signature); err == nil { // Otherwise the signature matches no key.
		s.Value = value
	}
	return nil
}

func notPrintable(c rune) bool { return c < ' ' || c > '~' }

// canonicalHeaders returns the lines of the signed headers. It refuses a request in which a header
// that changes its meaning is not signed.
func canonicalHeaders(r *http.Request, signed []string) (string, error) {
	isSigned := make(map[string]bool, len(signed))
	var b strings.Builder
	for _, name := range signed {
		if isSigned[name] || name != strings.ToLower(name) { // Repeating a long header would make the text grow quadratically.
			return "", s3err.New(s3err.InvalidArgument, "The signed header %.100q must be named once, in lower case.", name)
		}
		isSigned[name] = true
		values := r.Header.Values(name)
		switch name { // net/http removes these from r.Header.
		case "host":
			values = []string{r.Host}
		case "transfer-encoding":
			values = r.TransferEncoding
		}
		b.WriteString(name + ":")
		for i, value := range values {
			if i > 0 {
				b.WriteByte(',')
			}
			b.WriteString(strings.Join(strings.FieldsFunc(value, func(c rune) bool { return c == ' ' || c == '\t' }), " "))
		}
		b.WriteByte('\n')
	}
	var unsigned []string
	for _, name := range append(slices.Sorted(maps.Keys(r.Header)), "Host") {
		if name = strings.ToLower(name); !isSigned[name] && (name == "host" || strings.HasPrefix(name, "x-amz-") && name != payloadHeader) {
			unsigned = append(unsigned, name)
		}
	}
	if unsigned != nil {
		return "", s3err.New(s3err.AccessDenied, "The request has headers that are not signed: %.500s.", strings.Join(unsigned, ", "))
	}
	return b.String(), nil
}

// canonicalPath encodes each segment again, because browsers and proxies change how a presigned URL
// is escaped. It never removes a segment.
func canonicalPath(raw string) string {
	segments := strings.Split(raw, "/")
	for i, segment := range segments {
		decoded, _ := url.PathUnescape(segment) // net/http has refused malformed escapes.
		segments[i] = escape(decoded)
	}
	return strings.Join(segments, "/")
}

func canonicalQuery(query url.Values) string {
	var pairs [][2]string
	for name, values := range query {
		for _, value := range values {
			pairs = append(pairs, [2]string{escape(name), escape(value)})
		}
	}
	slices.SortFunc(pairs, func(a, b [2]string) int { return slices.Compare(a[:], b[:]) })
	texts := make([]string, len(pairs))
	for i, pair := range pairs {
		texts[i] = pair[0] + "=" + pair[1]
	}
	return strings.Join(texts, "&")
}

// escape percent-encodes all but the unreserved characters of RFC 3986.
func escape(s string) string { return strings.ReplaceAll(url.QueryEscape(s), "+", "%20") }
