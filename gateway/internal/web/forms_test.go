package web

import (
	"errors"
	"html"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/bubble"
	"dfs/internal/suite"
)

var (
	postForms  = regexp.MustCompile(`(?s)<form [^>]*method="post" action="([^"]*)">(.*?)</form>`)
	formFields = regexp.MustCompile(`<input type="hidden" name="(\w+)" value="([^"]*)">`)
	buttons    = regexp.MustCompile(`<button[^>]*?(?: name="(\w+)" value="([^"]*)")?>([^<]*)</button>`)
)

// press submits the form of a page that has a button. typed holds alternating names and values.
func (v *browser) press(page answer, label string, typed ...string) answer {
	v.t.Helper()
	for _, f := range postForms.FindAllStringSubmatch(page.Body.String(), -1) {
		for _, b := range buttons.FindAllStringSubmatch(f[2], -1) {
			if b[3] != label {
				continue
			}
			values := url.Values{}
			for _, m := range append(formFields.FindAllStringSubmatch(f[2], -1), b) {
				if m[1] != "" {
					values.Set(m[1], html.UnescapeString(m[2]))
				}
			}
			for i := 0; i < len(typed); i += 2 {
				values.Set(typed[i], typed[i+1])
			}
			return v.post(html.UnescapeString(f[1]), values.Encode())
		}
	}
	v.t.Fatalf("no button %q in: %.3000s", label, page.words())
	return answer{}
}

func (v *browser) post(target, form string) answer {
	return v.do(http.MethodPost, target, strings.NewReader(form), "Content-Type", "application/x-www-form-urlencoded")
}

// follow gets the first link of a page that contains a substring.
func (v *browser) follow(page answer, part string) answer {
	v.t.Helper()
	links := page.links(part)
	if len(links) == 0 {
		v.t.Fatalf("no link to %s in: %.3000s", part, page.words())
	}
	return v.get(links[0])
}

// put writes a file of ann's.
func (s site) put(name, content string) {
	s.Helper()
	s.must(s.ann.FS.WriteFile(s.ctx, s.dir+"/"+name, []byte(content), 0o644))
}

func (s site) setTrash(interval string) {
	s.Helper()
	s.must(s.root.Admin().SetSettings(s.ctx, map[string]string{"trash_interval": interval}))
}

func (s site) snapshot(name string) {
	s.Helper()
	_, err := s.root.CreateSnapshot(s.ctx, s.dir, name)
	s.must(err)
}

const conflict = http.StatusConflict

func siteWithHome(t *testing.T) site {
	_, root := startCluster(t, 1)
	s := newSite(t, root, "/d")
	s.must(errors.Join(root.MkdirAll(s.ctx, "/user/ann", 0o755), root.Chown(s.ctx, "/user/ann", 1000, 1000)))
	return s
}

func TestForms(t *testing.T) {
	suite.Long(t)
	for name, test := range map[string]func(site){
		"rename": renames, "delete": deletesForGood, "trash": usesTrash, "restore": restoresFiles,
		"tree": restoresTrees, "limits": formsOfLimitedKeys, "names": oddNamesInForms, "warnings": showsRestoreWarnings,
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) { test(siteWithHome(t)) })
		})
	}
}

func renames(s site) {
	v := s.ann
	s.put("a", "first")
	s.put("b", "second")
	form := v.follow(v.get("/files/d/a"), "/rename/").is(ok, "a file of 5 B")
	for _, name := range []string{"", "..", "x/y", "a", strings.Repeat("x", 256), strings.Repeat("x", 5000)} {
		v.press(form, "Rename", "name", name).is(http.StatusBadRequest, "It was not renamed")
	}
	s.bob.press(form, "Rename", "name", "c").is(http.StatusForbidden, "It was not renamed")
	question := v.press(form, "Rename", "name", "b").is(conflict, "Replace the existing file?", "/d/b is a file of 6 B", "for good")
	s.put("b", "changed")
	question = v.press(question, "Replace").is(conflict, "has changed", "a file of 7 B")
	s.has([]byte("first"), "a", "b")
	v.then(v.press(question, "Replace")).is(ok, "Renamed.")
	s.has([]byte("first"), "b")

	s.put("a", "another file")
	v.press(form, "Rename", "name", "c").is(conflict, "has changed")
	s.must(errors.Join(v.FS.Symlink(s.ctx, "b", "/d/link"), v.FS.Mkdir(s.ctx, "/d/sub", 0o755), v.FS.Link(s.ctx, "/d/b", "/d/twin")))
	for from, to := range map[string]string{"link": "b", "b": "sub", "sub": "b", "twin": "b"} {
		old, err := v.FS.Lstat(s.ctx, "/d/"+to)
		s.must(err)
		v.press(v.get("/rename/d/"+from), "Rename", "name", to, "replace", fingerprint(old)).is(conflict, "already exists").lacks("Replace")
	}
	v.then(v.press(v.get("/rename/d/link").is(ok, "a symbolic link to “b”"), "Rename", "name", "c")).is(ok, "c → b")
}

