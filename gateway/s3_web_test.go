package gateway

import (
	"bytes"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"mime/multipart"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/auth"
	"dfs/internal/suite"
)

const appOrigin = "https://app.example.org"

// TestS3ForWebApplications checks CORS, public buckets and forms, as a cluster with certificates
// serves them.
func TestS3ForWebApplications(t *testing.T) {
	suite.Long(t)
	r := newRig(t, true)
	user := r.on("ws", auth.Users{First: ann, Last: ann}, ann)
	key, cfg := r.key(user, client.KeyOptions{}), r.g.cfg

	// Both features are off by default, and the first bucket creates the root if its user may.
	cfg.S3 = S3{Listen: "127.0.0.1:0"}
	r.serve(cfg)
	r.must(r.admin.Chmod(t.Context(), "/", 0o755))
	r.wantS3("AccessDenied", "PUT /public", sized(""), signed(key))
	r.must(r.admin.Chmod(t.Context(), "/", 0o777))
	r.wantS3("", "PUT /public", sized(""), signed(key))
	r.wantS3("", "PUT /public/f", signed(key))
	r.must(user.Chmod(t.Context(), "/s3/public", 0o755))
	r.wantS3("AccessDenied", "GET /public/f")
	r.wantS3("AccessForbidden", "OPTIONS /public/f", preflight(appOrigin))

	for _, bad := range []S3Web{
		{CORSOrigins: []string{"null"}},
		{CORSOrigins: []string{"app.example.org"}},
		{CORSOrigins: []string{"https://*.example.org"}},
		{CORSOrigins: []string{appOrigin + "/page"}},
		{PublicBuckets: []string{"*"}},
		{PublicBuckets: []string{".."}},
	} {
		cfg.S3Web = bad
		if _, err := New(cfg); !errors.Is(err, client.ErrInvalid) {
			t.Errorf("%+v: %v", bad, err)
		}
	}
	cfg.S3Web = S3Web{CORSOrigins: []string{"https://App.example.org:443/"}, PublicBuckets: []string{"public", "later"}}
	r.serve(cfg)
	t.Run("cors", func(t *testing.T) { testCORS(r.in(t), key) })
	t.Run("public", func(t *testing.T) { testPublicBucket(r.in(t), user, key) })
	t.Run("uploads", func(t *testing.T) { testOwnerAborts(r.in(t), user, key) })
	t.Run("forms", func(t *testing.T) { testForms(r.in(t), key) })
}

// sized sets a body of known length.
func sized(s string) with {
	return func(q *http.Request) {
		if q.Body, q.ContentLength = io.NopCloser(strings.NewReader(s)), int64(len(s)); s == "" {
			q.Body = http.NoBody
		}
	}
}

func preflight(origin string) with {
	return func(q *http.Request) {
		q.Header = http.Header{"Origin": {origin}, "Access-Control-Request-Method": {"PUT"}, "Access-Control-Request-Headers": {"content-type"}}
	}
}

func testCORS(r *rig, key client.Proof) {
	h := r.wantS3("", "OPTIONS /public/k?X-Amz-Signature=0", preflight(appOrigin)).Header
	if h.Get("Access-Control-Allow-Headers") != "content-type" || !strings.Contains(h.Get("Access-Control-Allow-Methods"), "PUT") {
		r.Errorf("the preflight has %v", h)
	}
	for origin, allowed := range map[string]string{appOrigin: appOrigin, appOrigin + ".example.com": "", "http://app.example.org": "", "null": ""} {
		answers := []answer{
			r.wantS3("", "PUT /public/f", presigned(key, time.Now()), header("Origin", origin)),
			r.wantS3("AccessDenied", "PUT /public/f", header("Origin", origin)),
		}
		if allowed == "" {
			answers = append(answers, r.wantS3("AccessForbidden", "OPTIONS /public/f", preflight(origin)))
		}
		for _, a := range answers {
			if h := a.Header; h.Get("Access-Control-Allow-Origin") != allowed || h.Get("Vary") != "Origin" || h.Get("Access-Control-Allow-Credentials") != "" {
				r.Errorf("%s gets %v", origin, h)
			}
		}
	}
}

