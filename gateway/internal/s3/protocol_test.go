package s3

import (
	"cmp"
	"encoding/xml"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"dfs/client"
	"dfs/gateway/internal/frontend"
	"dfs/gateway/internal/s3/s3err"
	"dfs/gateway/internal/s3/s3test"
	"dfs/internal/bubble"
)

// parsed returns a request to a front end without a cluster. Its operations answer with their name,
// bucket and key.
func parsed(line, body string, headers ...string) (*Request, *httptest.ResponseRecorder) {
	f := New(Config{Root: "/s3", Domain: "s3.test"})
	for i := range f.operations {
		f.operations[i].serve = func(q *Request) error {
			_, err := fmt.Fprintf(q.w, "%s %s %s", q.op.name, q.bucket, q.key)
			return err
		}
	}
	method, target, _ := strings.Cut(line, " ")
	r, w := httptest.NewRequest(method, target, strings.NewReader(body)), httptest.NewRecorder()
	for i := 0; i < len(headers); i += 2 {
		r.Header.Add(headers[i], headers[i+1])
	}
	s3test.Signer{ID: "id"}.Sign(r)
	return f.Parse(w, r), w
}

func TestRouting(t *testing.T) {
	for _, c := range []struct{ line, header, value, want string }{
		{"GET /", "", "", "ListBuckets"},
		{"GET /b/?list-type=2&prefix=&delimiter=", "", "", "ListObjectsV2 b"},
		{"GET /b/a%20b+c;d/?cache=1", "", "", "GetObject b a b+c;d/"},
		{"GET /b//../k", "", "", "GetObject b /../k"},
		{"GET http://A.b.S3.test:7444/x/k", "", "", "GetObject a.b x/k"},
		{"GET http://b.s3.test/", "", "", "ListObjects b"},
		{"GET http://bs3.test/b", "", "", "ListObjects b"},
		{"PUT /b/k?x-id=PutObject", "x-amz-acl", "private", "PutObject b k"},
		{"PUT /b/k?uploadId=u&partNumber=1", "x-amz-copy-source", "b/j", "UploadPartCopy b k"},
		{"PUT /b/k", "x-amz-copy-source", "", "CopyObject b k"},
		{"PUT /b", "x-amz-bucket-object-lock-enabled", "false", "CreateBucket b"},
		{"DELETE /b/k?versionId=null", "", "", "DeleteObject b k"},

		{"PUT /b/k?retention", "", "", "NotImplemented"},
		{"PUT /b/k?acl", "x-amz-grant-read", "id=5", "NotImplemented"},
		{"PUT /b/k?Tagging", "", "", "NotImplemented"},
		{"PUT /b/k?future=1", "", "", "NotImplemented"},
		{"PUT /b/k?tagging", "x-amz-copy-source", "b/j", "NotImplemented"},
		{"PUT /b?versioning", "", "", "NotImplemented"},
		{"DELETE /b?cors", "", "", "NotImplemented"},
		{"DELETE /b/k?uploadid=u", "", "", "NotImplemented"},
		{"DELETE /b/k?uploadId=u&tagging", "", "", "NotImplemented"},
		{"GET /b?inventory", "", "", "NotImplemented"},
		{"GET /b/k?torrent=", "", "", "NotImplemented"},
		{"GET /b/k?annotation&annotationName=a", "", "", "NotImplemented"},
		{"GET /b/k?part&partNumber=1&uploadId=u", "", "", "NotImplemented"},
		{"PUT /b/k", "x-amz-server-side-encryption-customer-key", "k", "NotImplemented"},
		{"PUT /b/k", "x-amz-object-lock-mode", "COMPLIANCE", "NotImplemented"},
		{"PUT /b/k", "x-amz-acl", "public-read", "NotImplemented"},
		{"PUT /b/k", "x-amz-write-offset-bytes", "5", "NotImplemented"},
		{"DELETE /b/k", "x-amz-expected-bucket-owner", "5", "NotImplemented"},

		{"PUT /b/k?partNumber=1", "", "", "InvalidArgument"},
		{"DELETE /b/k?versionId=7", "", "", "InvalidArgument"},
		{"DELETE /b/k?tagging=%zz", "", "", "InvalidURI"},
		{"DELETE /b/k", "x-amz-content-sha256", s3test.Hash([]byte("other")), "XAmzContentSHA256Mismatch"},
		{"POST /b", "", "", "InvalidRequest"},
		{"PATCH /b/k", "", "", "MethodNotAllowed"},
		{"DELETE //k", "", "", "InvalidBucketName"},
	} {
		q, w := parsed(c.line, "", cmp.Or(c.header, "Accept"), c.value)
		if _, err := q.Signature(); err != nil {
			q.Refuse(err)
		} else {
			q.Serve(t.Context(), &frontend.Principal{}, nil)
		}
		var failure errorDocument
		_ = xml.Unmarshal(w.Body.Bytes(), &failure)
		if got := cmp.Or(string(failure.Code), strings.TrimSpace(w.Body.String())); got != c.want {
			t.Errorf("%s with %q: %s, want %s", c.line, c.header, w.Body, c.want)
		}
		if w.Header().Get("Content-Security-Policy") != "sandbox" {
			t.Errorf("%s is not in a sandbox", c.line)
		}
	}
}

