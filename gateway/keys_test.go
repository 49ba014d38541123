package gateway

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"dfs/client"
	"dfs/internal/auth"
)

// testLimits checks that a key or sign-in allows only what both it and its machine allow.
func testLimits(r *rig) {
	ctx := r.Context()
	for _, dir := range []string{"/limits", "/limits/in", "/limits/in/deep", "/limits/out"} {
		r.must(r.admin.Mkdir(ctx, dir, 0o777))
		r.must(r.admin.WriteFile(ctx, dir+"/f", []byte("x"), 0o644))
	}
	r.must(r.admin.Symlink(ctx, "../out/f", "/limits/in/link"))
	r.must(r.admin.WriteFile(ctx, "/limits/in/crew", []byte("x"), 0o640))
	r.must(r.admin.Chown(ctx, "/limits/in/crew", 0, crew))
	r.must(r.admin.WriteFile(ctx, "/limits/in/bob", []byte("x"), 0o600))
	r.must(r.admin.Chown(ctx, "/limits/in/bob", bob, bob))
	all := auth.AllButRoot()
	defer r.replacesWithin(r.key(r.on("replaces", all, ann), client.KeyOptions{Path: "/limits/in"}))
	for i, c := range []struct {
		machine auth.Users
		key     client.KeyOptions
		may     string
	}{
		{all, client.KeyOptions{}, "in/f in/link in/crew in/deep/f out/f +in +out"},
		{all, client.KeyOptions{ReadOnly: true}, "in/f in/link in/crew in/deep/f out/f"},
		{all, client.KeyOptions{Path: "/limits//in/"}, "in/f in/crew in/deep/f +in"},
		{auth.Users{First: 1, Last: 9999, ReadOnly: true}, client.KeyOptions{}, "in/f in/link in/crew in/deep/f out/f"},
		{auth.Users{Path: "/limits/in"}, client.KeyOptions{}, "in/f in/crew in/deep/f +in"},
		{auth.Users{Path: "/limits/in"}, client.KeyOptions{Path: "/limits"}, "in/f in/crew in/deep/f +in"},
		{auth.Users{Path: "/limits/in"}, client.KeyOptions{Path: "/limits/in/deep"}, "in/deep/f"},
		{auth.Users{First: ann, Last: bob}, client.KeyOptions{}, "in/f in/link in/deep/f out/f +in +out"}, // the machine may not use the group crew
		{auth.Users{First: ann, Last: ann, Groups: []uint32{ann}}, client.KeyOptions{}, "in/f in/link in/deep/f out/f +in +out"},
	} {
		machine := r.on(fmt.Sprint("limits", i), c.machine, ann)
		key := r.key(machine, c.key)
		ways := map[string]with{"key": password(key), "sign-in by the key": header("Authorization", "Bearer "+r.signIn(keyForm(key)).Value)}
		if c.key == (client.KeyOptions{}) {
			code, err := machine.AccessKeys().CreateSignInCode(ctx)
			r.must(err)
			ways["sign-in by a link"] = header("Authorization", "Bearer "+r.signIn(url.Values{"code": {code}}).Value)
		}
		for way, proof := range ways {
			var may []string
			for _, file := range []string{"in/f", "in/link", "in/crew", "in/bob", "in/deep/f", "out/f"} {
				if r.reads("/limits/"+file, proof) {
					may = append(may, file)
				}
			}
			if access := r.ask("GET", "/webhdfs/v1/limits/in/crew?op=CHECKACCESS&fsaction=r--", proof); r.allowed(access) != slices.Contains(may, "in/crew") {
				r.Errorf("%s on a machine for %q: CHECKACCESS says %d", way, c.machine, access.StatusCode)
			}
			for _, dir := range []string{"in", "out"} {
				if r.writes(fmt.Sprintf("/limits/%s/%d%s", dir, i, url.PathEscape(way)), proof) {
					may = append(may, "+"+dir)
				}
			}
			if got := strings.Join(may, " "); got != c.may {
				r.Errorf("%s with %+v on a machine for %q may: %s, want %s", way, c.key, c.machine, got, c.may)
			}
		}
	}
	if info, err := r.admin.Stat(ctx, "/limits/in/0key"); err != nil || info.Attr.UID != ann || info.Attr.GID != ann {
		r.Errorf("what a key has made: %+v, %v", info, err)
	}
	if _, _, err := r.on("beside", auth.Users{Path: "/limits/in"}, ann).AccessKeys().Create(ctx,
		client.KeyOptions{Path: "/limits/out", Life: time.Hour}); !errors.Is(err, fs.ErrPermission) {
		r.Errorf("a key beside its machine's directory: %v", err)
	}
	if _, _, err := r.on("squashed", auth.Users{First: ann, Last: bob}, 0).AccessKeys().Create(ctx,
		client.KeyOptions{Life: time.Hour}); !errors.Is(err, client.ErrNoAccess) {
		r.Errorf("a key for root, who counts as nobody: %v", err)
	}
	if r.reads("/limits/f", password(r.key(r.admin, client.KeyOptions{}))) {
		r.Error("root gets in at a gateway that may not ask for root")
	}
}

