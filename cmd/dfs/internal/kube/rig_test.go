package kube

import (
	"encoding/json"
	"encoding/pem"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/client"
	"dfs/internal/auth"
	"dfs/internal/join"
	"dfs/internal/suite"
	"dfs/testcluster"
)

func TestMain(m *testing.M) {
	suite.Isolate()
	m.Run()
}

const day = 24 * time.Hour

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// wantError fails the test unless the error has all the texts.
func wantError(t *testing.T, err error, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if err == nil || !strings.Contains(err.Error(), text) {
			t.Fatalf("got the error %v, want one with %q", err, text)
		}
	}
}

// fakeAPI is an API server with the two empty Secrets that the chart creates.
type fakeAPI struct {
	mu      sync.Mutex
	secrets map[string]*secret
	// before, if set, is called with the number of each request, from 1. A status other than 0 is
	// the reply, and the request takes effect only if apply is true.
	before   func(n int, r *http.Request) (status int, apply bool)
	requests int
}

func (a *fakeAPI) intercept(before func(n int, r *http.Request) (status int, apply bool)) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.before, a.requests = before, 0
}

func (a *fakeAPI) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	a.mu.Lock()
	a.requests++
	n, before := a.requests, a.before
	a.mu.Unlock()
	status, apply := 0, true
	if before != nil {
		status, apply = before(n, r)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	s := a.secrets[strings.TrimPrefix(r.URL.Path, "/api/v1/namespaces/storage/secrets/")]
	var patch secret
	switch {
	case r.Header.Get("Authorization") != "Bearer pod":
		status = http.StatusUnauthorized
	case s == nil:
		status = http.StatusNotFound
	case r.Method == http.MethodGet || status != 0 && !apply:
	case r.Method != http.MethodPatch || r.Header.Get("Content-Type") != "application/merge-patch+json" || json.NewDecoder(r.Body).Decode(&patch) != nil:
		status = http.StatusBadRequest
	case patch.Metadata.Version != "" && patch.Metadata.Version != s.Metadata.Version:
		status = http.StatusConflict
	default:
		maps.Copy(s.Data, patch.Data)
		s.Metadata.Version += "1"
	}
	if status != 0 {
		w.WriteHeader(status)
		_ = json.NewEncoder(w).Encode(map[string]string{"message": "status " + strconv.Itoa(status)})
		return
	}
	_ = json.NewEncoder(w).Encode(s)
}

func (a *fakeAPI) entry(name, key string) string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return string(a.secrets[name].Data[key])
}

func (a *fakeAPI) setEntry(name, key, value string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.secrets[name].Data[key] = []byte(value)
	a.secrets[name].Metadata.Version += "1"
}

// empty gives the server new Secrets, as a new installation does.
func (a *fakeAPI) empty() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.secrets = map[string]*secret{}
	for _, name := range []string{"login", "nodes"} {
		s := &secret{Data: map[string][]byte{}}
		s.Metadata.Name, s.Metadata.Version, s.Metadata.Created = name, "1", time.Now()
		a.secrets[name] = s
	}
}

// rig is a real cluster with TLS, and a fake API server.
type rig struct {
	*testing.T
	dir     string
	cluster *testcluster.Cluster
	admin   *client.Client
	api     *fakeAPI
	secrets secrets
}

func newRig(t *testing.T) *rig {
	suite.Long(t)
	r := &rig{T: t, dir: t.TempDir(), api: &fakeAPI{}}
	var err error
	r.cluster, err = testcluster.Start(t.Context(), testcluster.Config{Dir: r.dir, Real: true, Certificates: true, Chunkservers: 1})
	must(t, err)
	t.Cleanup(func() { _ = r.cluster.Close() })
	dir, err := r.cluster.Login(auth.Admin, "admin", auth.Users{})
	must(t, err)
	r.admin, err = cluster{r.cluster.Masters(), dir}.dial(t.Context())
	must(t, err)
	t.Cleanup(func() { _ = r.admin.Close() })

	r.api.empty()
	r.secrets = serveAPI(t, r.api)
	return r
}

