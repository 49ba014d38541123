package gateway

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/auth"
	"dfs/internal/suite"
)

func TestWithCertificates(t *testing.T) {
	suite.Long(t)
	t.Parallel()
	r := newRig(t, true)
	for name, test := range map[string]func(*rig){
		"who may":               testRouteAccess,
		"sign-in":               testSignIn,
		"tokens":                testTokens,
		"limits of keys":        testLimits,
		"proxy keys":            testProxyKeys,
		"whose keys":            testKeyOwnership,
		"only gateways":         testOnlyGateways,
		"the end of a key":      testRevocation,
		"no secret is kept":     testNoSecrets,
		"behind a proxy":        testProxy,
		"a new certificate":     testNewCertificate,
		"many slow connections": testSlowConnections,
		"a stored web page":     testStoredPage,
		"forms with keys":       testFormsWithKeys,
		"scopes of signatures":  testS3Scopes,
	} {
		t.Run(name, func(t *testing.T) { test(r.in(t)) })
	}
}

// requester is a way to make requests, with the audiences whose routes must admit it.
type requester struct {
	name    string
	changes []with
	gets    []audience
}

// crossSite is what a browser adds to a request of another site's form or script.
func crossSite() []with {
	return []with{header("Sec-Fetch-Site", "cross-site"), header("Sec-Fetch-Dest", "empty"), header("Origin", "https://elsewhere.example")}
}

// tryEveryRoute requests each route as each requester.
func tryEveryRoute(r *rig, visitors []requester) {
	for _, row := range append(r.g.allRoutes(), route{"GET", "/unknown", signedIn, nil}) {
		if row.audience == unauthenticated {
			continue
		}
		path := strings.TrimSuffix(row.pattern, "*")
		method := row.method
		if row.audience == program {
			method, path = "GET", path+"?op=GETHOMEDIRECTORY"
		}
		for _, v := range visitors {
			want := false
			for _, w := range v.gets {
				want = want || w == row.audience
			}
			a := r.ask(method, path, v.changes...)
			if in := a.StatusCode != http.StatusUnauthorized && a.StatusCode != http.StatusForbidden; in != want {
				r.Errorf("%s %s as %s: %d %.200s", method, path, v.name, a.StatusCode, a.text)
			}
			if a.Header.Get("Content-Security-Policy") != contentSecurityPolicy || a.Header.Get("Access-Control-Allow-Origin") != "" {
				r.Errorf("%s %s as %s: headers %v", method, path, v.name, a.Header)
			}
		}
	}
}

func testRouteAccess(r *rig) {
	machine := r.on("who", auth.AllButRoot(), ann)
	key := r.key(machine, client.KeyOptions{})
	_, token, err := machine.AccessKeys().CreateToken(r.Context(), key.ID, time.Hour)
	r.must(err)
	code, err := machine.AccessKeys().CreateSignInCode(r.Context())
	r.must(err)
	signed := r.signIn(keyForm(key))
	wrong := client.Proof{ID: key.ID, Secret: strings.Repeat("A", len(key.Secret))}
	forged := func(value string) with { return cookie(&http.Cookie{Name: signed.Name, Value: value}) }
	tryEveryRoute(r, []requester{
		{"nobody", nil, nil},
		{"root by his word", []with{query("user.name=root")}, nil},
		{"a wrong secret", []with{password(wrong), forged(wrong.ID + wrong.Secret)}, nil},
		{"a key", []with{password(key)}, []audience{program}},
		{
			"a key as people type it",
			[]with{password(client.Proof{ID: " " + strings.ToLower(key.ID), Secret: strings.ToLower(key.Secret) + "\r\n"})},
			[]audience{program},
		},
		{"a key in the address", []with{query("delegation=" + key.ID + key.Secret), forged(key.ID + key.Secret)}, nil},
		{"a key for another", []with{password(key), query("doAs=bob")}, nil},
		{"a token", []with{query("delegation=" + token)}, []audience{program}},
		{"a bearer", []with{header("Authorization", "Bearer "+token), query("user.name=root")}, []audience{program}},
		{"a link", []with{query("delegation=" + code), forged(code)}, nil},
		{"a browser", []with{cookie(signed), header("Sec-Fetch-Site", "same-origin")}, []audience{signedIn}},
		{"a website", append(crossSite(), cookie(signed), password(key)), nil},
		{"a neighbouring website", []with{header("Sec-Fetch-Site", "same-site"), cookie(signed), password(key)}, nil},
	})

	// The unauthenticated routes are documented, and reveal nothing about the cluster.
	manual, err := os.ReadFile("../docs/admin/gateway.md")
	r.must(err)
	var open []string
	for _, row := range r.g.allRoutes() {
		if !strings.Contains(string(manual), "`"+row.pattern+"`") {
			r.Errorf("%s is not in the table of docs/admin/gateway.md", row.pattern)
		}
		if row.audience == unauthenticated {
			open = append(open, row.method+" "+row.pattern)
			if a := r.ask(row.method, row.pattern); strings.Contains(a.text, r.cluster.Masters()[0]) || strings.Contains(a.text, "chunkserver") {
				r.Errorf("%s tells of the cluster: %s", row.pattern, a.text)
			}
		}
	}
	if got, want := strings.Join(open, ", "), "GET /healthz, GET /static/*, GET /in, POST /in, POST /out, POST /token"; got != want {
		r.Errorf("anybody gets %s, want %s", got, want)
	}
	r.want(http.StatusOK, "GET", "/healthz")
	r.want(http.StatusForbidden, "POST", "/in", append(crossSite(), form(keyForm(key)))...)
	r.want(http.StatusForbidden, "POST", "/out", append(crossSite(), cookie(signed))...)
	r.want(http.StatusOK, "GET", "/", cookie(signed), header("Sec-Fetch-Site", "cross-site"), header("Sec-Fetch-Dest", "document")) // a link in an alert
}

