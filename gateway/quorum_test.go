package gateway

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/client"
	"dfs/gateway/internal/web"
	"dfs/internal/bubble"
	"dfs/internal/suite"
	"dfs/testcluster"
)

// TestSignInWithoutQuorum is a regression test: 25 seconds after the loss of the quorum, a
// signed-in browser got only a 503 page, just when its user needed the overview.
func TestSignInWithoutQuorum(t *testing.T) {
	suite.Long(t)
	bubble.Test(t, func(t *testing.T) {
		r, ctx := &rig{T: t}, t.Context()
		cluster, err := testcluster.Start(ctx, testcluster.Config{
			Dir: t.TempDir(), MasterCount: 3, Chunkservers: 3, Client: func(c *client.Config) { c.LoginDir = t.TempDir() },
		})
		r.must(err)
		defer cluster.Close()
		c, err := cluster.Client(ctx, "gateway")
		r.must(err)
		defer c.Close()
		root := c.As(client.Caller{})
		r.must(root.WriteFile(ctx, "/f", []byte("file data"), 0o644))

		// A gateway with a URL trusts no request without a sign-in. Virtual time has no sockets.
		g, err := New(Config{Cluster: c, Listen: "127.0.0.1:0", URL: "http://localhost", Names: testNames()})
		r.must(err)
		go g.pages.Run(ctx)
		go g.credentials.confirmLoop(ctx, g.URL(), hclog.NewNullLogger())
		want := func(status int, method, path string, changes ...with) *httptest.ResponseRecorder {
			t.Helper()
			q, w := httptest.NewRequest(method, path, nil), httptest.NewRecorder()
			for _, change := range changes {
				change(q)
			}
			if g.ServeHTTP(w, q); w.Code != status || status != http.StatusOK && strings.Contains(w.Body.String(), "file data") {
				t.Errorf("%s %s: %d, want %d: %s", method, path, w.Code, status, w.Body)
			}
			return w
		}
		signIn := func(key client.Proof) *http.Cookie {
			c := want(http.StatusSeeOther, "POST", "/in", form(keyForm(key))).Result().Cookies()[0]
			want(http.StatusOK, "GET", "/download/f", cookie(c))
			return c
		}
		key, removedKey := r.key(root, client.KeyOptions{}), r.key(root, client.KeyOptions{})
		valid, signedOut, removed := signIn(key), signIn(key), signIn(removedKey)
		expiring := signIn(r.key(root, client.KeyOptions{Life: 4 * time.Minute}))
		want(http.StatusOK, "GET", "/webhdfs/v1/f?op=GETFILESTATUS", password(key))

		time.Sleep(2 * credentialTTL) // all tabs are closed
		_, err = root.AccessKeys().Revoke(ctx, removedKey.ID)
		r.must(errors.Join(err, cluster.KillLeader(ctx)))
		time.Sleep(3 * confirmEvery)
		r.must(cluster.KillLeader(ctx))
		time.Sleep(9 * time.Second)
		seesOutage := func(c *http.Cookie) {
			t.Helper()
			if page := want(http.StatusOK, "GET", "/", cookie(c)).Body.String(); !strings.Contains(page, "No quorum: the gateway cannot reach 2 of 3 masters") {
				t.Errorf("the overview is: %s", page)
			}
		}
		seesOutage(valid)

		time.Sleep(confirmedFor)
		began := time.Now()
		seesOutage(valid)
		seesOutage(expiring)
		for _, route := range web.Routes() {
			path, status := strings.ReplaceAll(route.Pattern, "*", "f"), http.StatusServiceUnavailable
			switch {
			case path == "/", path == "/servers", path == "/activity", path == "/events":
				status = http.StatusOK
			case strings.HasPrefix(path, "/servers/"):
				status = http.StatusNotFound
			}
			want(status, route.Method, path, cookie(valid), form(url.Values{"name": {"d"}}))
		}
		want(http.StatusServiceUnavailable, "GET", "/webhdfs/v1/f?op=OPEN&data=true&delegation="+valid.Value)
		want(http.StatusServiceUnavailable, "POST", "/out", cookie(signedOut))
		for _, value := range []string{signedOut.Value, removed.Value, valid.Value[:len(valid.Value)-4] + "AAAA"} {
			want(http.StatusServiceUnavailable, "GET", "/", cookie(&http.Cookie{Name: valid.Name, Value: value}))
		}
		if waited := time.Since(began); waited > 0 {
			t.Errorf("the requests have waited for %v", waited)
		}

		time.Sleep(90 * time.Second)
		want(http.StatusUnauthorized, "GET", "/", cookie(expiring))
		seesOutage(valid)
	})
}