func testPublicBucket(r *rig, user *client.Client, key client.Proof) {
	ctx := r.Context()
	r.must(user.MkdirAll(ctx, "/s3/other", 0o755))
	r.must(user.MkdirAll(ctx, "/s3/public/d", 0o755))
	for path, mode := range map[string]fs.FileMode{"other/f": 0o644, "public/d/page.html": 0o644, "public/secret": 0o640, "public/squashed": 0o600} {
		r.must(user.WriteFile(ctx, "/s3/"+path, bytes.Repeat([]byte("x"), 5000), mode))
	}
	r.must(r.admin.Chown(ctx, "/s3/public/squashed", auth.Nobody, auth.Nobody))
	for link, target := range map[string]string{"root": "/", "out": "../other/f", "hidden": "secret", "old": ".snapshot/monday"} {
		r.must(user.Symlink(ctx, target, "/s3/public/"+link))
	}
	_, err := r.admin.CreateSnapshot(ctx, "/s3/public", "monday")
	r.must(err)
	r.wantS3("new", "GET /public/.snapshot/monday/f", signed(key))

	r.wantS3("new", "GET /public/f")
	for _, query := range []string{"1699999999", "download", "v="} {
		r.wantS3("new", "GET /public/f?"+query)
	}
	r.wantS3("", "HEAD /public")
	if h := r.wantS3(strings.Repeat("x", 5000), "GET /public/d/page.html").Header; h.Get("Content-Security-Policy") != "sandbox" {
		r.Errorf("a public page may run scripts: %v", h)
	}
	for _, line := range []string{
		"GET /", "GET /other/f", "GET /public/secret", "GET /public/squashed", "GET /public/root/s3/other/f", "GET /public/old/f",
		"GET /public/.snapshot/monday/f", "GET /public/d/.snapshot/monday/page.html", "GET /public/.snapshot/", "GET /public?prefix=.snapshot/",
		"GET /public?prefix=root/", "GET /public?uploads", "GET /public?acl", "GET /public?tagging", "GET /public?versions", "GET /public/f?acl",
		"PUT /public/f", "PUT /public/f?acl", "DELETE /public/f", "POST /public/f?uploads", "POST /public?delete", "DELETE /public", "PUT /later",
	} {
		r.wantS3("AccessDenied", line)
	}
	for _, link := range []string{"out", "hidden", "absent"} {
		r.wantS3("NoSuchKey", "GET /public/"+link)
	}
	r.wantS3("InvalidArgument", "GET /public/../other/f")
	r.wantS3("InvalidRequest", "GET /public/f?response-content-type=text/html")
	r.wantS3("AccessDenied", "GET /public/f", presigned(key, time.Now().Add(-time.Hour)))
	listing := r.ask("GET", "/public", r.atS3).text
	if strings.Count(listing, "<Key>") != 4 || !strings.Contains(listing, "<Key>d/page.html<") || strings.Contains(listing, "Owner") {
		r.Errorf("the listing is %s", listing)
	}

	acl := func(name string) with { return header("X-Amz-Acl", name) }
	r.wantS3("", "PUT /public/k", acl("private"), signed(key))
	r.wantS3("AccessDenied", "GET /public/k")
	r.ask("PUT", "/public/copy", r.atS3, header("X-Amz-Copy-Source", "public/k"), signed(key))
	r.wantS3("AccessDenied", "GET /public/copy")
	r.ask("PUT", "/public/copy", r.atS3, header("X-Amz-Copy-Source", "public/k"), acl("public-read"), signed(key))
	r.wantS3("new", "GET /public/copy")
	r.wantS3("", "PUT /public/k?acl", sized(""), acl("public-read"), signed(key))
	r.wantS3("new", "GET /public/k")
	r.wantS3("NotImplemented", "PUT /other/k", acl("public-read"), signed(key))

	r.wantS3("", "PUT /public/closed/f", signed(key))
	for _, dir := range []string{"closed/", "new/"} {
		r.wantS3("", "PUT /public/"+dir, sized(""), acl("private"), signed(key))
		r.wantS3("AccessDenied", "GET /public/"+dir)
		r.wantS3("AccessDenied", "GET /public?prefix="+dir)
	}
	r.must(user.Chmod(ctx, "/s3/public/closed", 0o700))
	if listing := r.ask("GET", "/public", r.atS3).text; !strings.Contains(listing, "<Key>k<") || strings.Contains(listing, "closed") {
		r.Errorf("with a private directory, the listing is %s", listing)
	}
	r.ask("PUT", "/public/moved", r.atS3, header("X-Amz-Copy-Source", "public/closed/f"), signed(key))
	r.wantS3("AccessDenied", "GET /public/moved")
	r.must(user.Chmod(ctx, "/s3/public", 0o711))
	r.wantS3("AccessDenied", "GET /public?prefix=d/")
	r.wantS3("new", "GET /public/f")

	// Listing a bucket in the setting does not open it.
	r.wantS3("", "PUT /later", sized(""), signed(key))
	r.wantS3("", "PUT /later/f", signed(key))
	r.wantS3("AccessDenied", "GET /later/f")
	r.wantS3("", "PUT /later?acl", sized(""), acl("public-read"), signed(key))
	r.wantS3("new", "GET /later/f")

	// The members of a file's group do not count as "others".
	for path, want := range map[string]fs.FileMode{"later": 0o755, "public/k": 0o644, "public/copy": 0o644} {
		info, err := user.Stat(ctx, "/s3/"+path)
		if r.must(err); info.Mode().Perm() != want {
			r.Errorf("after public-read, %s has mode %v", path, info.Mode())
		}
	}
}