func deletesForGood(s site) {
	v := s.ann
	s.put("a", "first")
	form := v.follow(v.get("/files/d/a"), "/delete/").is(ok, "Delete it for good?", "trash is off")
	v.post("/delete/d/a", "how=forever").is(conflict)
	v.press(form, "Delete for good", "how", "").is(conflict, "trash is off")
	s.bob.press(form, "Delete for good").is(http.StatusForbidden, "It was not deleted")
	s.put("a", "changed")
	form = v.press(form, "Delete for good").is(conflict, "has changed", "7 B")
	s.has([]byte("changed"), "a")
	v.then(v.press(form, "Delete for good")).is(ok, "Deleted for good.", "This directory is empty")
	v.press(form, "Delete for good").is(http.StatusNotFound)

	s.must(errors.Join(v.FS.MkdirAll(s.ctx, "/d/sub/below", 0o755), v.FS.Symlink(s.ctx, "sub", "/d/link")))
	s.put("sub/below/f", "abc")
	v.press(v.follow(v.get("/files/d/link"), "/delete/").is(ok, "a symbolic link"), "Delete for good").is(http.StatusSeeOther)
	_, err := s.root.CreateSnapshot(s.ctx, "/d/sub", "s")
	s.must(err)
	v.get("/files/d/sub/.snapshot/s/below").is(ok).lacks("/delete/", "/rename/")
	v.get("/delete/d/sub/.snapshot/s/below").is(http.StatusForbidden, "read-only")
	v.press(v.get("/delete/d/sub").is(ok, "and everything in it", "3 B in 1 file"), "Delete for good").is(conflict, "has snapshots")
	s.must(s.root.DeleteSnapshot(s.ctx, "/d/sub", "s"))
	v.press(v.get("/delete/d/sub"), "Delete for good").is(http.StatusSeeOther)
	s.has(nil)
	v.get("/delete/").is(http.StatusBadRequest, "top directory")
}

func usesTrash(s site) {
	v := s.ann
	s.setTrash("24h")
	v.get("/trash").is(ok, "at least 1 day", "Your trash is empty")
	s.must(v.FS.Mkdir(s.ctx, "/d/sub", 0o755))
	s.put("sub/a", "first")
	form := v.get("/delete/d/sub/a").is(ok, "Move it to the trash?", "at least 1 day")
	v.follow(form, "?forever").is(ok, "Delete it for good?")

	// A move that cannot happen never becomes a deletion.
	s.setTrash("0s")
	v.press(form, "Move to the trash").is(conflict, "It was not moved to the trash", "trash is off")
	s.setTrash("24h")
	s.put("../user/ann/.Trash", "")
	v.press(form, "Move to the trash").is(conflict, "the trash needs a directory there")
	s.must(v.FS.Remove(s.ctx, "/user/ann/.Trash"))

	v.then(v.press(form, "Move to the trash")).is(ok, "Moved to the trash.", "This directory is empty")
	until := date(time.Now().Add(24 * time.Hour))
	list := v.follow(v.get("/files/d/sub/a").is(http.StatusNotFound), "/trash").is(ok, "/d/sub/a 5 B", until)
	page := v.follow(list, "Current/d/sub/a").is(ok, "This is in your trash", until)
	v.follow(page, "/delete/").is(ok, "for good?", "part of your trash")
	v.get("/delete/user/ann").is(ok, "for good?", "contains your trash")
	s.bob.get("/trash").is(ok, "Your trash is empty")

	form = v.follow(list, "/restore/").is(ok, "Restore it to /d/sub/a?")
	s.put("sub/a", "newer")
	question := v.press(form, "Restore").is(conflict, "It was not restored", "Replacing it deletes it for good")
	v.then(v.press(question, "Replace")).is(ok, "Restored.")
	v.get("/trash").is(ok, "Your trash is empty")

	// The missing directory may have been private.
	v.press(v.get("/delete/d/sub/a"), "Move to the trash").is(http.StatusSeeOther)
	s.must(errors.Join(v.FS.Remove(s.ctx, "/d/sub"), v.FS.Symlink(s.ctx, "/user/ann", "/d/sub")))
	const restore = "/restore/user/ann/.Trash/Current/d/sub/a"
	v.press(form, "Restore").is(conflict, "A symbolic link leads this path to “/user/ann/a”")
	s.must(v.FS.Remove(s.ctx, "/d/sub"))
	v.then(v.press(v.get(restore), "Restore")).is(ok, "a 5 B", "group staff no access others no access")
	s.dir = "/d/sub"
	s.has([]byte("first"), "a")
	v.get("/restore/d/sub/a").is(http.StatusBadRequest, "neither in a snapshot nor in your trash")
}

