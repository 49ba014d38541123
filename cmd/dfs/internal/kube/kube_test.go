package kube

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"dfs/client"
	"dfs/cmd/dfs/internal/mount"
	"dfs/internal/auth"
	"dfs/internal/join"
	"dfs/internal/suite"
)

func TestRestartChangesNothing(t *testing.T) {
	r := newRig(t)
	n, token := r.node("Worker-1.example.org"), r.token()
	_, err := n.login(t.Context())
	wantError(t, err, "has no token", "kubectl logs")
	r.working(token)
	who := r.loggedIn(n)
	if !strings.HasPrefix(who.ID, "k8s-") || who.Provisioner {
		t.Errorf("the node is %s", who)
	}
	r.api.intercept(func(_ int, req *http.Request) (int, bool) {
		if req.Method != http.MethodGet {
			t.Errorf("a restart makes the request %s %s", req.Method, req.URL)
		}
		return 0, true
	})
	r.working(token)
	r.working("")
	if again := r.loggedIn(n); again != who {
		t.Errorf("the node %s has logged in again, as %s", who, again)
	}
}

// A controller's pod is lost at each of its requests, before and after that takes effect.
func TestControllerKilledAtEveryStep(t *testing.T) {
	r := newRig(t)
	for _, replacing := range []bool{false, true} {
		for step, killed := 1, true; killed; step++ {
			for _, apply := range []bool{false, true} {
				if !replacing {
					r.api.empty()
				} else {
					must(t, r.admin.Admin().RevokeMember(t.Context(), "client", "k8s"))
				}
				token := r.token()
				r.api.intercept(func(n int, _ *http.Request) (int, bool) {
					if n >= step {
						return http.StatusBadGateway, apply && n == step
					}
					return 0, true
				})
				_, err := r.start(token)
				killed = err != nil
				t.Logf("replacing %v, step %d, applied %v: %v", replacing, step, apply, err)
				r.api.intercept(nil)
				r.working(token)
			}
		}
	}
}

// A second controller does all of its work just before each request of the first.
func TestControllersOverlap(t *testing.T) {
	r := newRig(t)
	for _, sameToken := range []bool{true, false} {
		for step, overlapped := 1, true; overlapped; step++ {
			r.api.empty()
			token := r.token()
			newer := token
			if !sameToken {
				newer = r.token()
			}
			others := make(chan *Credentials, 1)
			r.api.intercept(func(n int, _ *http.Request) (int, bool) {
				if n == step {
					k, err := r.start(newer)
					if err != nil {
						t.Errorf("same token %v, step %d: the second controller: %v", sameToken, step, err)
					}
					others <- k
				}
				return 0, true
			})
			first, _ := r.start(token) // its login may be replaced under it, until its next check
			r.api.intercept(nil)
			both := []*Credentials{first}
			if overlapped = len(others) > 0; overlapped {
				both = append(both, <-others)
			}
			for _, k := range both {
				must(t, k.check(t.Context()))
			}
			for _, k := range both {
				must(t, k.cluster.accepts(t.Context()))
			}
			r.working("")
		}
	}
}

func TestBadTokens(t *testing.T) {
	r := newRig(t)
	named := func(name string) func(*client.TokenOptions) { return func(o *client.TokenOptions) { o.Name = name } }
	used, expired := r.token(named("used")), r.token()
	r.working(used)
	r.revoke(expired)
	valid, err := auth.ParseToken(used)
	must(t, err)
	bad := []struct{ token, reason string }{
		{"", "no token"},
		{"hello", "not a token"},
		{used[:len(used)-3], "damaged"},
		{used, "limit of uses"},
		{expired, "expired"},
		{auth.NewToken(auth.Client, valid.CA, valid.Ends).String(), "unknown"},
		{auth.NewToken(auth.Client, auth.KeyHash{1}, valid.Ends).String(), "cluster"},
		{r.token(named("plain"), func(o *client.TokenOptions) { o.Provisioner = false }), "without --provisioner"},
		{r.token(func(o *client.TokenOptions) { o.Role, o.Provisioner, o.Users = "admin", false, nil }), "role admin"},
		{r.api.entry("nodes", tokenKey), "cannot log in"},
	}
	for _, c := range bad {
		r.api.empty()
		_, err := r.start(c.token)
		wantError(t, err, c.reason, "--provisioner', and pass it to 'helm upgrade")
		if r.api.entry("login", loginKey) != "" {
			t.Errorf("%s: a login was stored", c.reason)
		}
	}
	r.working(r.token())
	who := r.stored().Holder.Identity()
	elsewhere := r.token(named("other"), func(o *client.TokenOptions) { o.Users.Path = "/other" })
	for _, c := range append(bad, struct{ token, reason string }{elsewhere, "another directory"}) {
		if r.working(c.token); r.stored().Holder.Identity() != who {
			t.Errorf("%s: the token has replaced a working login", c.reason)
		}
	}
}

