package gateway

import (
	"context"
	"encoding/base64"
	"encoding/xml"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/client"
	"dfs/gateway/internal/s3/s3test"
	"dfs/gateway/internal/s3/signature"
	"dfs/internal/auth"
	"dfs/internal/bubble"
	"dfs/internal/suite"
)

func signed(p client.Proof) with { return signedAt(p, time.Now()) }

func signedAt(p client.Proof, at time.Time) with {
	return func(q *http.Request) { s3test.Signer{ID: p.ID, Secret: p.Secret, At: at}.Sign(q) }
}

func presigned(p client.Proof, at time.Time) with {
	return func(q *http.Request) { s3test.Signer{ID: p.ID, Secret: p.Secret, At: at}.Presign(q, time.Minute) }
}

func presignedV2(p client.Proof) with {
	return func(q *http.Request) {
		expires := fmt.Sprint(time.Now().Add(time.Hour).Unix())
		sum := auth.AWSSignV2(p.Secret, q.Method+"\n\n\n"+expires+"\n"+q.URL.Path)
		q.URL.RawQuery = url.Values{"AWSAccessKeyId": {p.ID}, "Expires": {expires}, "Signature": {base64.StdEncoding.EncodeToString(sum)}}.Encode()
	}
}

// Each key of an object's metadata is a header, and S3 limits only their size.
func TestManyMetadataKeys(t *testing.T) {
	suite.Long(t)
	r := newRig(t, false)
	cfg := r.g.cfg
	cfg.S3 = S3{Listen: "127.0.0.1:0"}
	r.serve(cfg)
	r.must(r.admin.MkdirAll(r.Context(), "/s3/data", 0o777))
	r.must(r.admin.Chmod(r.Context(), "/s3/data", 0o777))
	key := r.key(r.admin.As(client.Caller{UID: ann, GID: ann}), client.KeyOptions{})
	keys := func(n int64) with {
		return func(q *http.Request) {
			for i := range n {
				q.Header.Set("x-amz-meta-"+strconv.FormatInt(i, 36), "v")
			}
		}
	}
	r.wantS3("", "PUT /data/f", keys(550), signed(key))
	r.wantS3("MetadataTooLarge", "PUT /data/f", keys(1000), signed(key))
}

// atS3 sends a request to the S3 endpoint.
func (r *rig) atS3(q *http.Request) {
	q.URL.Host, q.Host = r.g.s3Listener.Addr().String(), r.g.s3Listener.Addr().String()
}

// wantS3 makes a request to the S3 endpoint, and checks its error code or else its body. A PUT
// sends "new".
func (r *rig) wantS3(want, line string, changes ...with) answer {
	r.Helper()
	method, path, _ := strings.Cut(line, " ")
	a := r.ask(method, path, append([]with{func(q *http.Request) {
		if r.atS3(q); method == "PUT" {
			q.Body, q.ContentLength = io.NopCloser(strings.NewReader("new")), 3
		}
	}}, changes...)...)
	failure := struct{ Code string }{a.text}
	if _ = xml.Unmarshal([]byte(a.text), &failure); failure.Code != want {
		r.Errorf("%s: %d %.400s, want %q", line, a.StatusCode, a.text, want)
	}
	return a
}