// serveAPI starts an API server, and returns a pod's access to it.
func serveAPI(t *testing.T, api http.Handler) secrets {
	server := httptest.NewTLSServer(api)
	t.Cleanup(server.Close)
	s := secrets{server: server.Listener.Addr().String(), accountDir: t.TempDir()}
	authority := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	for name, text := range map[string]string{"namespace": "storage", "token": "pod\n", "ca.crt": string(authority)} {
		must(t, os.WriteFile(filepath.Join(s.accountDir, name), []byte(text), 0o600))
	}
	return s
}

// token returns a token for the provisioner k8s of /k8s, after the changes.
func (r *rig) token(changes ...func(*client.TokenOptions)) string {
	r.Helper()
	o := client.TokenOptions{Role: "client", Name: "k8s", Life: day, Joins: 1, Users: &client.Users{Path: "/k8s"}, Provisioner: true}
	for _, change := range changes {
		change(&o)
	}
	token, err := r.admin.Admin().CreateJoinToken(r.Context(), o)
	must(r.T, err)
	return token
}

// revoke makes a token expire now.
func (r *rig) revoke(text string) {
	r.Helper()
	token, err := auth.ParseToken(text)
	must(r.T, err)
	_, err = r.admin.Admin().RevokeJoinToken(r.Context(), token.ID())
	must(r.T, err)
}

// start starts a controller in a new pod, and makes its first check.
func (r *rig) start(token string) (*Credentials, error) {
	k := &Credentials{secrets: r.secrets, loginSecret: "login", nodeSecret: "nodes", tokenFile: filepath.Join(r.TempDir(), "token")}
	if token != "" {
		if err := os.WriteFile(k.tokenFile, []byte(token), 0o600); err != nil {
			return nil, err
		}
	}
	if err := k.Login(r.Context(), r.cluster.Masters(), r.TempDir(), hclog.NewNullLogger()); err != nil {
		return k, err
	}
	return k, k.check(r.Context())
}

// working is start for a controller that must come up, and let a new node log in.
func (r *rig) working(token string) *Credentials {
	r.Helper()
	k, err := r.start(token)
	must(r.T, err)
	must(r.T, k.cluster.accepts(r.Context()))
	r.loggedIn(r.node("new"))
	return k
}

func (r *rig) node(name string) *node {
	return &node{
		cluster: cluster{r.cluster.Masters(), r.TempDir()}, name: name, secrets: r.secrets, secret: "nodes", log: hclog.NewNullLogger(),
		serving: func() string { return servedAt(r.dir) },
	}
}

// loggedIn starts a mount pod on a node, which must then have a valid login.
func (r *rig) loggedIn(n *node) auth.Identity {
	r.Helper()
	m, err := n.login(r.Context())
	must(r.T, err)
	must(r.T, n.accepts(r.Context()))
	return m.Holder.Identity()
}

// stored returns the login in the controller's Secret.
func (r *rig) stored() *join.Membership {
	r.Helper()
	m, _, err := viaFile(r.TempDir(), []byte(r.api.entry("login", loginKey)), join.Load)
	must(r.T, err)
	return m
}

// aged returns the login as it would be if its certificate had been issued some time ago.
func (r *rig) aged(m *join.Membership, age time.Duration) *join.Membership {
	r.Helper()
	text, err := os.ReadFile(filepath.Join(r.dir, "keys", "ca.pem"))
	must(r.T, err)
	ca, err := auth.ParseCA(text)
	must(r.T, err)
	holder, err := ca.Admit(m.Holder.Identity(), time.Now().Add(-age), 90*day)
	must(r.T, err)
	return &join.Membership{Masters: m.Masters, Holder: holder}
}

// ageStored ages the login in the controller's Secret.
func (r *rig) ageStored(age time.Duration) {
	r.Helper()
	m := r.aged(r.stored(), age)
	_, text, err := viaFile(r.TempDir(), nil, func(path string) (*join.Membership, error) { return m, m.Save(path) })
	must(r.T, err)
	r.api.setEntry("login", loginKey, string(text))
}