// Using a token with the controller's own name would displace its login.
func TestWrongTokenWithTheSameName(t *testing.T) {
	r := newRig(t)
	r.working(r.token())
	who := r.stored().Holder.Identity()
	elsewhere := func(o *client.TokenOptions) { o.Users.Path = "/other" }
	for _, change := range []func(*client.TokenOptions){func(o *client.TokenOptions) { o.Provisioner = false }, elsewhere} {
		if r.working(r.token(change)); r.stored().Holder.Identity() != who {
			t.Error("the token has replaced a working login")
		}
	}
	must(t, r.admin.Admin().RevokeMember(t.Context(), "client", "k8s"))
	_, err := r.start(r.token(elsewhere))
	wantError(t, err, "volumes are in /k8s", "empty the Secret login", "deploy/helm/dfs -n storage --reuse-values --set token=")
	r.working(r.token())
}

func TestMonthsLater(t *testing.T) {
	r := newRig(t)
	token, n := r.token(), r.node("old")
	r.working(token)
	who := r.loggedIn(n)
	for _, age := range []time.Duration{70 * day, 170 * day} { // due for renewal; expired
		r.ageStored(age)
		r.revoke(r.api.entry("nodes", tokenKey))
		r.working(token)
		if left := time.Until(r.stored().Holder.Ends()); left < 89*day {
			t.Errorf("after %v, the stored login has %v left", age, left)
		}
	}
	for _, c := range []struct {
		age   time.Duration
		again bool
	}{{170 * day, false}, {200 * day, true}} {
		kept, err := join.Kept(n.loginDir, nil)
		must(t, err)
		must(t, r.aged(kept[0], c.age).Save(kept[0].Path()))
		if now := r.loggedIn(n); (now != who) != c.again {
			t.Errorf("after %v, the node %s is %s", c.age, who, now)
		}
	}
	r.ageStored(200 * day)
	_, err := r.start("")
	wantError(t, err, "expired", "dfs admin token client k8s --root --path /k8s --provisioner")
	r.working(r.token())
}

func TestNodeTokenIsReplacedBeforeItExpires(t *testing.T) {
	r := newRig(t)
	k := r.working(r.token())
	c, err := k.cluster.dial(t.Context())
	must(t, err)
	defer c.Close()
	old, err := c.Admin().CreateJoinToken(t.Context(), client.TokenOptions{
		Role: "client", NamePrefix: "k8s", Life: day, Joins: 10, Users: &client.Users{Path: "/k8s"},
	})
	must(t, err)
	r.api.setEntry("nodes", tokenKey, old)
	if r.working(""); r.api.entry("nodes", tokenKey) == old {
		t.Error("a token with one day left has stayed")
	}
}

func TestUnwritableSecretCostsOneToken(t *testing.T) {
	r := newRig(t)
	r.api.intercept(func(_ int, req *http.Request) (int, bool) {
		if req.Method == http.MethodPatch && strings.HasSuffix(req.URL.Path, "/nodes") {
			return http.StatusForbidden, false
		}
		return 0, true
	})
	k, err := r.start(r.token())
	wantError(t, err, "cannot write the Secret nodes", "helm upgrade")
	wantError(t, k.check(t.Context()), "cannot write")
	if tokens, err := r.admin.Admin().JoinTokens(t.Context()); err != nil || len(tokens) != 1 {
		t.Errorf("the usable tokens are %v (%v), want one", tokens, err)
	}
}

