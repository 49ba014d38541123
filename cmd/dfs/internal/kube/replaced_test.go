package kube

import (
	"context"
	"os"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/join"
)

// replace empties the Secrets but keeps the objects, as 'helm upgrade --force-replace' does.
func (a *fakeAPI) replace() {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, s := range a.secrets {
		clear(s.Data)
		s.Metadata.Version += "1"
	}
}

func TestControllerRefillsReplacedSecrets(t *testing.T) {
	r := newRig(t)
	token := r.token()
	old := r.working(token)
	who := r.stored().Holder.Identity()
	r.api.replace()
	_, err := r.start(token) // the same upgrade starts a new pod
	wantError(t, err, "limit of uses")
	must(t, old.check(t.Context()))
	r.loggedIn(r.node("a"))
	if r.working(token); r.stored().Holder.Identity() != who {
		t.Errorf("the controller %s is now %s", who, r.stored().Holder.Identity())
	}

	// A refused login does not return, so an administrator can give its directory up.
	must(t, r.admin.Admin().RevokeMember(t.Context(), "client", "k8s"))
	r.api.replace()
	must(t, os.WriteFile(old.tokenFile, []byte(r.token(func(o *client.TokenOptions) { o.Users.Path = "/other" })), 0o600))
	must(t, old.check(t.Context()))
}

// An upgrade stops the old controller just after it has emptied the Secrets.
func TestStoppedControllerRefillsItsSecret(t *testing.T) {
	r := newRig(t)
	token := r.token()
	old := r.working(token)
	r.api.replace()
	ctx, stop := context.WithCancel(t.Context())
	stop()
	old.Keep(ctx, nil, old.log)
	r.working(token)
}

func TestNodeOutlastsAReplacedSecret(t *testing.T) {
	r := newRig(t)
	r.working(r.token())
	n := r.node("a")
	who := r.loggedIn(n)
	kept, err := join.Kept(n.loginDir, nil)
	must(t, err)
	must(t, os.Chtimes(kept[0].Path(), time.Time{}, time.Now().Add(-day))) // an earlier installation has left it
	r.loggedIn(n)
	r.api.replace()
	if now := r.loggedIn(n); now != who {
		t.Errorf("the node %s is now %s", who, now)
	}
	must(t, r.admin.Admin().RevokeMember(t.Context(), "client", who.ID))
	_, err = n.login(t.Context())
	wantError(t, err, "has no token")
}
