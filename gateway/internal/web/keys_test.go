package web

import (
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/bubble"
)

// TestKeys runs without certificates, where the leader lets the gateway remove any key.
func TestKeys(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		_, root := startCluster(t, 1)
		s := newSite(t, root, "/d")
		v := s.ann
		v.d.cfg.Cluster = root
		v.get("/keys").is(ok, "You have no keys", "does not serve S3")
		v.d.cfg.S3URL = func() string { return "https://gw:7444" }
		key := func(of *browser, o client.KeyOptions) string {
			time.Sleep(time.Second)
			o.Life = time.Hour
			k, _, err := of.FS.AccessKeys().Create(s.ctx, o)
			s.must(err)
			return k.ID
		}
		own, tool := key(v, client.KeyOptions{Name: "laptop"}), key(v, client.KeyOptions{Name: "backup", Path: "/d", ReadOnly: true})
		bobs, proxy := key(s.bob, client.KeyOptions{}), key(v, client.KeyOptions{FirstUID: 1, LastUID: 2000})
		v.Key = own
		list := v.get("/keys").is(ok, "laptop this browser", own, "read-write", "backup", tool, "read-only below /d",
			"AWS_ENDPOINT_URL=https://gw:7444", "AWS_ACCESS_KEY_ID="+own, "AWS_CA_BUNDLE").lacks(bobs, proxy)
		for _, id := range []string{bobs, proxy, "", "x"} {
			v.post("/revoke/"+id, "").is(http.StatusNotFound)
		}
		question := v.follow(list, "/revoke/"+tool).is(ok, "backup", "cannot undo").lacks("signed out")

		readOnly, confined := *v, *v
		readOnly.ReadOnly, confined.Path = true, "/d"
		for _, limited := range []browser{readOnly, confined} {
			limited.get("/keys").is(ok, "cannot see your other keys", own).lacks(tool, "/revoke/")
			limited.press(question, "Revoke").is(http.StatusForbidden)
		}

		v.then(v.press(question, "Revoke")).is(ok, "The key is revoked", own).lacks(tool)
		if a := v.press(v.get("/revoke/"+own).is(ok, "will be signed out"), "Revoke"); a.Header().Get("Location") != prefix+"/in" {
			t.Errorf("after its own revocation: %d %v", a.Code, a.Header())
		}
		s.bob.get("/keys").is(ok, bobs)
	})
}

func TestNewKey(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		_, root := startCluster(t, 1)
		s := newSite(t, root, "/d")
		v := s.ann
		v.d.cfg.Cluster, v.d.cfg.S3URL = root, func() string { return "https://gw:7444" }
		parent, secret, err := v.FS.AccessKeys().Create(s.ctx, client.KeyOptions{Life: time.Hour, Path: "/d"})
		s.must(err)
		bobs, bobsSecret, err := s.bob.FS.AccessKeys().Create(s.ctx, client.KeyOptions{Life: time.Hour})
		s.must(err)
		s.must(root.Mkdir(s.ctx, "/other", 0o755))
		v.Key = parent.ID
		if form := v.follow(v.get("/keys"), "/newkey").is(ok); !strings.Contains(form.Body.String(), `value="`+parent.ID) {
			t.Error("the form does not suggest the key of the sign-in")
		}
		send := func(typed ...string) answer {
			f := url.Values{"key": {parent.ID}, "secret": {secret}, "days": {"30"}, "name": {"<b>\"tool"}, "read_only": {"on"}}
			for i := 0; i < len(typed); i += 2 {
				f.Set(typed[i], typed[i+1])
			}
			return v.post("/newkey", f.Encode())
		}
		send("secret", "").is(http.StatusForbidden, "wrong length")
		send("secret", bobsSecret).is(http.StatusForbidden, "secret is wrong")
		send("key", bobs.ID, "secret", bobsSecret).is(http.StatusBadRequest, "your own keys")
		send("name", strings.Repeat("é", 51)).is(http.StatusBadRequest, "The purpose is 102 bytes long")
		send("path", "/other").is(http.StatusForbidden, "is limited to")
		send("path", "/d/missing").is(http.StatusNotFound)
		if body := send("days", "0").is(http.StatusBadRequest).Body.String(); strings.Contains(body, secret) || strings.Contains(body, `<b>"tool`) {
			t.Errorf("the refused form repeats the secret or the markup: %s", body)
		}
		if keys, err := v.FS.AccessKeys().List(s.ctx, client.ListKeysOptions{}); err != nil || len(keys) != 1 {
			t.Fatalf("after the refusals: %v, %v", keys, err)
		}

		made := regexp.MustCompile(`KEY_ID=(\w+)\s+export AWS_SECRET_ACCESS_KEY=(\w+)`).FindStringSubmatch(send().is(ok, "read-only below /d", "AWS_CA_BUNDLE").Body.String())
		if made == nil {
			t.Fatal("the page has no S3 settings")
		}
		if k, refusal, err := root.Gateway().Check(s.ctx, client.KeyProof(made[1], made[2])); err != nil || refusal != "" || k.Parent != parent.ID {
			t.Errorf("the new key is %+v: %s, %v", k, refusal, err)
		}
		v.get("/keys").is(ok, made[1], "key "+parent.ID).lacks(made[2])

		grandchild, _, err := root.Gateway().MakeChildKey(s.ctx, client.KeyProof(made[1], made[2]), client.KeyOptions{Name: "nightly", Life: time.Minute})
		s.must(err)
		v.get("/revoke/"+parent.ID).is(ok, "end with it", made[1], "nightly", grandchild.ID, "Expiry rules", "pause")
		v.get("/revoke/"+grandchild.ID).is(ok, "Expiry rules").lacks("end with it", made[1])
		v.Key = grandchild.ID
		v.get("/revoke/"+parent.ID).is(ok, "will be signed out")
		v.d.cfg.S3URL = func() string { return "http://gw:7444" }
		v.get("/keys").is(ok, "AWS_ENDPOINT_URL").lacks("AWS_CA_BUNDLE")
	})
}
