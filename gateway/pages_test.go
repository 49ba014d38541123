package gateway

import (
	"errors"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"dfs/client"
	"dfs/internal/auth"
)

// Tests of the web UI that need real keys, and a gateway with a client's login.

var hiddenFields = regexp.MustCompile(`name="(seen|access)" value="([^"]*)"`)

// submit gets a form's page and posts the form.
func (r *rig) submit(signIn with, path string, values url.Values) {
	r.Helper()
	for _, m := range hiddenFields.FindAllStringSubmatch(r.want(http.StatusOK, "GET", path, signIn).text, -1) {
		values.Set(m[1], m[2])
	}
	r.want(http.StatusSeeOther, "POST", path, signIn, form(values))
}

// awaitAudit waits for a line of the audit log with all the parts.
func (r *rig) awaitAudit(parts ...string) {
	for tick := time.Tick(10 * time.Millisecond); ; <-tick { // the log is written asynchronously
		text, err := os.ReadFile(r.audit)
		r.must(err)
		for line := range strings.Lines(string(text)) {
			if !slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(line, part) }) {
				return
			}
		}
	}
}

func testFormsWithKeys(r *rig) {
	const uid, home = 1800, "/user/1800"
	ctx, machine := r.Context(), r.on("forms", auth.AllButRoot(), uid)
	r.must(errors.Join(r.admin.MkdirAll(ctx, home, 0o755), r.admin.Chown(ctx, home, uid, uid)))
	r.must(machine.WriteFile(ctx, home+"/a", make([]byte, 100_000), 0o644))
	_, err := r.admin.CreateSnapshot(ctx, home, "s")
	r.must(err)
	err = r.admin.Admin().SetSettings(ctx, map[string]string{"trash_interval": "24h"})
	r.must(err)
	key := r.key(machine, client.KeyOptions{Path: home})
	confined := cookie(r.signIn(keyForm(key)))
	r.submit(confined, "/rename"+home+"/a", url.Values{"name": {"b"}})
	r.submit(confined, "/delete"+home+"/b", url.Values{"how": {"trash"}})
	if a := r.want(http.StatusOK, "GET", "/trash", confined); !strings.Contains(a.text, ">"+home+"/b<") {
		r.Errorf("the trash has: %s", a.text)
	}
	r.submit(confined, "/restore"+home+"/.Trash/Current"+home+"/b", url.Values{})
	r.submit(confined, "/delete"+home+"/b", url.Values{"how": {"forever"}})
	r.submit(confined, "/restore"+home+"/.snapshot/s/a", url.Values{})
	if content, err := machine.ReadFile(ctx, home+"/a"); len(content) != 100_000 {
		r.Errorf("%d bytes are restored: %v", len(content), err)
	}
	for _, change := range [][]string{{"=rename\t", home + "/a\t"}, {"=rename\t", "/Current"}, {"=remove\t", home + "/b\t"}, {"=link\t", home + "/a\t"}} {
		r.awaitAudit(append(change, "\tugi=1800\t", "\tkey="+key.ID)...)
	}

	// The leader names no directory to this gateway, and hides the use of a quota above the key's.
	r.must(r.admin.Admin().SetQuota(ctx, home, client.QuotaChange{Space: new(int64(310_000))}))
	r.must(r.admin.Admin().SetQuota(ctx, "/user", client.QuotaChange{Names: new(int64(1000))}))
	if a := r.want(http.StatusOK, "GET", "/files"+home, confined); !strings.Contains(a.text, "(96 %)") || !strings.Contains(a.text, " names left") {
		r.Errorf("the directory's page has: %s", a.text)
	}
	r.serve(Config{Cluster: r.g.cfg.Cluster, HTTPS: &HTTPS{Dir: r.TempDir()}, S3: S3{Listen: "127.0.0.1:0"}}) // it polls at once
	whole := r.key(machine, client.KeyOptions{})
	signIn := cookie(r.signIn(keyForm(whole)))
	for tick := time.Tick(100 * time.Millisecond); !strings.Contains(r.ask("GET", "/", signIn).text, "at 96 % of its space"); <-tick {
	}

	if a := r.want(http.StatusOK, "GET", "/keys", signIn); !strings.Contains(a.text, key.ID) || !strings.Contains(a.text, r.g.S3URL()) {
		r.Errorf("the page of keys has: %s", a.text)
	}
	r.submit(signIn, "/revoke/"+key.ID, url.Values{})
	r.awaitAudit("=removekey\t", key.ID, "\tugi=1800\t")

	// The gateway still has the sign-in of a revoked key in its cache.
	spared := r.key(machine, client.KeyOptions{})
	_, err = machine.AccessKeys().Revoke(ctx, whole.ID)
	r.must(err)
	r.ask("POST", "/revoke/"+spared.ID, signIn)
	if keys, err := machine.AccessKeys().List(ctx, client.ListKeysOptions{}); len(keys) != 1 || keys[0].ID != spared.ID {
		r.Errorf("the remaining keys are %+v: %v", keys, err)
	}
}