// testProxyKeys checks that a program such as Hue can act for each user in a range, and for no
// other.
func testProxyKeys(r *rig) {
	ctx := r.Context()
	r.must(r.admin.Mkdir(ctx, "/many", 0o777))
	for name, owner := range map[string][2]int{"ann": {ann, ann}, "bob": {bob, bob}, "crew": {0, crew}, "root": {0, 0}} {
		r.must(errors.Join(r.admin.WriteFile(ctx, "/many/"+name, []byte("x"), 0o640), r.admin.Chown(ctx, "/many/"+name, owner[0], owner[1])))
	}
	r.must(r.admin.WriteFile(ctx, "/many/all", []byte("x"), 0o644))
	options := client.KeyOptions{Path: "/many", FirstUID: 500, LastUID: ann, Life: time.Hour} // the gateway's users begin with ann
	key, wide := r.key(r.admin, options), r.key(r.admin, client.KeyOptions{FirstUID: 1, LastUID: 59999, ReadOnly: true})
	_, token, err := r.admin.AccessKeys().CreateToken(ctx, key.ID, time.Hour)
	r.must(err)
	for _, c := range []struct {
		proof   with
		as, may string
	}{
		{password(key), "user.name=hue&doas=ann", "ann crew all +"},
		{password(key), "user.name=ann", "ann crew all +"},
		{query("delegation=" + token), "doAs=ann", "ann crew all +"},
		{password(key), "user.name=ann&doas=bob", ""},
		{query("delegation=" + token), "doas=bob", ""},
		{password(key), "doas=1000", ""}, // a login name, not ann's UID
		{password(key), "doas=daemon", ""},
		{password(key), "doas=root", ""},
		{password(key), "doas=stranger", ""},
		{password(key), "", ""},
		{password(wide), "doas=bob", "bob all"},
		{password(wide), "doas=bob&DO%41S=ann", ""},
	} {
		var may []string
		for _, name := range []string{"ann", "bob", "crew", "root", "all"} {
			if r.reads("/many/"+name, c.proof, query(c.as)) {
				may = append(may, name)
			}
		}
		if r.writes("/many/new", c.proof, query(c.as)) {
			may = append(may, "+")
			if info, err := r.admin.Stat(ctx, "/many/new"); err != nil || info.Attr.UID != ann || info.Attr.GID != ann {
				r.Errorf("%q has made %+v, %v", c.as, info, err)
			}
			r.must(r.admin.Remove(ctx, "/many/new"))
		}
		if got := strings.Join(may, " "); got != c.may {
			r.Errorf("%q may: %s, want %s", c.as, got, c.may)
		}
	}
	if r.writes("/beside", password(key), query("doas=ann")) {
		r.Error("the key leaves its directory")
	}
	if a := r.want(http.StatusOK, "GET", "/webhdfs/v1/?op=GETDELEGATIONTOKEN&doas=ann", password(key)); !strings.Contains(a.text, `"Token":null`) {
		r.Errorf("ann gets a token of the key: %s", a.text)
	}
	r.want(http.StatusUnauthorized, "POST", "/in", form(keyForm(key)))
	r.want(http.StatusUnauthorized, "POST", "/in", form(url.Values{"code": {key.ID + key.Secret}}))
	signed := r.signIn(keyForm(r.key(r.admin.As(client.Caller{UID: ann}), client.KeyOptions{})))
	r.want(http.StatusUnauthorized, "GET", "/files?doas=ann", cookie(&http.Cookie{Name: signed.Name, Value: token}))

	// The master enforces the range as well.
	checked, _, err := r.g.cfg.Cluster.Gateway().Check(ctx, key)
	r.must(err)
	for _, uid := range []uint32{0, 999, bob} {
		checked.UID = uid
		other, _ := r.g.cfg.Cluster.Gateway().As(checked, nil)
		if _, err := other.Stat(ctx, "/many/all"); !errors.Is(err, fs.ErrPermission) {
			r.Errorf("the gateway asks for user %d: %v", uid, err)
		}
	}
	for name, machine := range map[string]*client.Client{
		"a user":                r.on("hue", auth.AllButRoot(), ann),
		"a user beside root":    r.on("hue-too", auth.Users{}, ann),
		"root of a limited one": r.on("hue-below", auth.Users{Path: "/many"}, 0),
	} {
		if _, _, err := machine.AccessKeys().Create(ctx, options); !errors.Is(err, client.ErrNoAccess) {
			r.Errorf("%s makes one: %v", name, err)
		}
	}
	made, _, err := r.admin.As(client.Caller{UID: bob, GID: bob}).AccessKeys().Create(ctx, options)
	if r.must(err); !slices.Contains(made.Gateways, r.g.URL()) {
		r.Errorf("gateways that take it: %q", made.Gateways)
	}
	if _, err := r.on("bobs", auth.AllButRoot(), bob).AccessKeys().Revoke(ctx, made.ID); !errors.Is(err, fs.ErrNotExist) {
		r.Errorf("its maker's number removes it, on an ordinary machine: %v", err)
	}
	for _, uids := range [][2]uint32{{0, ann}, {bob, ann}, {ann, 0}} {
		if _, _, err := r.admin.AccessKeys().Create(ctx, client.KeyOptions{FirstUID: uids[0], LastUID: uids[1], Life: time.Hour}); !errors.Is(err, fs.ErrInvalid) {
			r.Errorf("a key for %v: %v", uids, err)
		}
	}
	r.want(http.StatusUnauthorized, "GET", "/webhdfs/v1/?op=GETHOMEDIRECTORY&doas=2000",
		password(r.key(r.admin, client.KeyOptions{FirstUID: 2000, LastUID: 2999})))
}

