package web

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"dfs/client"
	"dfs/internal/bubble"
	"dfs/internal/wording"
	"dfs/testcluster"
)

// site is a front end with a cluster, and a directory that belongs to ann.
type site struct {
	*testing.T
	ctx      context.Context
	root     *client.Client
	ann, bob *browser
	dir      string
}

func (s site) must(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

func startCluster(t *testing.T, masters int) (*testcluster.Cluster, *client.Client) {
	return startClusterWith(t, testcluster.Config{MasterCount: masters})
}

func startClusterWith(t *testing.T, cfg testcluster.Config) (*testcluster.Cluster, *client.Client) {
	cfg.Dir, cfg.Chunkservers, cfg.Client = t.TempDir(), 3, func(c *client.Config) { c.LoginDir = t.TempDir() }
	c, err := testcluster.Start(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	tree, err := c.Client(t.Context(), "gateway")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = tree.Close() })
	return c, tree.As(client.Caller{})
}

func newSite(t *testing.T, root *client.Client, dir string) site {
	d := newFrontEnd(reporterOf(root))
	s := site{t, t.Context(), root, browseAs(t, d, root, 1000), browseAs(t, d, root, 1001), dir}
	s.must(root.Mkdir(s.ctx, dir, 0o755))
	s.must(root.Chown(s.ctx, dir, 1000, 1000))
	return s
}

func random(n int) []byte {
	p := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{}).Read(p) // it never fails
	return p
}

// has checks the names in the directory, and the content of the first.
func (s site) has(content []byte, names ...string) {
	s.Helper()
	all, err := s.root.ReadDir(s.ctx, s.dir)
	s.must(err)
	if !slices.EqualFunc(all, names, func(i *client.FileInfo, name string) bool { return i.Name() == name }) {
		s.Fatalf("the directory has %v, want %q", all, names)
	}
	if len(names) > 0 {
		if got, err := s.root.ReadFile(s.ctx, s.dir+"/"+names[0]); err != nil || !bytes.Equal(got, content) {
			s.Fatalf("%s has %d bytes, and not the %d that it should: %v", names[0], len(got), len(content), err)
		}
	}
}

// Parts of a form, as browsers write them.

const formEnd = "--cut--\r\n"

func field(name, value string) string {
	return "--cut\r\nContent-Disposition: form-data; name=\"" + name + "\"\r\n\r\n" + value + "\r\n"
}

func attached(name string, content []byte) string {
	return field(`file"; filename="`+name, string(content))
}

func (v *browser) upload(dir string, body ...io.Reader) answer {
	return v.do(http.MethodPost, "/upload"+dir, io.MultiReader(body...), "Content-Type", "multipart/form-data; boundary=cut")
}

func (v *browser) send(dir string, parts ...string) answer {
	return v.upload(dir, strings.NewReader(strings.Join(parts, "")+formEnd))
}

func (v *browser) mkdir(dir, name string) answer {
	return v.post("/mkdir"+dir, "name="+url.QueryEscape(name))
}

// then follows a redirect.
func (v *browser) then(a answer) answer {
	v.t.Helper()
	return v.get(a.is(http.StatusSeeOther).Header().Get("Location"))
}

// meanwhile is an empty part of a body that runs a function when it is read.
type meanwhile func()

func (m meanwhile) Read([]byte) (int, error) { m(); return 0, io.EOF }

func TestFiles(t *testing.T) {
	c, root := startCluster(t, 1)
	other, err := c.Client(t.Context(), "other")
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	for name, test := range map[string]func(site){
		"names": oddNames, "pages": pagesOfNames, "rights": permissionsApply, "limits": limitsOfKey, "replace": replaces,
		"download": func(s site) { downloads(s, other.As(client.Caller{})) },
		"chunks":   pagesOfChunks, "upload": uploads, "cut": abortedUploads, "mkdir": newDirectories, "usage": usage,
	} {
		t.Run(name, func(t *testing.T) { test(newSite(t, root, "/"+name)) })
	}
}