func TestExpelled(t *testing.T) {
	r := newRig(t)
	token, n := r.token(), r.node("a")
	k := r.working(token)
	must(t, r.admin.Admin().RevokeMember(t.Context(), "client", r.loggedIn(n).ID))
	_, err := n.login(t.Context())
	wantError(t, err, "node a cannot log in", "kubectl logs")
	must(t, k.check(t.Context()))
	who := r.loggedIn(n)

	must(t, r.admin.Admin().RevokeMember(t.Context(), "client", "k8s"))
	wantError(t, k.check(t.Context()), "expelled", "helm upgrade")
	if now := r.loggedIn(n); now != who {
		t.Errorf("the node %s is now %s", who, now)
	}
	must(t, os.WriteFile(k.tokenFile, []byte(r.token()), 0o600))
	must(t, k.check(t.Context()))
	r.loggedIn(r.node("b"))
}

func TestDamagedLoginIsFetchedAgain(t *testing.T) {
	r := newRig(t)
	token := r.token()
	r.working(token)
	r.api.setEntry("login", loginKey, "masters: nothing")
	r.working(token)
}

func TestNodeKeepsItsLoginInAnOutage(t *testing.T) {
	suite.Later(t)
	r := newRig(t)
	r.working(r.token())
	n := r.node("a")
	who := r.loggedIn(n)
	r.api.intercept(func(int, *http.Request) (int, bool) { return http.StatusServiceUnavailable, false })
	if now := r.loggedIn(n); now != who {
		t.Errorf("without an API server, the node %s is %s", who, now)
	}
	_, err := r.node("b").login(t.Context())
	wantError(t, err, "cannot read the Secret nodes")
	r.api.intercept(nil)

	must(t, r.cluster.KillMaster(t.Context()))
	_, err = n.login(t.Context())
	wantError(t, err, "no master answers", "dfs admin health")
	_, err = r.start("")
	wantError(t, err, "no master answers")
	must(t, r.cluster.StartMaster(t.Context()))
	m, err := n.awaitLogin(t.Context())
	if must(t, err); m.Holder.Identity() != who {
		t.Errorf("after the master's outage, the node %s is %s", who, m.Holder.Identity())
	}
}

func TestNodeFollowsANewInstallation(t *testing.T) {
	r := newRig(t)
	r.working(r.token())
	n := r.node("a")
	r.loggedIn(n)
	r.api.empty()
	_, err := n.login(t.Context())
	wantError(t, err, "has no token")
	r.working(r.token(func(o *client.TokenOptions) { o.Users.Path = "/other" }))
	unmounted := n.serving
	n.serving = func() string { return "/k8s" }
	_, err = n.login(t.Context())
	wantError(t, err, "still serves volumes from /k8s")
	must(t, n.accepts(t.Context()))
	n.serving = unmounted
	m, err := n.login(t.Context())
	if must(t, err); m.Holder.Users().Path != "/other" {
		t.Errorf("the node is %s", m.Holder.Identity())
	}
}

func TestConcurrentMountPodsLogInOnce(t *testing.T) {
	r := newRig(t)
	r.working(r.token())
	n := r.node("a")
	var wg sync.WaitGroup
	for range 4 {
		wg.Go(func() { _, _ = n.login(t.Context()) })
	}
	wg.Wait()
	if who := r.loggedIn(n); who.Admission != 1 {
		t.Errorf("the node is %s", who)
	}
}

// Keep returns only when it has written the token.
func TestKeepReplacesTheNodeToken(t *testing.T) {
	r := newRig(t)
	k := r.working(r.token())
	r.api.setEntry("nodes", tokenKey, "")
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	r.api.intercept(func(_ int, req *http.Request) (int, bool) {
		if req.Method == http.MethodPatch && strings.HasSuffix(req.URL.Path, "/nodes") {
			cancel()
		}
		return 0, true
	})
	k.Keep(ctx, nil, k.log)
}

func TestMountOptions(t *testing.T) {
	must(t, setOptions(mount.NewArgs(), "nosuid,nodev,noatime,http_listen=:7491"))
	wantError(t, setOptions(mount.NewArgs(), "noatime,close=async"), "close=async")
	wantError(t, setOptions(mount.NewArgs(), "subdir=/a"), "subdir")
	wantError(t, setOptions(mount.NewArgs(), "noatim"), "did you mean noatime")
}

func TestServedHere(t *testing.T) {
	must(t, servedHere(fmt.Appendf(nil, `{"guard_pid": %d}`, os.Getpid())))
	if servedHere([]byte(`{"pending": ""}`)) == nil {
		t.Error("a mount that names no guard counts as this container's")
	}
}