// The gateway acts as the upload's user here, so it must apply the limits of the owner's key.
func testOwnerAborts(r *rig, user *client.Client, key client.Proof) {
	r.must(user.MkdirAll(r.Context(), "/s3/shared/sub", 0o755))
	r.must(user.Chmod(r.Context(), "/s3/shared", 0o777))
	other := r.key(r.on("other", auth.Users{First: bob, Last: bob}, bob), client.KeyOptions{})
	_, id, _ := strings.Cut(r.ask("POST", "/shared/k?uploads", r.atS3, signed(other)).text, "<UploadId>")
	id, _, _ = strings.Cut(id, "<")
	abort := "DELETE /shared/k?uploadId=" + id
	r.wantS3("AccessDenied", abort, signed(r.key(user, client.KeyOptions{ReadOnly: true})))
	r.wantS3("AccessDenied", abort, signed(r.key(user, client.KeyOptions{Path: "/s3/shared/sub"})))
	r.wantS3("", abort, signed(key))
	r.wantS3("NoSuchUpload", abort, signed(other))
}

// upload is a form with a policy. Its file is called cat.txt.
type upload struct {
	conditions string // follow those on the bucket and the signature
	life       time.Duration
	fields     map[string]string
	file       string
	v2, torn   bool
}

func (u upload) signedBy(key client.Proof) with {
	now := time.Now().UTC()
	scope := now.Format("20060102") + "/us-east-1/s3/aws4_request"
	fields := map[string]string{"X-Amz-Algorithm": "AWS4-HMAC-SHA256", "X-Amz-Credential": key.ID + "/" + scope, "X-Amz-Date": now.Format("20060102T150405Z")}
	conditions := `{"bucket": "forms"}`
	if u.v2 {
		fields = map[string]string{"AWSAccessKeyId": key.ID}
	}
	for name, value := range fields {
		conditions += fmt.Sprintf(`, {%q: %q}`, name, value)
	}
	policy := base64.StdEncoding.EncodeToString(fmt.Appendf(nil, `{"expiration": %q, "conditions": [%s, %s]}`,
		now.Add(time.Hour+u.life).Format(time.RFC3339), conditions, u.conditions))
	if fields["policy"], fields["key"] = policy, "in/${filename}"; u.v2 {
		fields["signature"] = base64.StdEncoding.EncodeToString(auth.AWSSignV2(key.Secret, policy))
	} else {
		fields["X-Amz-Signature"] = hex.EncodeToString(auth.AWSSignV4(auth.AWSSigningKey(key.Secret, scope), policy))
	}
	maps.Copy(fields, u.fields)
	var body strings.Builder
	w := multipart.NewWriter(&body) // A Builder never fails.
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		_ = w.WriteField(name, fields[name])
	}
	file, _ := w.CreateFormFile("file", `C:\photos\cat.txt`)
	if _, _ = io.WriteString(file, u.file); !u.torn {
		_ = w.Close()
	}
	return func(q *http.Request) {
		sized(body.String())(q)
		q.Header.Set("Content-Type", w.FormDataContentType())
	}
}