func oddNames(s site) {
	for i, name := range []string{
		`<img src=x onerror="alert(1)">`, "a\nb\x1b[31m", "\u202etxt.exe", "\xff\xfe", strings.Repeat("ü", 127) + "x",
		"...", "%2F", "%2e%2e", "a?b#c&d+e;f", `a\b'`, " ", "javascript:x",
	} {
		dir := fmt.Sprint(s.dir, "/", i)
		s.ann.mkdir(s.dir, fmt.Sprint(i))
		page := s.ann.then(s.ann.mkdir(dir, name)).is(ok, text(name), "This directory is empty")
		page = s.ann.then(s.ann.do(http.MethodPost, page.links("/upload/")[0],
			strings.NewReader(field("name", url.PathEscape(name))+attached("file", []byte(name))+formEnd),
			"Content-Type", "multipart/form-data; boundary=cut")).is(ok, "Stored 1 file")
		if got, err := s.root.ReadFile(s.ctx, dir+"/"+name+"/"+name); string(got) != name {
			s.Errorf("%q has %q: %v", name, got, err)
		}
		links := page.links("/files/")
		file := s.ann.get(links[len(links)-1]).is(ok, text(name), "dfs get "+wording.QuoteOperand(dir+"/"+name+"/"+name))
		for _, a := range []answer{page, file, s.ann.get("/usage"+dir).is(ok, text(name)), s.ann.mkdir(dir, name).is(http.StatusConflict)} {
			a.lacks("<img src=x", "\x1b", "\u202e", "\xff", "ZgotmplZ")
		}
		if got := s.ann.get(file.links("/download/")[0]); got.Body.String() != name {
			s.Errorf("%q is downloaded as %d %q", name, got.Code, got.Body)
		}
	}
}

func pagesOfNames(s site) {
	var b client.Batch
	for i := range 2 * entriesPerPage {
		if b.WriteFile(fmt.Sprintf("%s/%03d&\xff", s.dir, i), nil, 0o644); i%50 == 49 {
			s.must(s.root.Commit(s.ctx, &b))
			b = client.Batch{}
		}
	}
	first := s.ann.get("/files"+s.dir).is(ok, "000&", "199&", "Next page").lacks("200&amp;", "First page")
	s.ann.get(first.links("?after=")[0]).is(ok, "200&", "399&", "First page").lacks("199&amp;", "Next page")
	for _, from := range []string{"390", "390%26%FF"} {
		if n := len(s.ann.get("/files"+s.dir+"?from="+from).is(ok, "390&").links("/download/")); n != 10 {
			s.Errorf("%d names from %s on", n, from)
		}
	}
	s.ann.get("/files"+s.dir+"?from=z/%00"+strings.Repeat("z", 300)).is(ok, "There are no more entries")
}

func permissionsApply(s site) {
	ann, p := s.ann.FS, s.dir+"/f"
	s.must(ann.WriteFile(s.ctx, p, random(5000), 0o640))
	s.ann.get("/files"+p).is(ok, "ann (owner) read, write group staff read others no access", "Chunk locations")
	s.bob.get("/files"+p).is(ok, "You do not have permission to read").lacks("/download/", "Chunk locations")
	s.bob.get("/download" + p).is(http.StatusForbidden)
	s.must(ann.SetACL(s.ctx, p, []client.ACLEntry{
		{Tag: client.ACLOwner, Perm: 6},
		{Tag: client.ACLUser, ID: 1001, Perm: 6},
		{Tag: client.ACLOwnerGroup},
		{Tag: client.ACLMask, Perm: 4},
		{Tag: client.ACLOther},
	}))
	s.bob.get("/files"+p).is(ok, "Download", "bob read (removed by the ACL mask: write) group staff no access", "Chunk locations")
	s.bob.get("/files"+s.dir).is(ok, "ann:staff rw-r-----+")
	s.bob.send(s.dir, attached("g", nil)).is(http.StatusForbidden, "“g” was not stored")
	s.bob.mkdir(s.dir, "g").is(http.StatusForbidden)
	s.has(random(5000), "f")

	s.must(ann.Symlink(s.ctx, "nowhere", s.dir+"/link"))
	s.must(ann.Mknod(s.ctx, s.dir+"/pipe", os.ModeNamedPipe|0o644, 0))
	s.bob.get("/files"+s.dir+"/link").is(ok, "The link cannot be followed", "symbolic link to nowhere")
	s.bob.get("/files"+s.dir+"/pipe").is(ok, "named pipe").lacks("/download/")
	s.bob.get("/files" + s.dir + "/none").is(http.StatusNotFound)
	s.must(ann.Chmod(s.ctx, s.dir, 0o700))
	s.bob.get("/files"+s.dir).is(http.StatusForbidden, "permission to list", "others no access").lacks("pipe")
	s.bob.get("/files" + p).is(http.StatusForbidden)
}

