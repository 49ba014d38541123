package signature

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"errors"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"dfs/gateway/internal/s3/s3err"
	"dfs/internal/auth"
)

// The requests and their signatures are the examples of the S3 API reference.
const (
	exampleSecret = "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY"
	exampleHost   = " HTTP/1.1\nHost: examplebucket.s3.amazonaws.com\n"
	exampleAuth   = "x-amz-date: 20130524T000000Z\nAuthorization: AWS4-HMAC-SHA256 Credential=AKIAIOSFODNN7EXAMPLE/20130524/us-east-1/s3/aws4_request,"
	exampleEmpty  = "x-amz-content-sha256: " + emptySHA256 + "\n"

	exampleGet = "GET /test.txt" + exampleHost + "Range: bytes=0-9\n" + exampleEmpty + exampleAuth +
		"SignedHeaders=host;range;x-amz-content-sha256;x-amz-date,Signature=f0e8bdb87c964420e857bd35b5d6ed310bd44f0170aba48dd91039c6036bdb41\n\n"
	exampleList = "GET /?prefix=J&max-keys=2" + exampleHost + exampleEmpty + exampleAuth +
		"SignedHeaders=host;x-amz-content-sha256;x-amz-date,Signature=34b48302e7b5fa45bde8084f4b7868a86f0a534bc59db6670ed5711ef69dc6f7\n\n"
	exampleURL = "GET /test.txt?X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential=AKIAIOSFODNN7EXAMPLE%2F20130524%2Fus-east-1%2Fs3%2Faws4_request" +
		"&X-Amz-Date=20130524T000000Z&X-Amz-Expires=86400&X-Amz-SignedHeaders=host" +
		"&X-Amz-Signature=aeeed9bbccd4d02ee5c0109b86d86835f995330da4c265957d157751f604d404" + exampleHost + "\n"
	exampleV2 = "GET /johnsmith/photos/puppy.jpg?AWSAccessKeyId=AKIAIOSFODNN7EXAMPLE&Signature=NpgCjnDzrM%2BWFzoENXmpNDUsSn8%3D&Expires=1175139620" +
		exampleHost + "\n"
	exampleChunked = "PUT /examplebucket/chunkObject.txt HTTP/1.1\nHost: s3.amazonaws.com\nx-amz-storage-class: REDUCED_REDUNDANCY\n" +
		"x-amz-content-sha256: STREAMING-AWS4-HMAC-SHA256-PAYLOAD\nContent-Encoding: aws-chunked\nx-amz-decoded-content-length: 66560\nContent-Length: 66824\n" +
		exampleAuth + "SignedHeaders=content-encoding;content-length;host;x-amz-content-sha256;x-amz-date;x-amz-decoded-content-length;x-amz-storage-class," +
		"Signature=4f232c4386841ef735655705268965c44a0e4690baa4adea153f7db9fa80a0a9\n\n"
)

func parse(text string) (*Signature, error) {
	r, err := http.ReadRequest(bufio.NewReader(strings.NewReader(text)))
	if err != nil {
		return nil, s3err.New(s3err.InvalidURI, "%v", err)
	}
	query, _ := url.ParseQuery(r.URL.RawQuery)
	return Parse(r, query, "")
}

func codeOf(err error) s3err.Code {
	if e, ok := errors.AsType[*s3err.Error](err); ok {
		return e.Code
	}
	return ""
}

func valid(s *Signature) bool {
	if s.Scope == "" {
		return bytes.Equal(s.Value, auth.AWSSignV2(exampleSecret, s.StringToSign))
	}
	return s.Verify(auth.AWSSigningKey(exampleSecret, s.Scope))
}

