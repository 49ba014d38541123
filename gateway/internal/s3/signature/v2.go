package signature

import (
	"cmp"
	"encoding/base64"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"dfs/gateway/internal/s3/s3err"
)

// v2Subresources are the parameters that Version 2 signs, in the order in which it signs them.
const v2Subresources = "accelerate acl analytics cors delete inventory lifecycle location logging metrics notification object-lock partNumber policy " +
	"replication requestPayment response-cache-control response-content-disposition response-content-encoding response-content-language " +
	"response-content-type response-expires restore select select-type tagging torrent uploadId uploads versionId versioning versions website"

// parseV2 reads a presigned URL of Signature Version 2, which boto3 makes by default.
func parseV2(r *http.Request, query url.Values, hostBucket string) (*Signature, error) {
	expires, err := strconv.ParseUint(query.Get("Expires"), 10, 40)
	if err != nil || query.Get("AWSAccessKeyId") == "" || query.Get("Signature") == "" {
		return nil, s3err.New(s3err.AccessDenied, "A presigned URL of Signature Version 2 needs AWSAccessKeyId, Signature, and Expires in seconds since 1970.")
	}
	s := &Signature{KeyID: query.Get("AWSAccessKeyId"), Payload: cmp.Or(r.Header.Get(payloadHeader), UnsignedPayload), expiresAt: time.Unix(int64(expires), 0)}
	if value, err := base64.StdEncoding.DecodeString(strings.ReplaceAll(query.Get("Signature"), " ", "+")); err == nil {
		s.Value = value
	}
	header := WithQueryHeaders(r.Header, query)
	lines := []string{r.Method, header.Get("Content-Md5"), header.Get("Content-Type"), query.Get("Expires")}
	amz := map[string]string{}
	for name, values := range header {
		if name = strings.ToLower(name); strings.HasPrefix(name, "x-amz-") {
			amz[name] = strings.Join(values, ",")
		}
	}
	for _, name := range slices.Sorted(maps.Keys(amz)) {
		lines = append(lines, name+":"+amz[name])
	}
	s.StringToSign = strings.Join(append(lines, v2Resource(rawPath(r), query, hostBucket)), "\n")
	return s, nil
}

func v2Resource(path string, query url.Values, hostBucket string) string {
	if hostBucket != "" {
		path = "/" + hostBucket + path
	} else if path != "/" && strings.Count(path, "/") == 1 {
		path += "/"
	}
	separator := "?"
	for name := range strings.FieldsSeq(v2Subresources) {
		if !query.Has(name) {
			continue
		}
		if path, separator = path+separator+name, "&"; query.Get(name) != "" {
			path += "=" + query.Get(name)
		}
	}
	return path
}

// WithQueryHeaders returns the headers of a request together with those that its signer
// has moved into the URL. A header that the request has itself takes precedence; the signature
// covers it.
func WithQueryHeaders(header http.Header, query url.Values) http.Header {
	all := header.Clone()
	for _, name := range slices.Sorted(maps.Keys(query)) {
		lower := strings.ToLower(name)
		if (strings.HasPrefix(lower, "x-amz-") || lower == "content-type" || lower == "content-md5") && all.Values(name) == nil {
			all[http.CanonicalHeaderKey(name)] = query[name]
		}
	}
	return all
}