func testKeyOwnership(r *rig) {
	const carol, dave = 1700, 1701
	ctx := r.Context()
	home := r.on("home", auth.AllButRoot(), carol)
	key := r.key(home, client.KeyOptions{Name: "nightly"})
	for name, c := range map[string]struct {
		*client.Client
		sees, token bool
	}{
		"her machine":              {home, true, true},
		"another user there":       {home.As(client.Caller{UID: dave, GID: dave}), false, false},
		"another machine":          {r.on("away", auth.AllButRoot(), carol), true, false},
		"one that only reads":      {r.on("reader", auth.Users{First: 1, Last: 9999, ReadOnly: true}, carol), false, false},
		"one below a directory":    {r.on("below", auth.Users{Path: "/a"}, carol), false, false},
		"root of a limited one":    {r.on("rooted", auth.Users{Path: "/a"}, 0), false, false},
		"one that is not for hers": {r.on("others", auth.Users{First: dave, Last: dave}, carol), false, false},
	} {
		keys, err := c.AccessKeys().List(ctx, client.ListKeysOptions{})
		r.must(err)
		if sees := len(keys) > 0 && keys[0].Name == "nightly"; sees != c.sees {
			r.Errorf("%s lists %+v", name, keys)
		}
		if _, err := c.AccessKeys().List(ctx, client.ListKeysOptions{AllUsers: true}); !errors.Is(err, client.ErrNoAccess) {
			r.Errorf("%s lists all: %v", name, err)
		}
		if _, _, err := c.AccessKeys().CreateToken(ctx, key.ID, time.Hour); (err == nil) != c.token {
			r.Errorf("%s makes a token: %v", name, err)
		}
		if !c.sees {
			if _, err := c.AccessKeys().Revoke(ctx, key.ID); !errors.Is(err, fs.ErrNotExist) {
				r.Errorf("%s removes it: %v", name, err)
			}
		}
	}
	if all, err := r.admin.AccessKeys().List(ctx, client.ListKeysOptions{AllUsers: true}); err != nil || !strings.Contains(fmt.Sprint(all), key.ID) {
		r.Errorf("an administrator lists %+v, %v", all, err)
	}
	_, err := r.admin.AccessKeys().Revoke(ctx, key.ID)
	r.must(err)
	if keys, err := home.AccessKeys().List(ctx, client.ListKeysOptions{}); err != nil || len(keys) > 0 {
		r.Errorf("left: %+v, %v", keys, err)
	}
}

