package webhdfs

import (
	"crypto/md5"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	"dfs/gateway/internal/frontend"
	"dfs/internal/dfs"
)

// The gateway ignored headers that change the meaning of a request: a resumed upload replaced the
// file with its tail, and wrong digests and failed preconditions got 201.
func TestHeaders(t *testing.T) {
	t.Parallel()
	g := newRig(t)
	must(t, g.root.Chmod(t.Context(), "/", 0o777))
	for name, test := range map[string]func(*testing.T, *rig, string){
		"refused": testRefusedHeaders, "digests": testDigests, "ranges": testRanges, "reads": testConditionalReads, "writes": testConditionalWrites,
		"late": testLateConflicts, "writer": testOpenWriter, "two-steps": testHeadersInBothSteps, "semicolon": testSemicolon,
	} {
		t.Run(name, func(t *testing.T) {
			g.play(t, "/"+name, send("PUT ./f?op=CREATE", "0123456789", 201))
			test(t, g, "/"+name)
		})
	}
}

// check makes a request with headers. A dot at the start of the path stands for dir.
func (g *rig) check(t *testing.T, dir string, s step, headers ...string) answer {
	t.Helper()
	a := g.ask(strings.Replace(s.line, " .", " "+dir, 1), s.body, headers...)
	a.want(t, s.line+" with "+strings.Join(headers, " "), s.status, s.has...)
	return a
}

func (g *rig) etag(t *testing.T, path string) string {
	t.Helper()
	tag := g.check(t, "", do("HEAD "+path+"?op=OPEN", 200)).header.Get("ETag")
	if !strings.HasPrefix(tag, `"`) {
		t.Fatalf("%s has the ETag %q, want a strong one", path, tag)
	}
	return tag
}

const (
	overwrite = "PUT ./f?op=CREATE&overwrite=true"
	emptyMD5  = "1B2M2Y8AsgTpgAmY7PhCfg=="
	longAgo   = "Mon, 01 Jan 2001 00:00:00 GMT"
)

func testRefusedHeaders(t *testing.T, g *rig, dir string) {
	for _, c := range [][3]string{
		{overwrite, "Content-Range", "bytes 6-9/10"},
		{overwrite + "&data=true", "Content-Range", "bytes 6-9/10"},
		{overwrite, "Range", "bytes=6-"},
		{overwrite, "If-Modified-Since", longAgo},
		{overwrite, "If-Unmodified-Since", "yesterday"},
		{overwrite, "If-Match", ""},
		{overwrite, "If-Match", `"open`},
		{overwrite, "Content-MD5", "c2hvcnQ="},
		{overwrite, "Content-Digest", "rot13=:c2hvcnQ=:"},
		{"POST ./f?op=APPEND", "Content-Range", "bytes 6-9/10"},
		{"POST ./f?op=APPEND", "Content-MD5", emptyMD5},
		{"PUT ./f?op=RENAME&destination=/elsewhere", "If-Match", `"other"`},
		{"PUT ./f?op=SETPERMISSION&permission=0", "If-None-Match", "*"},
		{"GET ./f?op=GETFILECHECKSUM", "Range", "bytes=0-1"},
		{"GET .?op=LISTSTATUS", "If-Match", `"other"`},
		{"GET .?op=LISTSTATUS", "If-None-Match", "*"},
	} {
		g.check(t, dir, send(c[0], "6789", 400, "IllegalArgumentException", c[1]), c[1], c[2])
	}
	g.check(t, dir, send(overwrite, "6789", 415, "Content-Encoding"), "Content-Encoding", "gzip")
	// A listing has no validators, so a cached copy is never current.
	g.check(t, dir, do("GET .?op=LISTSTATUS", 200), "If-None-Match", `"other"`, "If-Modified-Since", longAgo)

	r := g.request("PUT "+dir+"/f?op=CREATE&overwrite=true&data=true", strings.NewReader("6789"))
	r.ContentLength, r.Trailer = -1, http.Header{"Content-Md5": {emptyMD5}}
	read(g.http.Do(r)).want(t, "a digest in a trailer", 400, "trailer")
	g.play(t, dir, do("GET ./f?op=OPEN", 200, "=0123456789"))
}

