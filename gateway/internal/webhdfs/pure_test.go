package webhdfs

import (
	"context"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
	"unicode/utf8"

	"dfs/client"
	"dfs/gateway/internal/frontend"
	"dfs/internal/bubble"
)

func FuzzNames(f *testing.F) {
	for _, name := range []string{"plain é", "\xff", "\xee\xbe", "\uef80", "\xee\uefbe\x80", "\ufffd\xc3"} {
		f.Add(name)
	}
	f.Fuzz(func(t *testing.T, name string) {
		if s := encodeName(name); !utf8.ValidString(s) || decodeName(s) != name {
			t.Errorf("%q is shown as %q, which stands for %q", name, s, decodeName(s))
		}
	})
}

func FuzzToken(f *testing.F) {
	for _, text := range []string{"", "AAAAAA", "jv__", "j4A", "DFS7K2.1.abc"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if got := Token(text); len(got) > len(text) {
			t.Errorf("%q holds %q", text, got)
		}
	})
}

// tokens has one token, until it is cancelled.
type tokens struct{ good string }

func (k *tokens) New(context.Context) (string, time.Time, error) {
	return k.good, time.UnixMilli(1234), nil
}

func (k *tokens) Ends(_ context.Context, token string) (time.Time, error) {
	if token != k.good {
		return time.Time{}, client.ErrPermission
	}
	return time.UnixMilli(1234), nil
}

func (k *tokens) Cancel(ctx context.Context, token string) error {
	_, err := k.Ends(ctx, token)
	if err == nil {
		k.good = "none"
	}
	return err
}

// serve makes a request that needs no cluster.
func serve(v *frontend.Principal, method, target string, authorization ...string) answer {
	w, r := httptest.NewRecorder(), httptest.NewRequest(method, Prefix+target, nil)
	r.Header["Authorization"] = authorization
	New(Config{Names: testNames()}).Serve(w, r, v)
	return read(w.Result(), nil)
}

func TestTokens(t *testing.T) {
	const ambiguous = "DFSAFCUGXZCARKX4DQGBDRADUOLBFG3X4U5KGBYON4X3SZ7TF67K33GFF65" // in base64, it has four parts
	for _, ours := range []string{"DFS7K2.short", ambiguous, strings.Repeat("a.", 100), strings.Repeat("b.", 200)} {
		v := &frontend.Principal{Tokens: &tokens{ours}}
		wrapped := decode[struct{ Token struct{ URLString string } }](t, serve(v, "GET", "/?op=GETDELEGATIONTOKEN&renewer=yarn")).Token.URLString
		if wrapped == ours || Token(wrapped) != ours || Token(ours) != ours {
			t.Errorf("%q is wrapped as %q, which holds %q", ours, wrapped, Token(wrapped))
		}
		serve(v, "PUT", "/?op=RENEWDELEGATIONTOKEN&token="+wrapped).want(t, "renew", 200, `={"long":1234}`)
		serve(v, "PUT", "/?op=CANCELDELEGATIONTOKEN&token="+ours).want(t, "cancel", 200)
		serve(v, "PUT", "/?op=RENEWDELEGATIONTOKEN&token="+wrapped).want(t, "renew again", 403, `"exception":"InvalidToken"`)
	}
	serve(&frontend.Principal{Tokens: &tokens{}}, "GET", "/?op=GETDELEGATIONTOKEN", "Bearer x").want(t, "by OAuth 2", 200, `={"Token":null}`)
	serve(&frontend.Principal{}, "PUT", "/?op=CANCELDELEGATIONTOKEN&token=x").want(t, "without keys", 403, "InvalidToken")
}

func TestRedirectBehindProxy(t *testing.T) {
	v := &frontend.Principal{Base: url.URL{Scheme: "https", Host: "proxy:8443", Path: "/dfs"}}
	got := serve(v, "PUT", "/a%20b%3F?op=CREATE&delegation=T&overwrite=true").header.Get("Location")
	if want := "https://proxy:8443/dfs/webhdfs/v1/a%20b%3F?data=true&delegation=T&op=CREATE&overwrite=true"; got != want {
		t.Errorf("Location: %s, want %s", got, want)
	}
}

func TestHomeOfKey(t *testing.T) {
	for path, want := range map[string]string{"/": "/user/ann", "/user": "/user/ann", "/user/an": "/user/an", "/backups": "/backups"} {
		serve(&frontend.Principal{User: client.Caller{UID: 1000}, Path: path}, "GET", "/?op=GETHOMEDIRECTORY").want(t, path, 200, `={"Path":"`+want+`"}`)
	}
}

func TestRefuse(t *testing.T) {
	for _, c := range []struct {
		given     int
		hadoop    string
		query     string
		status    int
		exception string
	}{
		{401, "", "", 401, "SecurityException"},
		{401, "true", "", 403, "AccessControlException"},
		{401, "true", "delegation=old", 403, "InvalidToken"},
		{403, "", "", 403, "SecurityException"},
		{503, "true", "", 503, "RetriableException"},
	} {
		w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, Prefix+"/?"+c.query, nil)
		r.Header.Set("X-Hadoop-Accept-EZ", c.hadoop)
		New(Config{}).Refuse(w, r, c.given, "100% the reason")
		read(w.Result(), nil).want(t, c.exception, c.status, `"exception":"`+c.exception+`"`, "100% the reason")
	}
}

func TestReplicasAway(t *testing.T) {
	for _, err := range []error{client.ErrNoReplica, client.ErrTooFewReplicas} {
		if e := (&request{r: new(http.Request)}).explain(err); e.kind != retriable {
			t.Errorf("%v is %v", err, e.kind)
		}
	}
}

// A user's walk beyond the limit waits for a while, and does not block other users.
func TestWalksAreBounded(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var w walks
		var all sync.WaitGroup
		walk := func(uid uint32, patience time.Duration, gets bool) {
			all.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), patience)
				defer cancel()
				leave, err := w.enter(ctx, uid)
				if (err == nil) != gets {
					t.Errorf("user %d, within %v: %v", uid, patience, err)
				}
				if err == nil {
					time.Sleep(time.Minute)
					leave()
				}
			})
			synctest.Wait()
		}
		for range maxWalksPerUser {
			walk(1, time.Second, true)
		}
		walk(1, time.Second, false)
		walk(2, time.Second, true)
		walk(1, time.Hour, true)
		all.Wait()
		if len(w.users) != 0 {
			t.Errorf("%d users are left", len(w.users))
		}
	})
}