func limitsOfKey(s site) {
	s.ann.Path, s.ann.ReadOnly = s.dir, true
	for _, above := range []string{"/files", "/files/"} {
		s.ann.then(s.ann.get(above)).is(ok, s.dir, "This directory is empty").lacks("/upload/", "/mkdir/", `/files/"`)
	}
	s.ann.get("/files"+s.dir+"2").is(http.StatusForbidden, "Your access is limited to "+s.dir)
	s.ann.send(s.dir, attached("f", nil)).is(http.StatusForbidden)
	s.ann.mkdir(s.dir, "d").is(http.StatusForbidden)
	s.has(nil)
}

func downloads(s site, other *client.Client) {
	content, target := append([]byte("<html>"), random(mib)...), "/download"+s.dir+"/a.html"
	s.must(s.root.WriteFile(s.ctx, s.dir+"/a.html", content, 0o644))
	whole := s.ann.get(target)
	if h := whole.Header(); !bytes.Equal(whole.Body.Bytes(), content) || h.Get("Content-Type") != "application/octet-stream" ||
		h.Get("Content-Disposition") != attachment("a.html") {
		s.Errorf("%d bytes with %v", whole.Body.Len(), h)
	}
	rest := func() answer {
		return s.ann.get(target, "Range", "bytes=70000-", "If-Range", whole.Header().Get("ETag"))
	}
	if a := rest(); a.Code != http.StatusPartialContent || !bytes.Equal(a.Body.Bytes(), content[70000:]) ||
		a.Header().Get("Content-Range") != "bytes 70000-1048581/1048582" {
		s.Errorf("the rest: %d, %d bytes with %v", a.Code, a.Body.Len(), a.Header())
	}
	content[0]++
	f, err := other.OpenFile(s.ctx, s.dir+"/a.html", os.O_WRONLY, 0)
	s.must(err)
	_, err = f.Write(content[:1])
	if a := rest(); a.Code != ok || !strings.HasPrefix(a.Header().Get("ETag"), "W/") {
		s.Errorf("the rest of a file that has a writer: %d with %v", a.Code, a.Header())
	}
	s.must(errors.Join(err, f.Close()))
	if a := rest(); a.Code != ok || !bytes.Equal(a.Body.Bytes(), content) {
		s.Errorf("the rest of a file that has changed: %d, %d bytes", a.Code, a.Body.Len())
	}
	s.ann.get(target, "Range", "bytes=2000000-").is(http.StatusRequestedRangeNotSatisfiable)
	s.ann.get("/download"+s.dir).is(http.StatusBadRequest, "Only regular files")
}

func pagesOfChunks(s site) {
	f, err := s.root.CreateFile(s.ctx, s.dir+"/f", os.O_WRONLY, 0o644, client.CreateOptions{ChunkSize: mib})
	s.must(err)
	for _, index := range []int64{0, 19, 40} {
		_, err := f.WriteAt(random(5000), index*mib)
		s.must(err)
	}
	s.must(f.Close())
	page := s.ann.get("/files"+s.dir+"/f").is(ok, "chunks 0 to 19 of 41").lacks("under-replicated", "Previous")
	if n := len(page.links("/servers/")); n != 6 {
		s.Errorf("two chunks have %d replicas: %s", n, page.words())
	}
	page = s.ann.get(page.links("?chunk=")[0]).is(ok, "chunks 20 to 39", "is a hole")
	s.ann.get(page.links("?chunk=")[1]).is(ok, "chunks 40 to 40", "4.9 KiB", "valid").lacks("Next chunks")
	s.ann.get("/files"+s.dir+"/f?chunk=99999999999999999999").is(ok, "chunks 40 to 40")
	s.ann.get("/files"+s.dir+"/f?chunk=-1").is(ok, "chunks 0 to 19")
}

