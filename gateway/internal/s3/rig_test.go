package s3

import (
	"encoding/xml"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"

	"dfs/client"
	"dfs/gateway/internal/frontend"
	"dfs/gateway/internal/s3/s3err"
	"dfs/gateway/internal/s3/s3test"
	"dfs/internal/accounts"
	"dfs/internal/auth"
	"dfs/testcluster"
)

// The users of the tests. A user's name is also the id of their key.
const (
	ann = 1000
	bob = 1001
)

const testSecret = "secret"

// rig is a cluster with a front end. Everybody may create buckets in /s3.
type rig struct {
	*testing.T
	cluster *testcluster.Cluster
	root    *client.Client // in another session than the front end's
	front   *FrontEnd
	server  *httptest.Server
	signer  s3test.Signer
}

func newRig(t *testing.T) *rig {
	t.Helper()
	g := &rig{T: t, signer: s3test.Signer{ID: "ann", Secret: testSecret}}
	var err error
	g.cluster, err = testcluster.Start(t.Context(), testcluster.Config{
		Chunkservers: 3, Dir: t.TempDir(),
		Client: func(c *client.Config) { c.LoginDir = t.TempDir() }, // ignore this machine's own login
	})
	g.must(err)
	t.Cleanup(func() { _ = g.cluster.Close() })
	g.root = g.dial("test").As(client.Caller{})
	g.must(g.root.Mkdir(t.Context(), "/s3", 0o777))
	g.must(g.root.Chmod(t.Context(), "/s3", 0o777))
	return g.withGateway("gateway")
}

func (g *rig) dial(name string) *client.Client {
	c, err := g.cluster.Client(g.Context(), name)
	g.must(err)
	g.Cleanup(func() { _ = c.Close() })
	return c
}

// withGateway returns a rig that sends its requests to a new front end with a session of its own.
func (g rig) withGateway(name string) *rig {
	names := accounts.New(accounts.Table{Users: map[string]uint32{"root": 0, "ann": ann, "bob": bob}})
	c, scheduler := g.dial(name), frontend.NewScheduler()
	g.front = New(Config{Root: "/s3", Domain: "s3.test", Cluster: c, Names: names, Logger: hclog.NewNullLogger()})
	g.server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		q := g.front.Parse(w, r)
		s, err := q.Signature()
		if err != nil {
			q.Refuse(err)
			return
		}
		key := auth.AWSSigningKey(testSecret, s.Scope)
		uid, known := names.UID(s.KeyID)
		if !known || !s.Verify(key) {
			q.Refuse(s3err.New(s3err.SignatureDoesNotMatch, "wrong key"))
			return
		}
		who := client.Caller{UID: uid, GID: uid}
		q.Serve(r.Context(), &frontend.Principal{FS: c.As(who), User: who, Scope: s.KeyID, Key: s.KeyID, Path: "/", Scheduler: scheduler}, key)
	}))
	g.Cleanup(g.server.Close)
	return &g
}

// as returns a rig that signs as another user.
func (g rig) as(user string) *rig {
	g.signer.ID = user
	return &g
}

// in returns the rig for a subtest.
func (g rig) in(t *testing.T) *rig {
	g.T = t
	return &g
}

func (g *rig) must(err error) {
	g.Helper()
	if err != nil {
		g.Fatal(err)
	}
}

// request returns a signed request for a line such as "PUT /bucket/key?tagging", whose path is
// already escaped. headers holds alternating names and values.
func (g *rig) request(line, body string, headers ...string) *http.Request {
	g.Helper()
	method, target, _ := strings.Cut(line, " ")
	r, err := http.NewRequestWithContext(g.Context(), method, g.server.URL+target, strings.NewReader(body))
	g.must(err)
	for i := 0; i < len(headers); i += 2 {
		r.Header.Add(headers[i], headers[i+1])
	}
	r.Header.Set("Accept-Encoding", "identity")
	g.signer.Sign(r)
	return r
}

// answer is a response that has been read.
type answer struct {
	status int
	header http.Header
	body   string
	code   s3err.Code // of an error in the body
	err    error      // of the connection
}

// send may be called from any goroutine.
func (g *rig) send(r *http.Request) answer {
	response, err := g.server.Client().Do(r)
	if err != nil {
		return answer{err: err}
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	var failure errorDocument
	_ = xml.Unmarshal(body, &failure) // Most bodies are not errors.
	return answer{response.StatusCode, response.Header, string(body), failure.Code, err}
}

// ok makes a request that must succeed.
func (g *rig) ok(line, body string, headers ...string) answer {
	g.Helper()
	a := g.send(g.request(line, body, headers...))
	if a.err != nil || a.status >= 300 || a.code != "" {
		g.Fatalf("%.200s: %d %.400s %v", line, a.status, a.body, a.err)
	}
	return a
}

// fails makes a request that must fail with a code. For HEAD, it checks only the status.
func (g *rig) fails(code s3err.Code, line, body string, headers ...string) answer {
	g.Helper()
	a := g.send(g.request(line, body, headers...))
	if a.status != code.Status() || a.code != code && !strings.HasPrefix(line, "HEAD") {
		g.Errorf("%.200s: %d %.400s %v, want %s", line, a.status, a.body, a.err, code)
	}
	return a
}
