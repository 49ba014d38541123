package testcluster

import (
	"errors"
	"io/fs"
	"strings"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/auth"
	"dfs/internal/join"
)

// A machine that logs in again keeps its users' keys if the token says so. They never allow more
// than any limits that the machine has had since.
func TestKeysAcrossLogins(t *testing.T) {
	g, ctx := newGuarded(t), t.Context()
	dial := func(dir string, err error) *client.Client {
		g.must(err)
		c, err := client.Dial(ctx, client.Config{Masters: g.Masters(), LoginDir: dir, Caller: &client.Caller{}})
		g.must(err)
		t.Cleanup(func() { c.Close() })
		return c
	}
	admin := dial(g.Login(auth.Admin, "admin", auth.Users{}))
	gateway := dial(g.Login(auth.Client, "gw", auth.Users{Gateway: true})).Gateway()
	var ended []string // by the last login
	logIn := func(users client.Users, keep bool) *client.Client {
		text, err := admin.Admin().CreateJoinToken(ctx, client.TokenOptions{Role: "client", Name: "ws", Life: time.Hour, Joins: 1, Users: &users, KeepKeys: keep})
		g.must(err)
		token, err := auth.ParseToken(text)
		g.must(err)
		m, err := join.Join(ctx, nil, g.Masters(), token, "")
		g.must(err)
		ended = m.EndedKeys
		dir := t.TempDir()
		return dial(dir, m.Save(join.FileIn(dir, m)))
	}
	newKey := func(machine *client.Client, who client.Caller) client.Proof {
		k, secret, err := machine.As(who).AccessKeys().Create(ctx, client.KeyOptions{Life: time.Hour})
		g.must(err)
		return client.Proof{ID: k.ID, Secret: secret}
	}
	want := func(when string, p client.Proof, want string) {
		t.Helper()
		k, refusal, err := gateway.Check(ctx, p)
		g.must(err)
		got := "nothing"
		if refusal == "" {
			byKey, _ := gateway.As(k, nil)
			got = "write"
			if err := byKey.Mkdir(ctx, "/"+k.ID+when, 0o755); errors.Is(err, client.ErrReadOnly) || errors.Is(err, fs.ErrPermission) {
				got = "read"
			} else {
				g.must(err)
			}
		}
		if got != want {
			t.Errorf("%s, a key may %s, want %s (%s)", when, got, want, refusal)
		}
	}
	wantListed := func(p client.Proof, want bool) {
		t.Helper()
		if strings.Contains(strings.Join(ended, " "), p.ID) != want {
			t.Errorf("the login lists %q; that %s is among them must be %v", ended, p.ID, want)
		}
	}
	both := client.Users{First: ann.UID, Last: bob.UID}
	machine := logIn(both, true)
	anns, bobs := newKey(machine, ann), newKey(machine, bob)
	logIn(client.AllButRoot(), true)
	want("with wider limits", anns, "write")
	logIn(client.Users{First: ann.UID, Last: ann.UID, ReadOnly: true}, true)
	want("with narrower limits", anns, "read")
	want("without its user", bobs, "nothing")
	wantListed(anns, false)
	wantListed(bobs, true)
	later := newKey(logIn(both, true), ann)
	want("with the first limits", anns, "read")
	want("with its user again", bobs, "nothing")
	want("when it is new", later, "write")
	logIn(both, false)
	wantListed(later, true)
	want("after a plain login", later, "nothing")

	last := newKey(logIn(both, true), ann)
	want("after the next login", later, "nothing")
	g.must(admin.Admin().RevokeMember(ctx, "client", "ws"))
	logIn(both, true)
	want("after an expulsion", last, "nothing")
}