func TestS3Keys(t *testing.T) {
	suite.Long(t)
	for _, certificates := range []bool{false, true} {
		t.Run(fmt.Sprint("certificates=", certificates), func(t *testing.T) {
			t.Parallel()
			r, ctx, log := newRig(t, certificates), t.Context(), filepath.Join(t.TempDir(), "access.log")
			cfg := r.g.cfg
			cfg.S3, cfg.AccessLog = S3{Listen: "127.0.0.1:0", Domain: "S3.test"}, log
			if certificates {
				cfg.HTTPS = &HTTPS{Dir: t.TempDir()}
			}
			r.serve(cfg)
			r.must(r.admin.MkdirAll(ctx, "/s3", 0o755))
			r.must(r.admin.Chmod(ctx, "/s3", 0o777))
			user := r.admin.As(client.Caller{UID: ann, GID: ann})
			if certificates {
				user = r.on("ws", auth.Users{First: ann, Last: ann}, ann)
			}
			r.must(user.MkdirAll(ctx, "/s3/data/in", 0o755))
			r.must(user.WriteFile(ctx, "/s3/data/f", []byte("text"), 0o644))
			r.must(user.Symlink(ctx, "../f", "/s3/data/in/link"))
			key, now := r.key(user, client.KeyOptions{}), time.Now()

			wrong := client.Proof{ID: key.ID, Secret: strings.ToLower(key.Secret)}
			for range 2 { // The second time, the gateway has the signing key.
				r.wantS3("SignatureDoesNotMatch", "GET /data/f", signed(wrong))
				r.wantS3("SignatureDoesNotMatch", "GET /data/f", presignedV2(wrong))
				r.wantS3("text", "GET /data/f", signed(key))
				r.wantS3("text", "GET /data/f", presignedV2(key))
			}
			r.wantS3("text", "GET /f", host("data.s3.test"), signed(key))
			r.wantS3("text", "GET /data/f", presigned(key, now), header("Sec-Fetch-Site", "cross-site"))
			r.wantS3("AccessDenied", "GET /data/f", presigned(key, now.Add(-time.Hour)))
			r.wantS3("RequestTimeTooSkewed", "GET /data/f", signedAt(key, now.Add(time.Hour)))
			r.wantS3("AccessDenied", "GET /data/f", cookie(r.signIn(keyForm(key))))
			r.wantS3("ok\n", "GET /healthz")
			if r.reads("/s3/data/f", password(client.Proof{ID: key.ID})) {
				t.Error("after a signed request, the id alone is a password")
			}

			_, token, err := user.AccessKeys().CreateToken(ctx, key.ID, time.Hour)
			r.must(err)
			for _, p := range []client.Proof{client.TokenProof(token), r.key(r.admin, client.KeyOptions{FirstUID: ann, LastUID: bob}), {ID: key.Secret}} {
				r.wantS3("InvalidAccessKeyId", "GET /data/f", signed(p))
			}

			reader, confined := r.key(user, client.KeyOptions{ReadOnly: true}), r.key(user, client.KeyOptions{Path: "/s3/data/in"})
			r.wantS3("text", "GET /data/f", signed(reader))
			r.wantS3("AccessDenied", "PUT /data/f", signed(reader))
			r.wantS3("", "PUT /data/in/g", signed(confined))
			r.wantS3("new", "GET /data/in/g", signed(confined))
			r.wantS3("AccessDenied", "GET /data/f", signed(confined))
			r.wantS3("AccessDenied", "GET /data/in/link", signed(confined))
			r.wantS3("AccessDenied", "PUT /data/g", signed(confined))

			// A key's directory outlasts its last object.
			r.wantS3("", "PUT /data/app/old", signed(key))
			app := r.key(user, client.KeyOptions{Path: "/s3/data/app"})
			for _, line := range []string{"DELETE /data/app/old", "PUT /data/other/old", "DELETE /data/other/old"} {
				r.wantS3("", line, signed(key))
			}
			r.wantS3("NoSuchKey", "GET /data/other/", signed(key))
			r.wantS3("", "PUT /data/app/new", signed(app))

			// A key can use a bucket that is a link into its directory, but cannot remove it.
			r.must(user.Symlink(ctx, "data/app", "/s3/linked"))
			r.wantS3("new", "GET /linked/new", signed(app))
			r.wantS3("AccessDenied", "GET /linked/new", signed(confined))
			r.wantS3("", "DELETE /linked/new", signed(app))
			r.wantS3("AccessDenied", "DELETE /linked", signed(app))

			if !r.reads("/s3/data/f", password(key)) {
				t.Error("the key does not work for WebHDFS")
			}
			_, err = user.AccessKeys().Revoke(ctx, key.ID)
			r.must(err)
			r.confirm()
			r.wantS3("InvalidAccessKeyId", "GET /data/f", presigned(key, time.Now()))
			r.want(http.StatusUnauthorized, "GET", "/webhdfs/v1/?op=GETHOMEDIRECTORY", password(key))

			r.must(r.g.Close())
			text, err := os.ReadFile(log)
			r.must(err)
			if lines := string(text); !strings.Contains(lines, "s3:GetObject") || !strings.Contains(lines, "/s3/data/in/g") ||
				strings.Contains(lines, key.Secret) || strings.Contains(lines, "Signature") {
				t.Errorf("the access log is\n%s", lines)
			}
		})
	}
}