func TestAccessLogNamesTheSourceOfACopy(t *testing.T) {
	for header, want := range map[string]string{"/b/a%20b?versionId=null": "/s3/b/a b", "b/why?.txt": "/s3/b/why?.txt"} {
		q, _ := parsed("PUT /b/k", "", copySource, header)
		if _, source, dst := q.Describe(); source != want || dst != "/s3/b/k" {
			t.Errorf("%s: from %q to %q", header, source, dst)
		}
	}
}

func TestXMLBodiesAreBounded(t *testing.T) {
	for body, want := range map[string]s3err.Code{
		"\ufeff" + xml.Header + `<A xmlns="x"><B>` + strings.Repeat("a=", 500) + "</B></A>\n": "",

		"":         s3err.MalformedXML,
		"<A>":      s3err.MalformedXML,
		"<A/><A/>": s3err.MalformedXML,
		`<!DOCTYPE A [<!ENTITY e "x">]><A><B>&e;</B></A>`:          s3err.MalformedXML,
		strings.Repeat("<A>", 1000) + strings.Repeat("</A>", 1000): s3err.MalformedXML,
		"<A>" + strings.Repeat("<B/>", maxXMLTokens) + "</A>":      s3err.MalformedXML,
		"<A" + strings.Repeat(` a=">"`, 1000) + "/>":               s3err.MalformedXML,
		"<A>" + strings.Repeat(" ", maxXMLBytes) + "</A>":          s3err.MaxMessageLengthExceeded,
	} {
		q, _ := parsed("POST /b?delete", body)
		var got s3err.Code
		if err := q.readXML(&struct{ B []string }{}); err != nil {
			got = q.errorOf(err).Code
		}
		if got != want {
			t.Errorf("%.50q: %q, want %q", body, got, want)
		}
	}
}

func TestLargeXMLBodiesWaitForOneAnother(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		for size, refused := range map[int]bool{largeXMLBytes: false, largeXMLBytes + 1: true} {
			q, _ := parsed("POST /b?delete", strings.Repeat(" ", size))
			for range maxLargeXML {
				q.front.largeXML <- struct{}{}
			}
			if err := q.discardBody(); (err != nil) != refused || refused && q.errorOf(err).Code != s3err.SlowDown {
				t.Errorf("%d bytes: %v", size, err)
			}
		}
	})
}

func FuzzDecodeXML(f *testing.F) {
	f.Add([]byte(`<?xml version="1.0"?><A xmlns='x'><B>&amp;<![CDATA[<]]></B><!-- c --></A>`))
	f.Fuzz(func(t *testing.T, text []byte) {
		if err := decodeXML(text, &struct{ B []string }{}); err != nil && !errors.As(err, new(*s3err.Error)) {
			t.Fatal(err)
		}
	})
}

func TestSlowRequestReportsItsErrorInTheBody(t *testing.T) {
	for takes, status := range map[time.Duration]int{keepAliveEvery - 1: http.StatusForbidden, 5 * keepAliveEvery / 2: http.StatusOK} {
		bubble.Test(t, func(t *testing.T) {
			q, w := parsed("POST /b/k?uploadId=u", "")
			q.Refuse(q.keepAlive(func() error {
				time.Sleep(takes)
				return client.ErrSpaceQuota
			}))
			var failure errorDocument
			if err := xml.Unmarshal(w.Body.Bytes(), &failure); err != nil || w.Code != status || failure.Code != s3err.QuotaExceeded {
				t.Errorf("after %v: %d %s, %v", takes, w.Code, w.Body, err)
			}
		})
	}
}
