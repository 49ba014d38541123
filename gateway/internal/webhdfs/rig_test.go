package webhdfs

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	"dfs/chunkserver"
	"dfs/client"
	"dfs/gateway/internal/frontend"
	"dfs/internal/accounts"
	"dfs/internal/vfs/vfstest"
	"dfs/testcluster"
)

// rig is a cluster with a front end that trusts user.name.
type rig struct {
	cluster *testcluster.Cluster
	disks   []*vfstest.Crashable // with which the chunkservers start
	root    *client.Client       // in another session than the front end's
	front   *FrontEnd
	url     string
	http    *http.Client
	// left receives the X-Name of each request that has one, after its handler has returned.
	left chan string
}

func testNames() *accounts.Names {
	return accounts.New(accounts.Table{
		Users:  map[string]uint32{"root": 0, "ann": 1000, "dave": 1001, "nobody": 65534},
		Groups: map[string]uint32{"supergroup": 0, "ann": 1000, "dave": 1001, "ops": 2000},
	})
}

func newRig(t *testing.T, changes ...func(*client.Config)) *rig {
	t.Helper()
	disks := []*vfstest.Crashable{vfstest.NewCrashable(), vfstest.NewCrashable(), vfstest.NewCrashable()}
	cluster, err := testcluster.Start(t.Context(), testcluster.Config{
		Chunkservers: len(disks), Dir: t.TempDir(),
		Chunkserver: func(i int, c *chunkserver.Config) { c.Disks[0].FS = disks[i] },
		Client: func(c *client.Config) {
			c.LoginDir = t.TempDir() // ignore this machine's own login
			for _, change := range changes {
				change(c)
			}
		},
	})
	must(t, err)
	t.Cleanup(func() { _ = cluster.Close() })
	dial := func(name string) *client.Client {
		c, err := cluster.Client(t.Context(), name)
		must(t, err)
		t.Cleanup(func() { _ = c.Close() })
		return c
	}
	names, c, lanes := testNames(), dial("gateway"), frontend.NewScheduler()
	g := &rig{cluster: cluster, disks: disks, root: dial("test").As(client.Caller{}), front: New(Config{Names: names}), left: make(chan string, 16)}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if name := r.Header.Get("X-Name"); name != "" {
			defer func() { g.left <- name }()
		}
		if patience, err := time.ParseDuration(r.Header.Get("X-Patience")); err == nil {
			ctx, cancel := context.WithTimeout(r.Context(), patience)
			defer cancel()
			r = r.WithContext(ctx)
		}
		uid, ok := names.UID(r.URL.Query().Get("user.name"))
		if !ok {
			uid = 65534
		}
		who := client.Caller{UID: uid, GID: uid}
		v := &frontend.Principal{FS: c.As(who), User: who, Scope: names.User(uid), Path: "/", Base: url.URL{Scheme: "http", Host: r.Host}, Scheduler: lanes}
		v.ReadOnly = r.Header.Get("X-Key") == "read-only"
		if r.Header.Get("X-Key") == "unconfirmed" {
			v.Confirmed = func(context.Context) error { return client.ErrUnavailable }
		}
		g.front.Serve(w, r, v)
	}))
	t.Cleanup(server.Close)
	g.url, g.http = server.URL, server.Client()
	return g
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// answer is a response that has been read.
type answer struct {
	status int
	header http.Header
	body   string
	err    error
}

// request builds a request from a line such as "GET /a?op=OPEN", as ann unless it names a user.
// headers holds alternating names and values.
func (g *rig) request(line string, body io.Reader, headers ...string) *http.Request {
	method, target, _ := strings.Cut(line, " ")
	if !strings.Contains(target, "user.name=") {
		target += "&user.name=ann"
	}
	r, err := http.NewRequest(method, g.url+Prefix+target, body)
	if err != nil {
		panic(err)
	}
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}
	return r
}

func read(resp *http.Response, err error) answer {
	if err != nil {
		return answer{err: err}
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	return answer{resp.StatusCode, resp.Header, string(body), err}
}

// ask follows redirects.
func (g *rig) ask(line, body string, headers ...string) answer {
	return read(g.http.Do(g.request(line, strings.NewReader(body), headers...)))
}

// step is a request, its body, and the expected status and parts of the response.
type step struct {
	line, body string
	status     int
	has        []string
}

func do(line string, status int, has ...string) step { return step{line, "", status, has} }

func send(line, body string, status int, has ...string) step { return step{line, body, status, has} }

// play runs steps in order. A dot at the start of a path stands for dir.
func (g *rig) play(t *testing.T, dir string, steps ...step) {
	t.Helper()
	here := strings.NewReplacer(" .", " "+dir, "=./", "="+dir+"/")
	for _, s := range steps {
		g.ask(here.Replace(s.line), s.body).want(t, s.line, s.status, s.has...)
	}
}

// want checks the status, and parts of the body. One that begins with "=" is the whole, and one
// with "!" must not be there.
func (a answer) want(t *testing.T, what string, status int, has ...string) {
	t.Helper()
	ok := a.err == nil && a.status == status
	for _, part := range has {
		switch part[0] {
		case '=':
			ok = ok && a.body == part[1:]
		case '!':
			ok = ok && !strings.Contains(a.body, part[1:])
		default:
			ok = ok && strings.Contains(a.body, part)
		}
	}
	if !ok {
		t.Errorf("%.200s: %d %.600s (%v), want %d with %.200q", what, a.status, a.body, a.err, status, has)
	}
}

func decode[T any](t *testing.T, a answer) (v T) {
	t.Helper()
	if err := json.Unmarshal([]byte(a.body), &v); err != nil || a.status != http.StatusOK {
		t.Fatalf("%d %.300s: %v, %v", a.status, a.body, a.err, err)
	}
	return v
}

// upload is a request whose body the test writes when it likes.
type upload struct {
	*io.PipeWriter
	answer chan answer
}

// begin returns when the handler has begun to read the body, and first is being sent.
func (g *rig) begin(t *testing.T, line, first string, headers ...string) upload {
	t.Helper()
	r, w := io.Pipe()
	t.Cleanup(func() { w.CloseWithError(io.ErrClosedPipe) })
	u := upload{w, make(chan answer, 1)}
	transport := &http.Transport{ExpectContinueTimeout: time.Hour, DisableKeepAlives: true}
	go func() {
		u.answer <- read(transport.RoundTrip(g.request(line+"&data=true", r, append(headers, "Expect", "100-continue")...)))
	}()
	if _, err := io.WriteString(w, first); err != nil {
		t.Fatalf("%s: %v: %+v", line, err, <-u.answer)
	}
	return u
}

func (u upload) end(last string) answer {
	_, _ = io.WriteString(u, last) // the answer says what went wrong
	u.Close()
	return <-u.answer
}