func TestExamplesAndChangesToThem(t *testing.T) {
	const mismatch = s3err.SignatureDoesNotMatch
	for _, c := range []struct {
		request, old, new string
		want              s3err.Code
	}{
		{exampleGet, "", "", ""},
		{exampleList, "", "", ""},
		{exampleURL, "", "", ""},
		{exampleV2, "", "", ""},
		{exampleChunked, "", "", ""},
		{exampleURL, "test.txt", "t%65st%2etxt", ""},
		{exampleGet, ",Sign", ", Sign", ""},
		{exampleGet, "Range:", "Via: proxy\nRange:", ""},
		{exampleV2, "%2B", "+", ""},

		{exampleGet, "GET", "DELETE", mismatch},
		{exampleGet, "/test.txt", "//test.txt", mismatch},
		{exampleGet, "/test.txt", "/a/../test.txt", mismatch},
		{exampleGet, "test.txt", "test.txt?acl", mismatch},
		{exampleGet, "0-9", "0-8", mismatch},
		{exampleGet, "examplebucket", "other", mismatch},
		{exampleGet, "db41", "db41zz", mismatch},
		{exampleURL, "86400", "86401", mismatch},
		{exampleURL, "?", "?x-amz-copy-source=a/b&", mismatch},
		{exampleV2, "?", "?x-amz-copy-source=a/b&", mismatch},
		{exampleV2, "?", "?tagging&", mismatch},
		{exampleV2, "Host:", "x-amz-copy-source: a/b\nHost:", mismatch},
		{exampleV2, "=1175", "=2175", mismatch},

		{exampleGet, "Range:", "x-amz-copy-source: a/b\nRange:", s3err.AccessDenied},
		{exampleURL, "Host:", "x-amz-copy-source: a/b\nHost:", s3err.AccessDenied},
		{exampleGet, "=host;", "=", s3err.AccessDenied},
		{exampleGet, "Authorization", "Cookie", s3err.AccessDenied},
		{exampleGet, "T000000Z", "", s3err.AccessDenied},
		{exampleGet, "range;", "range;range;", s3err.InvalidArgument},
		{exampleURL, "Host:", "Authorization: Basic eDp5\nHost:", s3err.InvalidArgument},
		{exampleGet, "AWS4-HMAC-SHA256", "AWS", s3err.InvalidRequest},
		{exampleGet, exampleEmpty, "", s3err.InvalidRequest},
		{exampleGet, "/s3/", "/sts/", s3err.AuthorizationHeaderMalformed},
		{exampleGet, "/20130524/", "/20130523/", s3err.AuthorizationHeaderMalformed},
		{exampleURL, "86400", "604801", s3err.AuthorizationQueryParametersError},
		{exampleURL, "us-east-1", "%ff", s3err.AuthorizationQueryParametersError},
	} {
		s, err := parse(strings.Replace(c.request, c.old, c.new, 1))
		got := codeOf(err)
		if err == nil && !valid(s) {
			got = mismatch
		}
		if got != c.want {
			t.Errorf("%.30q with %q for %q: %q (%v), want %q", c.request, c.new, c.old, got, err, c.want)
		}
	}
}

func TestExampleChunks(t *testing.T) {
	s, err := parse(exampleChunked)
	if err != nil {
		t.Fatal(err)
	}
	chain, sum := s.Chain(auth.AWSSigningKey(exampleSecret, s.Scope)), sha256.Sum256(bytes.Repeat([]byte("a"), 65536))
	const first = "ad80c730a21e5b8d04586a2213dd63b9a0e99e0e2307b0ade35a65485a288648"
	if !chain.Chunk(sum[:], first) {
		t.Error("the first chunk is refused")
	}
	if chain.Chunk(sum[:], first) {
		t.Error("the first chunk is accepted twice")
	}
}

func TestCheckTime(t *testing.T) {
	signed, expires := time.Date(2013, 5, 24, 0, 0, 0, 0, time.UTC), time.Unix(1175139620, 0)
	for _, c := range []struct {
		request string
		now     time.Time
		want    s3err.Code
	}{
		{exampleGet, signed.Add(-15 * time.Minute), ""},
		{exampleGet, signed.Add(15 * time.Minute), ""},
		{exampleGet, signed.Add(-time.Hour), s3err.RequestTimeTooSkewed},
		{exampleGet, signed.Add(time.Hour), s3err.RequestTimeTooSkewed},
		{exampleURL, signed.Add(24 * time.Hour), ""},
		{exampleURL, signed.Add(24*time.Hour + time.Second), s3err.AccessDenied},
		{exampleURL, signed.Add(-time.Hour), s3err.AccessDenied},
		{exampleV2, expires.Add(-maxLife), ""},
		{exampleV2, expires.Add(-maxLife - time.Hour), s3err.AccessDenied},
		{exampleV2, expires.Add(time.Second), s3err.AccessDenied},
	} {
		s, err := parse(c.request)
		if err != nil {
			t.Fatal(err)
		}
		if err := s.CheckTime(c.now); codeOf(err) != c.want {
			t.Errorf("%.30q at %v: %v, want %q", c.request, c.now, err, c.want)
		}
	}
}

// FuzzParse checks that no request with a valid signature has another method or object than the
// examples.
func FuzzParse(f *testing.F) {
	signed := map[string]bool{"GET /test.txt": true, "GET /": true, "GET ": true, "GET /johnsmith/photos/puppy.jpg": true, "PUT /examplebucket/chunkObject.txt": true}
	for _, text := range []string{exampleGet, exampleList, exampleURL, exampleV2, exampleChunked} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		s, err := parse(text)
		if err != nil && codeOf(err) == "" {
			t.Fatalf("an error without a code: %v", err)
		}
		if err != nil || !valid(s) {
			return
		}
		if r, _ := http.ReadRequest(bufio.NewReader(strings.NewReader(text))); !signed[r.Method+" "+r.URL.Path] {
			t.Fatalf("%s %s is accepted", r.Method, r.URL.Path)
		}
	})
}