func uploads(s site) {
	large := random(mib + 1)
	s.ann.then(s.ann.send(s.dir, attached("a", large), attached(`b%22\`, nil))).is(ok, "Stored 2 files", "a 1 MiB", "ann:staff rw-r--r--")
	s.ann.send(s.dir, attached("c", nil), attached("a", nil), attached("d", nil)).is(http.StatusConflict,
		"Stored 1 file. “a” was not stored. The name already exists")
	s.has(large, "a", `b"\`, "c")
	s.must(s.root.Chmod(s.ctx, s.dir+"/a", 0o600))
	s.ann.then(s.ann.send(s.dir, field("replace", "yes"), attached("a", []byte("new")))).is(ok, "a 3 B", "rw-------")
	for _, name := range []string{"", "..", "../x", "x/y", strings.Repeat("x", 256)} {
		s.ann.send(s.dir, attached(name, nil)).is(http.StatusBadRequest)
	}
	s.ann.do(http.MethodPost, "/upload"+s.dir, strings.NewReader("x")).is(http.StatusBadRequest)
	s.ann.send(s.dir+"/a", attached("x", nil)).is(http.StatusNotFound)
	check := field("check", "yes")
	s.ann.send(s.dir, check, attached("d", nil), attached("e", nil)).is(http.StatusNoContent)
	s.ann.send(s.dir, check, field("replace", "yes"), attached("a", nil)).is(http.StatusNoContent)
	s.ann.send(s.dir, check, attached("d", nil), attached("a", nil)).is(http.StatusConflict, "Nothing was stored, because of “a”. The name already exists")
	s.bob.send(s.dir, check, attached("d", nil)).is(http.StatusForbidden)
	s.has([]byte("new"), "a", `b"\`, "c")
}

// replaces checks that the new file grants no access that the old one denied.
func replaces(s site) {
	const crew, strangers, bob = 1001, 7, 1001
	s.ann.User.Groups = []uint32{crew}
	s.ann.FS = s.root.As(s.ann.User)
	acl := func(group, other client.ACLPerm, named ...client.ACLEntry) []client.ACLEntry {
		return append(named, client.ACLEntry{Tag: client.ACLOwner, Perm: 4}, client.ACLEntry{Tag: client.ACLOwnerGroup, Perm: group},
			client.ACLEntry{Tag: client.ACLOther, Perm: other})
	}
	s.must(s.root.SetDefaultACL(s.ctx, s.dir, acl(7, 7, client.ACLEntry{Tag: client.ACLUser, ID: bob, Perm: 7})))
	p, content := s.dir+"/f", random(100_000)
	s.must(s.root.WriteFile(s.ctx, p, nil, 0o644))
	for _, c := range []struct {
		gid  int
		acl  []client.ACLEntry
		want string
	}{
		{crew, acl(6, 0), "ann (owner) read group crew read, write others no access"},
		{crew, acl(4, 4, client.ACLEntry{Tag: client.ACLUser, ID: bob}), "ann (owner) read bob no access group crew read others read"},
		{strangers, acl(6, 4), "ann (owner) read group staff read others read"},
		{strangers, acl(0, 4), "ann (owner) read group staff no access others no access"},
		{strangers, acl(4, 4, client.ACLEntry{Tag: client.ACLGroup, ID: crew}), "group staff no access group crew no access others no access"},
	} {
		s.must(errors.Join(s.root.Chown(s.ctx, p, 0, c.gid), s.root.SetACL(s.ctx, p, c.acl)))
		s.ann.send(s.dir, field("replace", "yes"), attached("f", content)).is(http.StatusSeeOther)
		s.ann.get("/files"+p).is(ok, c.want)
	}
	s.has(content, "f")

	replace := field("replace", "yes")
	s.ann.send(s.dir, replace, field("check", "yes"), attached("f", nil), attached("f", nil)).is(http.StatusConflict, "Nothing was stored", "Two of the files")
	s.ann.send(s.dir, replace, attached("f", content), attached("f", nil)).is(http.StatusConflict, "Stored 1 file", "Two of the files")
	s.has(content, "f")
	s.must(s.root.Symlink(s.ctx, "f", s.dir+"/link"))
	s.ann.send(s.dir, replace, attached("link", nil)).is(http.StatusConflict, "symbolic link")
}

// abortedUploads checks that a file has no name until it is complete, and does not take a name that
// another file has got meanwhile.
func abortedUploads(s site) {
	form := attached("a", random(100_000)) + formEnd
	half, rest := form[:50_000], form[50_000:]
	s.ann.upload(s.dir, strings.NewReader(half)).is(http.StatusBadRequest, "“a” was not stored")
	s.ann.upload(s.dir, strings.NewReader(half), iotest.ErrReader(io.ErrClosedPipe)).is(http.StatusBadRequest)
	s.ann.upload(s.dir, strings.NewReader(half), meanwhile(func() {
		if all, err := s.root.ReadDir(s.ctx, s.dir); len(all) > 0 || err != nil {
			s.Errorf("half-way there is %v: %v", all, err)
		}
		if err := s.root.WriteFile(s.ctx, s.dir+"/a", []byte("first"), 0o644); err != nil {
			s.Error(err)
		}
	}), strings.NewReader(rest)).is(http.StatusConflict, "The name already exists")
	s.ann.upload(s.dir, strings.NewReader(field("replace", "yes")+half)).is(http.StatusBadRequest)
	s.has([]byte("first"), "a")

	ctx, cancel := context.WithCancel(s.ctx)
	s.ann.ctx = ctx
	begin := strings.TrimSuffix(attached("b", []byte("whole")), "\r\n")
	if a := s.ann.upload(s.dir, strings.NewReader(begin), meanwhile(cancel), strings.NewReader("\r\n"+formEnd)); !strings.Contains(a.words(),
		"“b” may not have been stored") {
		s.Errorf("after a commit that was given up: %s", a.words())
	}
}

func newDirectories(s site) {
	for _, name := range []string{"", "..", "a/b", strings.Repeat("x", 256), strings.Repeat("x", 5000)} {
		s.ann.mkdir(s.dir, name).is(http.StatusBadRequest, "The directory was not created")
	}
	s.has(nil)
	s.ann.then(s.ann.mkdir(s.dir, "a")).is(ok, "ann (owner) list, modify, enter group staff list, enter")
	s.must(s.root.SetDefaultACL(s.ctx, s.dir, []client.ACLEntry{{Tag: client.ACLOwner, Perm: 7}, {Tag: client.ACLOwnerGroup, Perm: 7}, {Tag: client.ACLOther}}))
	s.ann.then(s.ann.mkdir(s.dir, "b")).is(ok, "group staff list, modify, enter others no access Default ACL for new entries owner")
}

func usage(s site) {
	counted := func(v *browser) answer {
		for {
			if a := v.get("/usage" + s.dir).is(ok); !strings.Contains(a.words(), "Continue the scan") {
				return a
			}
		}
	}
	ann := s.ann.FS
	s.must(ann.MkdirAll(s.ctx, s.dir+"/private/below", 0o700))
	s.must(ann.WriteFile(s.ctx, s.dir+"/private/below/f", random(30<<10), 0o644))
	s.must(ann.WriteFile(s.ctx, s.dir+"/open", random(10<<10), 0o644))
	s.must(ann.Symlink(s.ctx, "private", s.dir+"/link"))
	s.must(ann.Link(s.ctx, s.dir+"/private/below/f", s.dir+"/private/below/twin")) // a tree with hard links is walked
	s.ann.d.usage.page = 2
	var b client.Batch
	for i := range largestShown {
		b.WriteFile(fmt.Sprint(s.dir, "/small", i), random(1024), 0o644)
	}
	s.must(ann.Commit(s.ctx, &b))
	counted(s.ann).is(ok, "270 KiB of space 90 KiB in 53 files", "private/ 33 % 90 KiB 30 KiB 1 open 11 % 30 KiB", "All others 6 KiB 2 KiB 3")
	counted(s.bob).is(ok, "180 KiB of space 60 KiB in 52 files", "1 directory that you do not have permission to list")
	s.must(ann.Remove(s.ctx, s.dir+"/open"))
	counted(s.ann).is(ok, "270 KiB of space")
	s.ann.get("/usage" + s.dir + "?anew").is(http.StatusSeeOther)
	counted(s.ann).is(ok, "240 KiB of space")
	s.bob.get("/usage" + s.dir + "/private").is(http.StatusForbidden)
	kept := len(s.ann.d.usage.all)
	s.bob.get("/usage" + s.dir + "/missing").is(http.StatusNotFound)
	if n := len(s.ann.d.usage.all); n != kept || n != 1 {
		s.Errorf("%d counts are kept, and were %d before one of a missing path", n, kept)
	}

	// A walk stays within its memory budget and still finds everything.
	for i := range 30 {
		b = client.Batch{}
		b.Mkdir(fmt.Sprint(s.dir, "/private/", i), 0o755)
		b.WriteFile(fmt.Sprint(s.dir, "/private/", i, "/f"), nil, 0o644)
		s.must(ann.Commit(s.ctx, &b))
	}
	var walk usageWalk
	for walk.push(listing{dir: &walkedDir{name: s.dir}}); len(walk.pending) > 0; {
		if s.must(walk.step(s.ctx, ann, walkPage, 10*perName)); len(walk.pending) > 10 {
			s.Fatalf("%d listings wait", len(walk.pending))
		}
	}
	if listed, _ := walk.largest(); listed[0].Files != 31 || walk.held != 0 {
		s.Errorf("%+v, and %d bytes are held", listed[0], walk.held)
	}

	for i := range 6 { // their space used to wrap around
		s.must(ann.Truncate(s.ctx, fmt.Sprint(s.dir, "/private/", i, "/f"), 1<<60))
	}
	s.ann.get("/usage" + s.dir + "?anew").is(http.StatusSeeOther)
	counted(s.ann).is(ok, "8 EiB of space", "The real totals are larger")
	s.must(ann.RemoveAll(s.ctx, s.dir+"/private"))
}

func TestUsageCacheBounds(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newUsageCache()
		want := func(n int) {
			t.Helper()
			c.mu.Lock()
			defer c.mu.Unlock()
			if len(c.all) != n {
				t.Errorf("%d counts are kept, want %d", len(c.all), n)
			}
		}
		c.keep(usageKey{uid: 1}, &usageWalk{})
		for i := range 2 * maxCachedWalks {
			c.keep(usageKey{uid: 2, path: fmt.Sprint(i)}, &usageWalk{})
		}
		want(1 + maxWalksPerUser)
		for uid := range uint32(2 * maxCachedWalks) {
			c.keep(usageKey{uid: uid}, &usageWalk{})
		}
		want(maxCachedWalks)
		time.Sleep(walkTTL + time.Second)
		want(0)
	})
}

// TestServersAway checks that each page answers within ten seconds and says what is wrong.
func TestServersAway(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, root := startCluster(t, 1)
		s := newSite(t, root, "/d")
		quickly := func(ask func() answer) answer {
			t.Helper()
			began := time.Now()
			a := ask()
			if took := time.Since(began); took > 10*time.Second {
				t.Errorf("after %v: %s", took, a.words())
			}
			return a
		}
		get := func(target string) answer { t.Helper(); return quickly(func() answer { return s.ann.get(target) }) }
		content := random(100_000)
		s.ann.send(s.dir, attached("a", content)).is(http.StatusSeeOther)

		s.must(c.KillMaster(s.ctx))
		for _, target := range []string{"/files/d", "/files/d/a", "/download/d/a", "/usage/d"} {
			get(target).is(http.StatusServiceUnavailable, "The masters or the required chunkservers are not responding")
		}
		quickly(func() answer { return s.ann.send(s.dir, attached("b", nil)) }).is(http.StatusServiceUnavailable)
		s.must(c.StartMaster(s.ctx))
		s.has(content, "a")

		form := attached("b", content) + formEnd
		s.ann.upload(s.dir, strings.NewReader(form[:50_000]), meanwhile(func() {
			if err := errors.Join(c.KillMaster(s.ctx), c.StartMaster(s.ctx)); err != nil {
				t.Error(err)
			}
		}), strings.NewReader(form[50_000:])).is(http.StatusSeeOther)
		s.has(content, "a", "b")

		s.must(c.KillChunkserver(s.ctx, 0))
		get("/files/d/a").is(ok, "1 under-replicated", "2 of 3 replicas")
		s.must(errors.Join(c.PauseChunkserver(s.ctx, 1), c.KillChunkserver(s.ctx, 2)))
		get("/files/d").is(ok, "a")
		get("/files/d/a").is(ok, "unreachable", "no valid replica")
	})
}

// TestNoQuorum is a regression test: the last of three masters answers that it is not the leader,
// which the page reported as an internal error.
func TestNoQuorum(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, root := startCluster(t, 3)
		s := newSite(t, root, "/d")
		s.must(c.KillLeader(s.ctx))
		s.must(root.Mkdir(s.ctx, "/d/e", 0o755)) // another one leads
		s.must(c.KillLeader(s.ctx))
		s.ann.get("/files/d").is(http.StatusServiceUnavailable, "The masters or the required chunkservers are not responding")
	})
}