func testForms(r *rig, key client.Proof) {
	type fields = map[string]string
	const in, images = `["starts-with", "$key", "in/"]`, `, ["starts-with", "$Content-Type", "image/"]`
	const ranged = in + `, ["content-length-range", 2, 100000]`
	large := strings.Repeat("x", 100_000)
	r.wantS3("", "PUT /forms", sized(""), signed(key))
	for _, u := range []upload{{conditions: in}, {conditions: ranged, file: large}, {conditions: ranged, file: "v2", v2: true}} {
		r.wantS3("", "POST /forms", u.signedBy(key), header("X-Amz-Meta-Unsigned", "1"))
		if h := r.wantS3(u.file, "GET /forms/in/cat.txt", signed(key)).Header; h.Get("X-Amz-Meta-Unsigned") != "" || h.Get("Content-Type") != "binary/octet-stream" {
			r.Errorf("the object has the headers of the request: %v", h)
		}
	}
	for _, c := range []struct {
		code string
		upload
	}{
		{"AccessDenied", upload{conditions: in, life: -2 * time.Hour}},
		{"AccessDenied", upload{conditions: in, life: 8 * 24 * time.Hour}},
		{"AccessDenied", upload{conditions: `["content-length-range", 0, 9]`}},
		{"AccessDenied", upload{conditions: in, fields: fields{"key": "out"}}},
		{"AccessDenied", upload{conditions: in, fields: fields{"x-amz-meta-extra": "1"}}},
		{"AccessDenied", upload{conditions: in, fields: fields{"success_action_redirect": appOrigin}}},
		{"AccessDenied", upload{conditions: in, fields: fields{"policy": ""}}},
		{"AccessDenied", upload{conditions: in + images}},
		{"AccessDenied", upload{conditions: in + images, fields: fields{"Content-Type": "image/png,text/html"}}},
		{"SignatureDoesNotMatch", upload{conditions: in, fields: fields{"X-Amz-Signature": "00"}}},
		{"InvalidArgument", upload{conditions: in, fields: fields{"key": "in/../out"}}},
		{"InvalidArgument", upload{conditions: in, fields: fields{"Key": "in/twice"}}},
		{"InvalidPolicyDocument", upload{conditions: in + `, ["ends-with", "$key", "txt"]`}},
		{"InvalidPolicyDocument", upload{conditions: in + `, ["content-length-range", 1]`}},
		{"EntityTooSmall", upload{conditions: ranged, file: "x"}},
		{"EntityTooLarge", upload{conditions: ranged, file: large + "x"}},
		{"IncompleteBody", upload{conditions: in, file: "x", torn: true}},
		{"IncompleteBody", upload{conditions: in, file: large, torn: true}},
		{"MaxPostPreDataLengthExceededError", upload{conditions: in, fields: fields{"x-ignore-a": large}}},
		{"NotImplemented", upload{conditions: in + `, {"acl": "public-read"}`, fields: fields{"acl": "public-read"}}},
	} {
		r.wantS3(c.code, "POST /forms", c.signedBy(key))
	}
	r.wantS3("AccessDenied", "POST /public", upload{conditions: in, fields: fields{"bucket": "forms"}}.signedBy(key))
	r.wantS3("v2", "GET /forms/in/cat.txt", signed(key))

	named := upload{conditions: in + `, ["starts-with", "$x-amz-meta-name", ""]`, fields: fields{"x-amz-meta-name": "a ${filename}"}}
	r.wantS3("", "POST /forms", named.signedBy(key))
	if h := r.wantS3("", "HEAD /forms/in/cat.txt", signed(key)).Header; h.Get("X-Amz-Meta-Name") != "a cat.txt" {
		r.Errorf("the object has %v", h)
	}

	created := upload{conditions: in + images + `, {"success_action_status": "201"}`, fields: fields{"Content-Type": "image/png", "success_action_status": "201"}}
	if a := r.want(http.StatusCreated, "POST", "/forms", r.atS3, created.signedBy(key)); !strings.Contains(a.text, "/forms/in/cat.txt</Location>") {
		r.Errorf("the response is %s", a.text)
	}
	if h := r.wantS3("", "HEAD /forms/in/cat.txt", signed(key)).Header; h.Get("Content-Type") != "image/png" {
		r.Errorf("the object has %v", h)
	}
	back := upload{conditions: in + `, ["starts-with", "$success_action_redirect", ""]`, fields: fields{"success_action_redirect": appOrigin + "/?a=1"}}
	if to := r.want(http.StatusSeeOther, "POST", "/forms", r.atS3, back.signedBy(key)).Header.Get("Location"); !strings.HasPrefix(to, appOrigin+"/?a=1&bucket=forms&") {
		r.Errorf("the form redirects to %s", to)
	}
}