func TestWithoutCertificates(t *testing.T) {
	t.Parallel()
	r := newRig(t, false)
	key := r.key(r.admin.As(client.Caller{UID: bob, GID: bob}), client.KeyOptions{})
	root := query("user.name=root")
	tryEveryRoute(r, []requester{
		{"a program", []with{root}, []audience{program, signedIn}},
		{"a program that calls it localhost", []with{root, host("LOCALHOST:7480")}, []audience{program, signedIn}},
		{"a website", append(crossSite(), root), nil},
		{"a website on another port", []with{root, header("Sec-Fetch-Site", "same-site")}, nil},
		{"a website whose name leads here", []with{root, host("elsewhere.example"), header("Sec-Fetch-Site", "same-origin")}, nil},
		{"the same in an old browser", []with{root, host("127.0.0.1.elsewhere.example")}, nil},
		{"a website that spells loopback oddly", []with{root, host("[::ffff:127.0.0.1]:7480")}, nil},
		{"somebody through a proxy", []with{root, header("X-Forwarded-For", "192.0.2.1")}, nil},
		{"a key through a proxy", []with{password(key), header("X-Forwarded-For", "192.0.2.1")}, []audience{program}},
	})
	r.must(r.admin.WriteFile(r.Context(), "/crew", []byte("x"), 0o640))
	r.must(r.admin.Chown(r.Context(), "/crew", 0, crew))
	for as, want := range map[string]bool{
		"user.name=ann": true, "USER.NAME=0": true, "user.name=bob": false,
		"user.name=stranger": false, "": false, "user.name=bob&doas=ann": true,
	} {
		if r.reads("/crew", query(as)) != want {
			t.Errorf("%q reads: %v", as, !want)
		}
	}
	if r.reads("/crew", password(key), root) || r.reads("/crew", root, header("Origin", "null")) ||
		r.reads("/crew", root, header("Referer", "http://elsewhere.example/")) {
		t.Error("user.name counts beside a key, or from an old browser")
	}
	r.serve(Config{Cluster: r.admin, URL: "https://dfs.example"})
	tryEveryRoute(r, []requester{{"somebody through a proxy that adds nothing", []with{root}, nil}})

	for _, cfg := range []Config{
		{Listen: ":0", HTTPS: &HTTPS{}},
		{Listen: "7480"},
		{Listen: "localhost:0", URL: "http://dfs.example"},
		{Listen: "localhost:0", URL: "dfs.example"},
	} {
		cfg.Cluster = r.admin
		if _, err := New(cfg); err == nil {
			t.Errorf("a gateway on %q at %q", cfg.Listen, cfg.URL)
		}
	}
}