// testOnlyGateways checks that other members can neither verify nor use keys, and that a key cannot
// create keys.
func testOnlyGateways(r *rig) {
	ctx := r.Context()
	machine := r.on("plain", auth.AllButRoot(), ann)
	proof := r.key(machine, client.KeyOptions{ReadOnly: true})
	key, _, err := r.g.cfg.Cluster.Gateway().Check(ctx, proof)
	r.must(err)
	refused := func(what string, err error) {
		if !errors.Is(err, client.ErrNoAccess) {
			r.Errorf("%s: %v", what, err)
		}
	}
	_, _, err = machine.Gateway().Check(ctx, proof)
	refused("check", err)
	_, _, err = machine.Gateway().MakeToken(ctx, proof, "", time.Hour)
	refused("token", err)
	_, err = machine.Gateway().Keep(ctx, "https://elsewhere.example", nil)
	refused("keep", err)
	byKey, _ := machine.Gateway().As(key, nil)
	if _, err = byKey.Stat(ctx, "/"); !errors.Is(err, fs.ErrPermission) {
		r.Errorf("stat: %v", err)
	}
	byKey, _ = r.g.cfg.Cluster.Gateway().As(key, nil)
	_, _, err = byKey.AccessKeys().Create(ctx, client.KeyOptions{Life: time.Hour})
	refused("a key by a key", err)
	refused("removing a key by its secret", r.g.cfg.Cluster.Gateway().RemoveToken(ctx, proof))
	g, err := New(Config{Cluster: machine, Listen: "127.0.0.1:0", URL: "https://elsewhere.example"})
	r.must(err)
	refused("start", g.Start(ctx))
}

