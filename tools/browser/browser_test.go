// Package browser tests the web page with Chromium, against real processes: `make check
// ONLY=TestBrowser`.
package browser

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/cdproto/browser"
	"github.com/chromedp/chromedp"
)

type css = chromedp.CSS

// oddNames maps file names to the text that a page shows for them; "" means unchanged.
var oddNames = map[string]string{
	`<img src=x onerror="alert(1)">.html`: "",
	"a\nb\x1b[31m":                        `a\x0ab\x1b[31m`,
	"report\u202efdp.exe":                 `report\u202efdp.exe`,
	"caf\xe9":                             `caf\xe9`,
	strings.Repeat("n", 255):              "",
	"%2F":                                 "",
	"%2e%2e":                              "",
}

// TestVisit runs all steps in one session, because a cluster and a browser are slow to start.
func TestVisit(t *testing.T) {
	if *dfsPath == "" {
		t.Fatal("-dfs is missing: 'make check ONLY=TestBrowser' passes the flags")
	}
	must(t, os.MkdirAll(*outDir, 0o755))
	c, w := startCluster(t), startBrowser(t)
	content := make([]byte, 3<<20)
	rand.Read(content)
	c.local("data/climate.nc", content)
	for name := range oddNames {
		c.local("data/"+name, []byte(name))
	}
	c.local("data/notes.txt", []byte(notes+strings.Repeat("2026-01-02 15:04:05 INFO a line of a log that is too long for a telephone\n", 1000)+"the end"))
	c.dfs("put", "-r", "data", "/data")

	signIn(w, c)
	w.inspect("overview")
	holder := findFile(w, c, content)

	// One window stays on the overview while a chunkserver dies, and the other continues.
	onCall := w.another()
	onCall.do(chromedp.Navigate(c.Gateway))
	before := eval[string](onCall, `
		document.querySelector("#servers tbody a").focus();
		getSelection().selectAllChildren(document.querySelector(".glance dd"));
		window.focused = document.activeElement;
		String(getSelection())`)
	c.dfs("admin", "settings", "set", "dead_after=5s")
	c.dfs("local", "kill", c.Nodes[holder].Name)
	meetNames(w, c)
	upload(w, c, content)
	sortAndPreview(w, c)
	otherPages(w, c)
	deleteAndRestore(w, c)
	restoreVersion(w, c)
	createKey(w, c)
	revokeKey(w, c)
	uploadFromSite(w, c)

	dead := c.Nodes[holder].Address
	onCall.sees("#verdict", "1 chunkserver dead ("+dead+")")
	if !eval[bool](onCall, `document.activeElement === focused && String(getSelection()) === %s`, before) {
		t.Error("refreshing has taken the focus or the selection away")
	}
	onCall.sees("#problems", "dfs admin forget "+dead)
	onCall.sees("#servers tbody tr", dead+"dead")
	onCall.inspect("overview-trouble")
	_, err := chromedp.CallBrowser(w.ctx, browser.SetPermission, browser.SetPermissionParams{
		Permission: &browser.PermissionDescriptor{Name: "clipboard-read"}, Setting: browser.PermissionSettingGranted,
	})
	must(t, err)
	eval[bool](onCall, `window.told = new Promise((tell) => {
		new MutationObserver((changes) => tell(changes[0].addedNodes[0]?.textContent)).observe(document.querySelector("#said"), {childList: true});
	}); true`) // the message appears only briefly
	onCall.do(chromedp.SendKeys(css(".command:last-child .copy"), "\r"))
	if got := eval[string](onCall, `told`); got != "Copied." {
		t.Errorf("the page says %q", got)
	}
	if got := eval[string](onCall, `navigator.clipboard.readText()`); got != "dfs admin forget "+dead {
		t.Errorf("the clipboard has %q", got)
	}
	w.do(chromedp.Navigate(c.Gateway))
	w.press(w.find(dead), http.StatusOK)
	w.inspect("chunkserver-dead")

	w.press(`nav a[href="/events"]`, http.StatusOK)
	w.sees("#events", "Chunkserver "+dead+" is dead")

	withoutScript(w, c)
	withoutQuorum(w, c)
	c.dfs("local", "kill", c.Nodes[slices.IndexFunc(c.Nodes, func(n node) bool { return n.Role == "gateway" })].Name)
	eval[bool](onCall, `refresh().then(() => true)`)
	onCall.sees("#trouble", "The gateway is not responding")
	onCall.inspect("overview-frozen")
	inlineScript(onCall)
}

func signIn(w *window, c *cluster) {
	w.do(chromedp.Navigate(c.Gateway + "/servers"))
	w.sees("h1", "Sign in")
	w.inspect("sign-in")
	w.do(chromedp.Navigate("about:blank"))
	eval[string](w, `location.href = %s`, c.link())
	w.sees("#verdict", "4 chunkservers")
	for _, entry := range run(w, chromedp.NavigationEntries()).Entries {
		if strings.Contains(entry.URL, "#") {
			w.Errorf("the history has %s", entry.URL)
		}
	}
}