func testSignIn(r *rig) {
	machine := r.on("browsers", auth.AllButRoot(), ann)
	code, err := machine.AccessKeys().CreateSignInCode(r.Context())
	r.must(err)
	link := url.Values{"code": {r.g.URL() + "/in#" + code}}
	c := r.signIn(link)
	if !strings.HasPrefix(c.Name, "__Host-") || !c.Secure || !c.HttpOnly || c.SameSite != http.SameSiteLaxMode ||
		c.MaxAge < 11*3600 || c.MaxAge > 12*3600 || !c.Expires.IsZero() {
		r.Errorf("cookie: %v", c)
	}
	r.want(http.StatusOK, "GET", "/", cookie(c))
	if a := r.want(http.StatusUnauthorized, "POST", "/in", form(link)); !strings.Contains(a.text, "was already used") {
		r.Errorf("a link a second time: %s", a.text)
	}
	bobs, err := machine.As(client.Caller{UID: bob, GID: bob}).AccessKeys().CreateSignInCode(r.Context())
	r.must(err)
	r.want(http.StatusConflict, "POST", "/in", form(url.Values{"code": {bobs}}), cookie(c))
	r.want(http.StatusSeeOther, "POST", "/out", cookie(c))
	r.want(http.StatusUnauthorized, "GET", "/", cookie(c))

	key := r.key(machine, client.KeyOptions{})
	for next, want := range map[string]string{
		"/files/a%20b?x=1": "/files/a%20b?x=1", "": "/", "//elsewhere.example": "/", "/\\elsewhere.example": "/",
		"https://elsewhere.example": "/", "/\t/elsewhere.example": "/",
	} {
		values := keyForm(key)
		values.Set("next", next)
		if got := r.want(http.StatusSeeOther, "POST", "/in", form(values)).Header.Get("Location"); got != want {
			r.Errorf("after %q: %q, want %q", next, got, want)
		}
	}
	for _, p := range []client.Proof{{}, {ID: "ann", Secret: "x"}, {ID: key.ID, Secret: key.Secret[1:]}, {ID: key.ID, Secret: "\xff" + key.Secret[1:]}} {
		r.want(http.StatusUnauthorized, "POST", "/in", form(keyForm(p)))
	}
}

func testProxy(r *rig) {
	key := r.key(r.on("proxied", auth.AllButRoot(), ann), client.KeyOptions{})
	r.serve(Config{Cluster: r.g.cfg.Cluster, URL: "https://Proxy.example:8443/dfs/"})
	for _, prefix := range []string{"", "/dfs"} { // the proxy may or may not strip its prefix
		a := r.want(http.StatusTemporaryRedirect, "PUT", prefix+"/webhdfs/v1/a%20b?op=CREATE", password(key), host("elsewhere.example"))
		if to := a.Header.Get("Location"); !strings.HasPrefix(to, "https://proxy.example:8443/dfs/webhdfs/v1/a%20b?") {
			r.Errorf("redirect to %s", to)
		}
		a = r.want(http.StatusSeeOther, "POST", prefix+"/in", form(keyForm(key)), header("Origin", "https://proxy.example:8443"))
		if to := a.Header.Get("Location"); to != "/dfs/" {
			r.Errorf("signed in, and on to %s", to)
		}
		r.want(http.StatusOK, "GET", prefix+"/", cookie(a.Cookies()[0]))
	}
	for uid, served := range map[uint32]bool{ann: true, 0: false} {
		if all, err := r.admin.As(client.Caller{UID: uid}).AccessKeys().Gateways(r.Context()); err != nil ||
			slices.Contains(all, "https://proxy.example:8443/dfs") != served {
			r.Errorf("user %d is told of gateways at %q, %v", uid, all, err)
		}
	}
}

// TestRequestAfterAbortedRequest checks that an aborted request does not affect later ones. A proxy
// sends the requests of all users through the same connections.
func TestRequestAfterAbortedRequest(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/cut" {
			alive, end := context.WithCancel(t.Context())
			_, over := cancelWith(alive, w, r)
			defer over()
			end()
			<-r.Context().Done() // the server has seen the deadline
		}
		fmt.Fprint(w, r.Context().Err())
	}))
	defer server.Close()
	for _, c := range []struct{ path, want string }{{"/cut", "context canceled"}, {"/next", "<nil>"}} {
		a, err := server.Client().Get(server.URL + c.path)
		if err != nil {
			t.Fatal(err)
		}
		text, err := io.ReadAll(a.Body)
		if err = errors.Join(err, a.Body.Close()); err != nil || string(text) != c.want {
			t.Errorf("%s: %q, %v", c.path, text, err)
		}
	}
}