func testTokens(r *rig) {
	machine := r.on("hadoop", auth.AllButRoot(), ann)
	r.must(machine.WriteFile(r.Context(), "/tokens", []byte("x"), 0o600))
	key := r.key(machine, client.KeyOptions{Life: 48 * time.Hour})
	grant := func(p client.Proof) with {
		return form(url.Values{"grant_type": {"client_credentials"}, "client_id": {p.ID}, "client_secret": {p.Secret}})
	}
	bearer := func() string {
		var got struct {
			Token string `json:"access_token"`
			In    int    `json:"expires_in"`
		}
		r.must(json.Unmarshal([]byte(r.want(http.StatusOK, "POST", "/token", grant(key), header("Content-Type", "application/json")).text), &got))
		if !r.reads("/tokens", header("Authorization", "Bearer "+got.Token)) || got.In < 1800 || got.In > 3600 {
			r.Errorf("the token does not read, or lasts %d s", got.In)
		}
		return got.Token
	}
	first := bearer()
	if k, _, err := r.g.cfg.Cluster.Gateway().Check(r.Context(), client.TokenProof(first)); err != nil || k.Left < 24*time.Hour {
		r.Errorf("a stream of Hadoop ends after %v: %v", k.Left, err)
	}
	if bearer() != first {
		r.Error("each worker gets a token of its own")
	}
	r.want(http.StatusUnauthorized, "POST", "/token", grant(client.TokenProof(first)))
	r.want(http.StatusUnauthorized, "POST", "/in", form(url.Values{"code": {first}})) // it would outlive itself
	_, err := machine.AccessKeys().Revoke(r.Context(), client.TokenProof(first).ID)
	r.must(err)
	if bearer() == first {
		r.Error("a token that was removed is handed out")
	}

	var got struct{ Token struct{ URLString string } }
	r.must(json.Unmarshal([]byte(r.want(http.StatusOK, "GET", "/webhdfs/v1/?op=GETDELEGATIONTOKEN", password(key)).text), &got))
	delegation, cancel := query("delegation="+got.Token.URLString), "/webhdfs/v1/?op=CANCELDELEGATIONTOKEN&token="+got.Token.URLString
	r.want(http.StatusForbidden, "GET", "/webhdfs/v1/?op=GETDELEGATIONTOKEN", delegation)
	r.want(http.StatusForbidden, "PUT", cancel, password(r.key(machine.As(client.Caller{UID: bob, GID: bob}), client.KeyOptions{})))
	if !r.reads("/tokens", delegation) {
		r.Error("a delegation token does not read")
	}
	r.want(http.StatusOK, "PUT", cancel, delegation)
	if r.reads("/tokens", delegation) || !r.reads("/tokens", password(key)) {
		r.Error("a cancelled token reads, or its key does not")
	}
}

// testRevocation checks that every way of invalidating a key takes effect in all front ends, and
// aborts the key's transfers.
func testRevocation(r *rig) {
	ctx := r.Context()
	r.must(errors.Join(r.admin.WriteFile(ctx, "/large", nil, 0o644), r.admin.Truncate(ctx, "/large", 1<<30))) // larger than the socket buffers
	for name, end := range map[string]func(key client.Proof) error{
		"removed": func(key client.Proof) error {
			_, err := r.admin.AccessKeys().Revoke(ctx, key.ID)
			return err
		},
		"expelled": func(client.Proof) error { return r.admin.Admin().RevokeMember(ctx, "client", "expelled") },
	} {
		key := r.key(r.on(name, auth.AllButRoot(), ann), client.KeyOptions{})
		signed := r.signIn(keyForm(key))
		r.want(http.StatusOK, "GET", "/", cookie(signed))
		method, address := read("/large")
		download, err := r.send(ctx, method, address, password(key))
		r.must(err)
		from, to := io.Pipe()
		uploaded := make(chan bool)
		go func() {
			method, address := write("/" + name)
			a, err := r.send(ctx, method, address, password(key), body(from))
			uploaded <- err == nil && a.Body.Close() == nil && a.StatusCode < 300
		}()
		_, err = to.Write(make([]byte, 64<<10))
		r.must(err)
		r.awaitTransfers(2)

		r.must(end(key))
		if a := r.ask(method, address, password(key)); r.allowed(a) || strings.Contains(a.text, "Permission denied") {
			r.Errorf("%s: the master lets the key read, or the file's rights get the blame: %.200q", name, a.text)
		}
		r.confirm()
		r.want(http.StatusUnauthorized, "GET", "/", cookie(signed))
		r.want(http.StatusUnauthorized, method, address, password(key))
		r.awaitTransfers(0) // although both are stalled
		if n, err := io.Copy(io.Discard, download.Body); err == nil {
			r.Errorf("%s: the download has gone on: %d bytes", name, n)
		}
		r.must(errors.Join(download.Body.Close(), to.Close()))
		if _, err := r.admin.Stat(ctx, "/"+name); <-uploaded || !errors.Is(err, fs.ErrNotExist) {
			r.Errorf("%s: the upload has gone on: %v", name, err)
		}
	}
}

