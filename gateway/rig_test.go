package gateway

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/accounts"
	"dfs/internal/auth"
	"dfs/master"
	"dfs/testcluster"
)

// The users of the tests. Ann is in the group crew.
const (
	ann  = 1000
	bob  = 1001
	crew = 1500
)

func testNames() *accounts.Names {
	return accounts.New(accounts.Table{
		Users:   map[string]uint32{"root": 0, "daemon": 999, "ann": ann, "bob": bob},
		Groups:  map[string]uint32{"root": 0, "ann": ann, "bob": bob, "crew": crew},
		Members: map[string][]string{"ann": {"ann", "crew"}},
	})
}

// rig is a cluster with a gateway.
type rig struct {
	*testing.T
	cluster *testcluster.Cluster
	admin   *client.Client // root
	audit   string
	g       *Gateway
	http    *http.Client // follows no redirect
}

func newRig(t *testing.T, certificates bool) *rig {
	r := &rig{T: t, audit: filepath.Join(t.TempDir(), "audit.log")}
	var err error
	r.cluster, err = testcluster.Start(t.Context(), testcluster.Config{
		Chunkservers: 3, Dir: t.TempDir(), Real: true, Certificates: certificates, Master: func(c *master.Config) { c.AuditLog = r.audit },
	})
	r.must(err)
	t.Cleanup(func() { r.must(r.cluster.Close()) })
	cfg := Config{Self: client.Caller{UID: ann, GID: ann}}
	if certificates {
		r.admin = r.dial(auth.Admin, "admin", auth.Users{})
		cfg.Cluster, cfg.HTTPS = r.dial(auth.Client, "gw", auth.Users{First: ann, Last: 1999, Gateway: true}), &HTTPS{Dir: t.TempDir()}
	} else {
		r.admin = r.dialFrom(t.TempDir())
		r.must(r.admin.Chmod(t.Context(), "/", 0o777))
		cfg.Cluster = r.dialFrom(t.TempDir())
	}
	r.serve(cfg)
	return r
}

// in returns the rig for a subtest.
func (r *rig) in(t *testing.T) *rig {
	sub := *r
	sub.T = t
	return &sub
}