// findFile navigates to a file, downloads it, and returns the index of a node that has a replica.
func findFile(w *window, c *cluster, content []byte) (holder int) {
	w.press(`nav a[href="/files/"]`, http.StatusOK)
	w.press(w.find("data"), http.StatusOK)
	w.inspect("directory")
	w.press(w.find("climate.nc"), http.StatusOK)
	w.inspect("file")
	replicas := eval[[]string](w, `[...document.querySelectorAll("#chunks .tag")].map((tag) => tag.textContent)`)
	shell := string(c.dfs("fileinfo", "/data/climate.nc"))
	if len(replicas) != 3 {
		w.Fatalf("the replicas are %q", replicas)
	}
	for _, r := range replicas {
		addr, state, _ := strings.Cut(r, " ")
		if holder = slices.IndexFunc(c.Nodes, func(n node) bool { return n.Address == addr }); holder < 0 || state != "valid" || !strings.Contains(shell, addr) {
			w.Fatalf("the page has the replica %q, and the shell says\n%s", r, shell)
		}
	}
	if got := w.download("#download"); !bytes.Equal(got, content) {
		w.Errorf("%d bytes are downloaded, which are not the file's %d", len(got), len(content))
	}
	return holder
}

func meetNames(w *window, c *cluster) {
	for name, shown := range oddNames {
		if shown == "" {
			shown = name
		}
		w.do(chromedp.Navigate(c.Gateway + "/files/data"))
		w.press(w.find(shown), http.StatusOK)
		w.sees("h1", shown)
		if got := w.download("#download"); string(got) != name {
			w.Errorf("%q is downloaded as %q", name, got)
		}
	}
	w.do(chromedp.Navigate(c.Gateway+"/files/data"), chromedp.SendKeys(css("#name"), ".."))
	w.press("#mkdir button", http.StatusBadRequest)
	w.sees("#outcome", "cannot be the name")
}

func upload(w *window, c *cluster, content []byte) {
	w.do(chromedp.SendKeys(css("#name"), "new"))
	w.press("#mkdir button", http.StatusOK)
	const name = `a "b" %22 ü`
	send := func(content []byte) {
		w.do(chromedp.SetUploadFiles(css("#files"), []string{c.local(name, content), c.local("empty", nil)}))
	}
	send(content)
	w.press("#upload button", http.StatusOK)
	w.sees("#outcome", "Stored 2 files")
	send(bytes.Repeat(content, 8)) // the refusal comes before the browser sends them
	w.do(chromedp.Click(css("#upload button")))
	w.sees("#outcome", "Nothing was stored, because of “"+name+"”. The name already exists")
	w.inspect("upload-refused")
	if !bytes.Equal(c.dfs("cat", "/data/new/"+name), content) {
		w.Error("the file is not the one that was uploaded first")
	}
	send([]byte("second"))
	w.do(chromedp.Click(css("[name=replace]")))
	w.press("#upload button", http.StatusOK)
	if got := c.dfs("cat", "/data/new/"+name); string(got) != "second" {
		w.Errorf("the file was not replaced: it has %d bytes", len(got))
	}
}

func otherPages(w *window, c *cluster) {
	for name, path := range map[string]string{"usage": "/usage/data", "activity": "/activity", "not-found": "/files/nothing"} {
		w.do(chromedp.Navigate(c.Gateway + path))
		w.inspect(name)
	}
	w.press(`nav a[href="/servers"]`, http.StatusOK)
	w.inspect("servers")
	w.press("#servers tr:last-child a", http.StatusOK)
	w.inspect("chunkserver")
	w.press(`nav a[href="/servers"]`, http.StatusOK)
	w.press("#masters a", http.StatusOK)
	w.inspect("master")
}

// withoutScript disables JavaScript, signs in with a pasted link and with a key, and uploads.
func withoutScript(w *window, c *cluster) {
	w.setScript(false)
	signOut := func() {
		w.press("header button", http.StatusOK)
		w.do(chromedp.Navigate(c.Gateway + "/files/data/new"))
	}
	signOut()
	w.do(chromedp.SetValue(css("#code"), c.link()))
	w.press("#by-link .row button", http.StatusOK)
	const name = `c "d" \ ü`
	w.do(chromedp.SetUploadFiles(css("#files"), []string{c.local(name, []byte("plain"))}))
	w.press("#upload button", http.StatusOK)
	if got := c.dfs("cat", "/data/new/c*"); string(got) != "plain" || w.find(name) == "" {
		w.Errorf("without script %q is stored", got)
	}

	signOut()
	var key struct{ ID, Secret string }
	must(w.T, json.Unmarshal(c.dfs("key", "new", "--read-only", "--path", "/data", "--json"), &key))
	w.do(chromedp.SetValue(css("#key"), key.ID), chromedp.SetValue(css("#secret"), key.Secret))
	w.press("#by-key button", http.StatusOK)
	if text := eval[string](w, `document.body.innerText`); !strings.Contains(text, "limited to /data, read-only") || !strings.Contains(text, name) || strings.Contains(text, "Upload") || strings.Contains(text, "Copy") {
		w.Errorf("a key that reads gets, without script:\n%s", text)
	}
}

// inlineScript checks that the content security policy blocks an inline script, and that the test
// notices policy violations.
func inlineScript(w *window) {
	if eval[bool](w, `
		document.body.append(Object.assign(document.createElement("script"), {textContent: "window.ran = true"}));
		window.ran === true`) {
		w.Fatal("a script in the page has run")
	}
	select {
	case text := <-w.complaints:
		if !strings.Contains(text, "inline script") {
			w.Errorf("the console says: %s", text)
		}
	case <-time.After(patience):
		w.Error("the console has not complained")
	}
}