func restoresFiles(s site) {
	v, content := s.ann, string(random(100_000))
	s.must(v.FS.Mkdir(s.ctx, "/d/sub", 0o750))
	s.put("sub/a", content)
	s.snapshot("s")
	s.put("sub/a", "newer")
	v.get("/files/d/.snapshot/s/sub/a").is(ok, "dfs snapshot restore -f /d/.snapshot/s/sub/a", "Restore…")
	const restore = "/restore/d/.snapshot/s/sub/a"
	v.post(restore, "").is(conflict, "It was not restored")
	form := v.follow(v.get("/snapshots/d/sub/a"), "/restore/").is(ok, "Restore it to /d/sub/a?", "97.7 KiB", "is now a file of 5 B")
	s.bob.press(form, "Replace").is(http.StatusForbidden)
	s.put("sub/a", "newest")
	form = v.press(form, "Replace").is(conflict, "has changed")
	for range maxConcurrentRestores {
		v.d.restores <- struct{}{}
	}
	v.press(form, "Replace").is(http.StatusTooManyRequests, "busy")
	<-v.d.restores
	s.dir = "/d/sub"
	s.has([]byte("newest"), "a")
	v.then(v.press(form, "Replace")).is(ok, "Restored.")
	s.has([]byte(content), "a")

	s.must(v.FS.RemoveAll(s.ctx, "/d/sub"))
	v.then(v.press(v.get(restore), "Restore")).is(ok, "group staff list, enter others no access")
	v.press(v.get(restore+"?to=/d/sub/copy"), "Restore").is(http.StatusSeeOther)
	for _, to := range []string{"copy", "/d/../x", "/d/%00"} {
		v.post(restore+"?to="+to, "").is(http.StatusBadRequest)
	}
	s.has([]byte(content), "a", "copy")
}

func restoresTrees(s site) {
	v := s.ann
	s.put("a", "first")
	s.put("b", "second")
	s.snapshot("s")
	s.put("a", "changed")
	s.put("c", "new")
	s.must(v.FS.Remove(s.ctx, "/d/b"))
	form := func() answer {
		return v.get("/restore/d/.snapshot/s").is(ok, "That directory exists", "resets the permissions")
	}
	v.then(v.press(form(), "Restore missing files")).is(ok, "Restored. It kept 1 existing file.")
	s.has([]byte("changed"), "a", "b", "c")
	s.must(errors.Join(v.FS.Remove(s.ctx, "/d/b"), v.FS.Mkdir(s.ctx, "/d/b", 0o755)))
	v.press(form(), "Also replace changed files").is(conflict, "Parts of it may have been restored", "left out", "/d/b")
	s.has([]byte("first"), "a", "b", "c")
}

// The page said only "Restored.", whatever the restore had left out or reopened.
func showsRestoreWarnings(s site) {
	v := s.ann
	s.mkdir("x", 0o750)
	s.put("x/f", "")
	s.must(s.root.Admin().SetQuota(s.ctx, "/d/x", client.QuotaChange{Names: new(int64(9))}))
	s.snapshot("s")
	s.must(errors.Join(v.FS.RemoveAll(s.ctx, "/d/x"), v.FS.Mkdir(s.ctx, "/d/x", 0o755)))
	const restore = "/restore/d/.snapshot/s/x"
	v.press(v.get(restore), "Restore missing files").is(ok, "Restored.", "/d/x: its quota (9 names) was not restored", "only for their owners")
	s.must(v.FS.Chmod(s.ctx, "/d/x", 0o700))
	v.press(v.get(restore), "Also replace changed files").is(ok, "/d/x: more users can read it")
}