func testDigests(t *testing.T, g *rig, dir string) {
	b64, old := base64.StdEncoding.EncodeToString, "0123456789"
	for _, body := range []string{"small", noise(dfs.MiB+1, 7)} {
		m, s := md5.Sum([]byte(body)), sha256.Sum256([]byte(body))
		for name, value := range map[string]string{
			"Content-MD5": b64(m[:]), "Content-Digest": "unknown=:AA==:, sha-256=:" + b64(s[:]) + ":",
			"Repr-Digest": "md5=:" + b64(m[:]) + ":", "Digest": "SHA-256=" + b64(s[:]),
		} {
			g.check(t, dir, send(overwrite, body[:len(body)-1]+"?", 400, name, "does not match"), name, value)
			g.play(t, dir, do("GET ./f?op=OPEN", 200, "="+old))
			g.check(t, dir, send(overwrite, body, 201), name, value, "Content-Encoding", "identity")
			old = body
		}
	}
	g.check(t, dir, send("PUT ./new?op=CREATE", "x", 400), "Content-MD5", emptyMD5)
	g.check(t, dir, send("PUT ./new?op=CREATE", "", 201), "Content-MD5", emptyMD5)
}

func testRanges(t *testing.T, g *rig, dir string) {
	for _, c := range []struct {
		step
		asked, got string
	}{
		{do("GET ./f?op=OPEN", 206, "=6789"), "bytes=6-", "bytes 6-9/10"},
		{do("GET ./f?op=OPEN", 206, "=89"), "bytes=-2", "bytes 8-9/10"},
		{do("GET ./f?op=OPEN&offset=2&length=5", 206, "=3456"), "bytes=1-99", "bytes 1-4/5"},
		{do("GET ./f?op=OPEN", 416, "RemoteException"), "bytes=10-", "bytes */10"},
		{do("GET ./f?op=OPEN", 416, "RemoteException"), "bytes=0-1,4-5", "bytes */10"},
	} {
		if got := g.check(t, dir, c.step, "Range", c.asked).header.Get("Content-Range"); got != c.got {
			t.Errorf("%s with %s: Content-Range is %q, want %q", c.line, c.asked, got, c.got)
		}
	}
	h := g.check(t, dir, do("HEAD ./f?op=OPEN", 200, "=")).header
	if _, err := http.ParseTime(h.Get("Last-Modified")); err != nil || h.Get("Content-Length") != "10" || h.Get("Accept-Ranges") != "bytes" {
		t.Errorf("HEAD gives %v", h)
	}
}

func testConditionalReads(t *testing.T, g *rig, dir string) {
	const open = "GET ./f?op=OPEN"
	tag, modified := g.etag(t, dir+"/f"), g.check(t, dir, do(open, 200)).header.Get("Last-Modified")
	whole, part, current, failed := do(open, 200, "=0123456789"), do(open, 206, "=6789"), do(open, 304, "="), do(open, 412)
	g.check(t, dir, whole, "If-Match", `"a,b", `+tag)
	g.check(t, dir, whole, "If-Match", "*")
	g.check(t, dir, failed, "If-Match", `"other"`)
	g.check(t, dir, failed, "If-Match", "W/"+tag)
	g.check(t, dir, current, "If-None-Match", "W/"+tag)
	g.check(t, dir, whole, "If-None-Match", `"other"`, "If-Modified-Since", modified)
	g.check(t, dir, current, "If-Modified-Since", modified)
	g.check(t, dir, whole, "If-Modified-Since", longAgo)
	g.check(t, dir, whole, "If-Unmodified-Since", modified)
	g.check(t, dir, failed, "If-Unmodified-Since", longAgo)
	g.check(t, dir, whole, "If-Match", tag, "If-Unmodified-Since", longAgo)
	g.check(t, dir, part, "Range", "bytes=6-", "If-Range", tag)
	g.check(t, dir, whole, "Range", "bytes=6-", "If-Range", `"other"`)
	g.check(t, dir, whole, "Range", "bytes=6-", "If-Range", modified)
}

func testConditionalWrites(t *testing.T, g *rig, dir string) {
	g.check(t, dir, send(overwrite, "no", 412), "If-None-Match", "*")
	g.check(t, dir, send(overwrite, "no", 412), "If-Unmodified-Since", longAgo)
	g.check(t, dir, send("PUT ./none/f?op=CREATE&overwrite=true", "no", 412), "If-Match", "*")
	g.check(t, dir, send("PUT ./new?op=CREATE&overwrite=true", "new", 201), "If-None-Match", "*")
	g.play(t, dir, do("GET ./none?op=GETFILESTATUS", 404), do("PUT ./link?op=CREATESYMLINK&destination=f", 200))
	g.check(t, dir, send("PUT ./link?op=CREATE&overwrite=true", "no", 409, "symbolic link"), "If-Match", g.etag(t, dir+"/link"))
	g.check(t, dir, do("DELETE .?op=DELETE&recursive=true", 400, "cannot be conditional"), "If-Unmodified-Since",
		time.Now().Add(time.Hour).UTC().Format(http.TimeFormat))

	// Each change needs the current ETag, and outdates it. The ETag is stable once a change is
	// answered.
	large, stale := noise(100*dfs.KiB, 8), `"other"`
	for _, s := range []step{
		send(overwrite, "small", 201), send("POST ./f?op=APPEND", "more", 200), send(overwrite, large, 201), send("POST ./f?op=APPEND", "more", 200),
		do("POST ./f?op=TRUNCATE&newlength=50000", 200, yes), send(overwrite, large, 201), do("DELETE ./f?op=DELETE", 200, yes),
	} {
		tag := g.etag(t, dir+"/f")
		g.check(t, dir, send(s.line, s.body, 412), "If-Match", stale)
		g.check(t, dir, s, "If-Match", tag)
		stale = tag
	}
	g.check(t, dir, do("DELETE ./f?op=DELETE", 412), "If-Match", stale)
}