// awaitTransfers waits until the given number of transfers is in progress.
func (r *rig) awaitTransfers(n int) {
	r.Helper()
	for never := time.After(2 * time.Minute); ; {
		under, changed := r.g.scheduler.Transfers()
		if under == n {
			return
		}
		select {
		case <-changed:
		case <-never:
			r.Fatalf("%d transfers are under way, want %d", under, n)
		}
	}
}

// testNoSecrets searches all of the master's files for secrets, and the audit log for the key.
func testNoSecrets(r *rig) {
	machine := r.on("audited", auth.AllButRoot(), ann)
	key := r.key(machine, client.KeyOptions{})
	token := r.signIn(keyForm(key)).Value
	if !r.writes("/audited", header("Authorization", "Bearer "+token)) {
		r.Fatal("no write")
	}
	files := 0
	r.must(filepath.WalkDir(filepath.Dir(filepath.Dir(r.audit)), func(path string, e fs.DirEntry, err error) error {
		if err != nil || !e.Type().IsRegular() || !strings.Contains(path, "/log/") {
			return nil // files come and go
		}
		text, _ := os.ReadFile(path)
		if bytes.Contains(text, []byte(key.ID)) {
			files++
		}
		if bytes.Contains(text, []byte(key.Secret)) || bytes.Contains(text, []byte(client.TokenProof(token).Secret)) {
			r.Errorf("%s has a secret", path)
		}
		return nil
	}))
	if files == 0 {
		r.Error("the master's log was not found")
	}
	for tick := time.Tick(10 * time.Millisecond); ; <-tick { // the log is written asynchronously
		text, err := os.ReadFile(r.audit)
		r.must(err)
		if strings.Contains(string(text), key.Secret) {
			r.Fatal("the audit log has the secret")
		}
		for line := range strings.Lines(string(text)) {
			if strings.Contains(line, "=/audited\t") && strings.Contains(line, "member=client/gw") {
				if !strings.Contains(line, "\tugi=1000\t") || !strings.HasSuffix(line, "\tkey="+key.ID+"\n") {
					r.Errorf("the line does not name user and key: %s", line)
				}
				return
			}
		}
	}
}

// replacesWithin checks that an upload keeps a file's permissions, even with a key that is confined
// to one directory.
func (r *rig) replacesWithin(key client.Proof) {
	const upload = "--cut\r\nContent-Disposition: form-data; name=\"replace\"\r\n\r\nyes\r\n" +
		"--cut\r\nContent-Disposition: form-data; name=\"file\"; filename=\"crew\"\r\n\r\nnew\r\n--cut--\r\n"
	r.want(http.StatusSeeOther, "POST", "/upload/limits/in", cookie(r.signIn(keyForm(key))), body(strings.NewReader(upload)),
		header("Content-Type", "multipart/form-data; boundary=cut"), header("Sec-Fetch-Site", "same-origin"))
	if info, err := r.admin.Stat(r.Context(), "/limits/in/crew"); err != nil || info.Attr.UID != ann || info.Attr.GID != crew || info.Mode() != 0o640 {
		r.Errorf("the new file: %+v, %v", info, err)
	}
}