// serve starts a gateway, which the rig uses from then on.
func (r *rig) serve(cfg Config) {
	cfg.Listen, cfg.Names = "127.0.0.1:0", testNames()
	g, err := New(cfg)
	r.must(err)
	r.must(g.Start(r.Context()))
	transport := &http.Transport{}
	if h := cfg.HTTPS; h != nil && h.Dir != "" {
		text, err := os.ReadFile(OwnCertificate(h.Dir))
		r.must(err)
		transport.TLSClientConfig = &tls.Config{RootCAs: x509.NewCertPool()}
		transport.TLSClientConfig.RootCAs.AppendCertsFromPEM(text)
	}
	r.g, r.http = g, &http.Client{Transport: transport, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	r.Cleanup(func() {
		transport.CloseIdleConnections()
		r.must(g.Close())
	})
}

func (r *rig) must(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

func (r *rig) dial(role auth.Role, name string, users auth.Users) *client.Client {
	dir, err := r.cluster.Login(role, name, users)
	r.must(err)
	return r.dialFrom(dir)
}

func (r *rig) dialFrom(dir string) *client.Client {
	c, err := client.Dial(r.Context(), client.Config{Masters: r.cluster.Masters(), LoginDir: dir, MachineDir: r.TempDir(), Caller: &client.Caller{}})
	r.must(err)
	r.Cleanup(func() { _ = c.Close() }) // it may have been expelled
	return c
}

// on returns a user's client on a new machine.
func (r *rig) on(machine string, users auth.Users, uid uint32) *client.Client {
	return r.dial(auth.Client, machine, users).As(client.Caller{UID: uid, GID: uid})
}

func (r *rig) key(by *client.Client, o client.KeyOptions) client.Proof {
	r.Helper()
	o.Life = cmp.Or(o.Life, time.Hour)
	k, secret, err := by.AccessKeys().Create(r.Context(), o)
	r.must(err)
	return client.Proof{ID: k.ID, Secret: secret}
}

// confirm runs a confirmation round now, without waiting for the gateway's timer.
func (r *rig) confirm() { r.must(r.g.credentials.confirm(r.Context(), r.g.URL())) }

// with changes a request.
type with func(*http.Request)

func password(p client.Proof) with { return func(q *http.Request) { q.SetBasicAuth(p.ID, p.Secret) } }

func header(name, value string) with { return func(q *http.Request) { q.Header.Set(name, value) } }

func host(name string) with { return func(q *http.Request) { q.Host = name } }

func cookie(c *http.Cookie) with { return func(q *http.Request) { q.AddCookie(c) } }

func query(more string) with {
	return func(q *http.Request) { q.URL.RawQuery = strings.TrimPrefix(q.URL.RawQuery+"&"+more, "&") }
}

func body(r io.Reader) with { return func(q *http.Request) { q.Body = io.NopCloser(r) } }

func form(values url.Values) with {
	return func(q *http.Request) {
		body(strings.NewReader(values.Encode()))(q)
		q.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	}
}

// send makes a request, whose body the caller closes.
func (r *rig) send(ctx context.Context, method, path string, changes ...with) (*http.Response, error) {
	q, err := http.NewRequestWithContext(ctx, method, r.g.scheme()+"://"+r.g.Addr()+path, nil)
	if err != nil {
		return nil, err
	}
	for _, change := range changes {
		change(q)
	}
	return r.http.Do(q)
}

// answer is a response with its body.
type answer struct {
	*http.Response
	text string
}

func (r *rig) ask(method, path string, changes ...with) answer {
	r.Helper()
	response, err := r.send(r.Context(), method, path, changes...)
	r.must(err)
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	r.must(err)
	return answer{response, string(text)}
}

// want makes a request and checks its status.
func (r *rig) want(status int, method, path string, changes ...with) answer {
	r.Helper()
	a := r.ask(method, path, changes...)
	if a.StatusCode != status {
		r.Errorf("%s %s: %d, want %d: %.300s", method, path, a.StatusCode, status, a.text)
	}
	return a
}

// signIn posts a sign-in form and returns the cookie.
func (r *rig) signIn(values url.Values, changes ...with) *http.Cookie {
	r.Helper()
	cookies := r.want(http.StatusSeeOther, "POST", "/in", append(changes, form(values))...).Cookies()
	if len(cookies) != 1 {
		r.Fatalf("cookies: %v", cookies)
	}
	return cookies[0]
}

func keyForm(p client.Proof) url.Values { return url.Values{"key": {p.ID}, "secret": {p.Secret}} }

// read and write return the second-step requests of WebHDFS, after the redirect.
func read(path string) (method, address string) {
	return "GET", "/webhdfs/v1" + path + "?op=OPEN&data=true"
}

func write(path string) (method, address string) {
	return "PUT", "/webhdfs/v1" + path + "?op=CREATE&data=true"
}

// reads and writes report whether a request about a file is allowed.
func (r *rig) reads(path string, changes ...with) bool {
	r.Helper()
	method, address := read(path)
	return r.allowed(r.ask(method, address, changes...))
}

func (r *rig) writes(path string, changes ...with) bool {
	r.Helper()
	method, address := write(path)
	return r.allowed(r.ask(method, address, append(changes, body(strings.NewReader("new")))...))
}

func (r *rig) allowed(a answer) bool {
	r.Helper()
	if a.StatusCode >= 300 && a.StatusCode != http.StatusUnauthorized && a.StatusCode != http.StatusForbidden {
		r.Errorf("%s: neither allowed nor refused: %d %.300s", a.Request.URL, a.StatusCode, a.text)
	}
	return a.StatusCode < 300
}