// A precondition that held when the upload began must still hold when the file appears.
func testLateConflicts(t *testing.T, g *rig, dir string) {
	line := "PUT " + dir + "/f?op=CREATE&overwrite=true"
	byTag, ifAny := g.begin(t, line, "loser", "If-Match", g.etag(t, dir+"/f")), g.begin(t, line, "any", "If-Match", "*")
	ifAbsent := g.begin(t, "PUT "+dir+"/new?op=CREATE&overwrite=true", "loser", "If-None-Match", "*")
	g.play(t, dir, send(overwrite, "winner", 201), send("PUT ./new?op=CREATE", "winner", 201))
	byTag.end("").want(t, "If-Match", 412)
	ifAbsent.end("").want(t, "If-None-Match", 412)
	g.play(t, dir, do("GET ./f?op=OPEN", 200, "=winner"), do("GET ./new?op=OPEN", 200, "=winner"))
	ifAny.end("").want(t, "If-Match: *", 201)
}

// A program that has a file open changes its bytes before its attributes.
func testOpenWriter(t *testing.T, g *rig, dir string) {
	g.play(t, dir, send(overwrite, noise(100*dfs.KiB, 9), 201))
	tag := g.etag(t, dir+"/f")
	f, err := g.root.OpenFile(t.Context(), dir+"/f", os.O_WRONLY, 0)
	must(t, err)
	_, err = f.WriteString("changed")
	must(t, err)
	h := g.check(t, dir, do("GET ./f?op=OPEN", 200, "changed"), "If-None-Match", tag).header
	g.check(t, dir, do("GET ./f?op=OPEN", 200), "If-None-Match", h.Get("ETag"))
	g.check(t, dir, do("GET ./f?op=OPEN", 200), "If-Modified-Since", h.Get("Last-Modified"))
	g.check(t, dir, do("GET ./f?op=OPEN", 412), "If-Match", tag)
	for _, line := range []string{overwrite, "POST ./f?op=APPEND", "DELETE ./f?op=DELETE"} {
		g.check(t, dir, do(line, 409, "is being written"), "If-Unmodified-Since", h.Get("Last-Modified"))
	}
	must(t, f.Close())
	g.check(t, dir, do(overwrite, 412), "If-Match", tag)
}

// A client that follows the redirect by itself may drop the headers of the first step.
func testHeadersInBothSteps(t *testing.T, g *rig, dir string) {
	to := decode[struct{ Location string }](t, g.ask("PUT "+dir+"/f?op=CREATE&overwrite=true&noredirect=true", "", "If-None-Match", "*")).Location
	second := "PUT " + strings.TrimPrefix(to, g.url+Prefix)
	g.check(t, dir, send(second, "no", 400, "If-None-Match"))
	g.check(t, dir, send(second, "no", 412), "If-None-Match", "*")
}

func testSemicolon(t *testing.T, g *rig, dir string) {
	g.play(t, dir, do("PUT ./f?op=RENAME&destination=./a;b", 200, yes), do("GET ./a;b?op=OPEN", 200, "=0123456789"), do("GET ./a;b?op=OPEN&x=%zz", 400))
}

func TestOverloadIsRetriable(t *testing.T) {
	q, w := &request{r: httptest.NewRequest("GET", "/", nil)}, httptest.NewRecorder()
	q.explain(fmt.Errorf("%w: the reason", frontend.ErrOverloaded)).write(w, q.r)
	read(w.Result(), nil).want(t, "an overloaded gateway", 503, "RetriableException", "overloaded: the reason")
	if w.Header().Get("Retry-After") == "" {
		t.Error("the response has no Retry-After")
	}
}