func formsOfLimitedKeys(s site) {
	v := s.ann
	s.setTrash("24h")
	s.put("a", "first")
	s.snapshot("s")
	forms := []answer{v.get("/rename/d/a"), v.get("/delete/d/a"), v.get("/restore/d/.snapshot/s/a?to=/d/b")}
	v.ReadOnly = true
	for i, label := range []string{"Rename", "Move to the trash", "Restore"} {
		v.press(forms[i], label, "name", "b").is(http.StatusForbidden, "read-only")
	}
	for _, page := range []string{"/files/d", "/files/d/a", "/snapshots/d/a", "/files/d/.snapshot/s/a"} {
		v.get(page).is(ok).lacks("/rename/", "/delete/", "/restore/")
	}
	v.ReadOnly, v.Path = false, "/d"
	v.get("/files/d").is(ok).lacks("/trash", "/delete/")
	v.get("/trash").is(http.StatusForbidden, "excludes your trash")
	v.press(forms[1], "Move to the trash").is(conflict, "excludes your trash", "Delete it for good?")
	v.post("/restore/d/.snapshot/s/a?to=/user/ann/a", "").is(http.StatusForbidden, "limited to /d")
	v.get("/delete/d").is(http.StatusBadRequest)
	s.has([]byte("first"), "a")
}

// oddNamesInForms takes each name through every form, and shows it on every page that lists paths.
func oddNamesInForms(s site) {
	v := s.ann
	s.setTrash("24h")
	v.d.cfg.Cluster = s.root
	for _, name := range []string{`"><img src=x onerror='alert(1)'>`, "a\r\nb\x1b[31m", "\u202e\xff", "%2F?a#b&c+d;e "} {
		shown := func(a answer) answer {
			s.Helper()
			return a.is(a.Code, text(name)).lacks("<img src=x", "\r", "\x1b", "\u202e", "\xff", "ZgotmplZ")
		}
		leaves := func(a answer) { s.Helper(); shown(v.then(a).is(ok)) }
		s.dir = "/d/" + name
		dir := "/d/" + url.PathEscape(name)
		file := dir + "/" + url.PathEscape(name)
		s.must(v.FS.Mkdir(s.ctx, s.dir, 0o755))
		s.put(name, "old")
		s.put("new", name)
		s.snapshot(strings.ToValidUTF8(strings.Map(func(r rune) rune { return max(r, '!') }, name), ""))
		leaves(v.press(shown(v.press(v.get("/rename"+dir+"/new"), "Rename", "name", name)), "Replace"))
		shown(v.get("/rename" + file))
		leaves(v.press(shown(v.get("/delete"+file)), "Move to the trash"))
		leaves(v.press(shown(v.follow(shown(v.get("/trash")), "/restore/")), "Restore"))
		s.has([]byte(name), name)
		leaves(v.press(shown(v.follow(shown(v.get("/snapshots"+file)), "/restore/")), "Replace"))
		s.has([]byte("old"), name)

		s.must(s.root.Admin().SetQuota(s.ctx, s.dir, client.QuotaChange{Names: new(int64(2))}))
		s.must(s.root.Admin().ScheduleSnapshots(s.ctx, s.dir, time.Hour, 1))
		s.must(v.FS.Admin().SetExpiry(s.ctx, s.dir, []client.ExpiryClause{{Prefix: strings.ToValidUTF8(name, ""), Age: time.Hour}}, client.ExpiryOptions{TrashUser: "ann"}))
		v.d.monitor.poll(s.ctx)
		for _, page := range []string{"/", "/quotas", "/usage" + dir, "/files" + dir} {
			shown(v.get(page).is(ok))
		}
		name = strings.ToValidUTF8(name, "")
		k, _, err := v.FS.AccessKeys().Create(s.ctx, client.KeyOptions{Name: name, Path: s.dir, Life: time.Hour})
		s.must(err)
		shown(v.follow(shown(v.get("/keys")), "/revoke/"+k.ID))
	}
}