// testStoredPage plays a signed-in browser that opens an object. The browser
// sends the cookie to both ports, because they are on one host.
func testStoredPage(r *rig) {
	cfg := r.g.cfg
	cfg.S3 = S3{Listen: "127.0.0.1:0"}
	r.serve(cfg)
	r.must(r.admin.MkdirAll(r.Context(), "/s3/site", 0o755))
	r.must(r.admin.Chmod(r.Context(), "/s3/site", 0o777))
	key := r.key(r.on("page", auth.AllButRoot(), ann), client.KeyOptions{})
	signIn := cookie(r.signIn(keyForm(key)))
	r.wantS3("", "PUT /site/page", header("Content-Type", "text/html"), signed(key))

	h := r.wantS3("new", "GET /site/page", presigned(key, time.Now()), signIn).Header
	if h.Get("Content-Type") != "text/html" || h.Get("Content-Security-Policy") != "sandbox" || h.Get("X-Content-Type-Options") != "nosniff" {
		r.Errorf("the page may run scripts or send forms: %v", h)
	}
	r.wantS3("AccessDenied", "GET /site/page", signIn)
	r.wantS3("AccessDenied", "PUT /site/other", signIn)

	// The web UI refuses the page's requests even if the browser ignores the sandbox.
	tryEveryRoute(r, []requester{
		{"the web UI", []with{signIn, header("Sec-Fetch-Site", "same-origin")}, []audience{signedIn}},
		{"a page in the sandbox", []with{signIn, header("Sec-Fetch-Site", "cross-site"), header("Origin", "null")}, nil},
		{"a page outside it", []with{signIn, header("Sec-Fetch-Site", "same-site"), header("Origin", r.g.S3URL())}, nil},
	})
}

// A signing key is itself a signature, made with the key of the scope without its last part. The
// master must not accept it as one, and return that wider key.
func testS3Scopes(r *rig) {
	key := r.key(r.on("scopes", auth.AllButRoot(), ann), client.KeyOptions{})
	for scope, valid := range map[string]bool{
		"20260131/here/s3/aws4_request": true, "20260131/here/s3": false, "20260131": false, "20260131/here/iam/aws4_request": false,
	} {
		s := client.Signature{ID: key.ID, Scope: scope, StringToSign: "text", Value: auth.AWSSignV4(auth.AWSSigningKey(key.Secret, scope), "text")}
		if verdict, err := r.g.cfg.Cluster.Gateway().CheckSignature(r.Context(), s); err != nil || (verdict.SigningKey != nil) != valid {
			r.Errorf("%s: refusal %q, %v", scope, verdict.Refusal, err)
		}
	}
}

// TestSigningKeyCache checks that the master is asked once a minute for each scope, and that dates
// are compared with its clock.
func TestSigningKeyCache(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		master := &fakeKeyService{}
		cache := newCredentialCache(master, testNames())
		go cache.confirmLoop(t.Context(), "", hclog.NewNullLogger())
		try := func(secret, region string) (*credential, *refusal) {
			q, _ := http.NewRequest("GET", "http://localhost/", nil)
			s3test.Signer{ID: "ID", Secret: secret, Region: region, At: time.Now().Add(masterAhead)}.Sign(q)
			s, _ := signature.Parse(q, nil, "")
			cred, k, refused := cache.acquireSigned(t.Context(), s)
			if refused == nil {
				defer cache.release(cred)
				if err := s.CheckTime(cache.masterNow(k)); err != nil {
					t.Error(err)
				}
			}
			return cred, refused
		}
		for range 90 {
			_, right := try("right", "")
			if _, wrong := try("wrong", ""); right != nil || wrong == nil {
				t.Fatalf("the right secret gives %v, and a wrong one %v", right, wrong)
			}
			time.Sleep(time.Second)
		}
		if master.checked() != 2 {
			t.Errorf("%d checks in 90 s", master.checked())
		}
		var cred *credential
		for i := range 3 * maxScopes {
			if cred, _ = try("right", fmt.Sprint("region", i)); len(cred.signingKeys) > maxScopes {
				t.Fatalf("%d signing keys", len(cred.signingKeys))
			}
		}

		master.set(true, false)
		time.Sleep(confirmedFor + time.Second)
		if _, refused := try("right", fmt.Sprint("region", 3*maxScopes-1)); refused == nil || refused.status != http.StatusServiceUnavailable {
			t.Errorf("without a master: %v", refused)
		}
		master.set(false, true)
		time.Sleep(confirmedFor)
		if context.Cause(cred.alive) == nil {
			t.Error("the requests of a removed key continue")
		}
	})
}
