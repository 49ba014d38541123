package audit

import (
	"net/url"
	"strings"
	"testing"
	"time"
	"unicode"
	"unicode/utf8"

	"dfs/internal/dfs"
	"dfs/internal/event"
)

// fields reads a line as docs/admin/audit-log.md says that it can be read: by tabs, "=", quotes and
// URLs' %XX. A null without quotes is nothing.
func fields(t testing.TB, line string) map[string]string {
	t.Helper()
	rest, ok := strings.CutSuffix(line, "\n")
	if !ok || strings.Contains(rest, "\n") {
		t.Fatalf("not one line: %q", line)
	}
	all := map[string]string{}
	for field := range strings.SplitSeq(rest, "\t") {
		key, value, ok := strings.Cut(field, "=")
		if _, twice := all[key]; !ok || twice {
			t.Fatalf("field %q of %q", field, line)
		}
		if value == "null" {
			value = ""
		}
		if len(value) > 1 && value[0] == '"' && value[len(value)-1] == '"' {
			value = value[1 : len(value)-1]
		} else if strings.ContainsAny(value, " ='") {
			t.Errorf("a value that ends early for some: %q", line)
		}
		if strings.ContainsAny(value, `"\`) || strings.ContainsFunc(value, func(r rune) bool { return !unicode.IsPrint(r) }) || !utf8.ValidString(value) {
			t.Errorf("a value that is not read the same by all: %q", line)
		}
		plain, err := url.PathUnescape(value)
		if err != nil {
			t.Fatalf("field %q: %v", field, err)
		}
		all[key] = plain
	}
	return all
}

func noTree() *resolver {
	r := newResolver(&fakeTree{})
	return &r
}

func TestLine(t *testing.T) {
	at := time.Date(2027, 3, 1, 9, 30, 0, 1234567, time.FixedZone("", 3600))
	e := event.Event{At: at, User: "1000", Addr: "10.0.0.7", Member: "client/ws1", Op: "rename", Src: path("/a"), Dst: path("/b c"), Perm: "1000:100:0644"}
	const want = "time=2027-03-01T08:30:00.001234Z\tallowed=true\tugi=1000\tip=10.0.0.7\tcmd=rename\tsrc=/a\tdst=\"/b c\"\tperm=1000:100:0644\tmember=client/ws1\terror=null\n"
	if got := string(appendLine(nil, &e, noTree())); got != want {
		t.Errorf("line\n%swant\n%s", got, want)
	}
	e = event.Event{At: at, Refused: true, Error: "PERMISSION"}
	const bare = "time=2027-03-01T08:30:00.001234Z\tallowed=false\tugi=null\tip=null\tcmd=null\tsrc=null\tdst=null\tperm=null\tmember=null\terror=PERMISSION\n"
	if got := string(appendLine(nil, &e, noTree())); got != bare {
		t.Errorf("line\n%swant\n%s", got, bare)
	}
}

func path(s string) event.Path { return event.Path{Inode: dfs.RootInode, Below: []byte(s)} }

func TestOddNames(t *testing.T) {
	for _, c := range []struct{ name, want string }{
		{"/plain/name.txt", `/plain/name.txt`},
		{"/größe/日本語", `/größe/日本語`},
		{"/dt=2027-03-01", `"/dt=2027-03-01"`},
		{"/it's", `"/it's"`},
		{"/two words", `"/two words"`},
		{`/say "hi"`, `"/say %22hi%22"`},
		{`/back\slash`, `/back%5Cslash`},
		{"/100%", `/100%25`},
		{"/a\nallowed=true\tcmd=stat", `"/a%0Aallowed=true%09cmd=stat"`},
		{"/\x00\x1b[2J\x7f", `/%00%1B[2J%7F`},
		{"/not\xffutf8\xc3", `/not%FFutf8%C3`},
		{"/replaced\uFFFD", "/replaced\uFFFD"},
		{"/right\u202eleft\u00a0", `/right%E2%80%AEleft%C2%A0`},
		{"/null", `/null`},
		{`/"`, `/%22`},
	} {
		e := event.Event{Src: path(c.name), Dst: event.Text(c.name)}
		line := string(appendLine(nil, &e, noTree()))
		if f := fields(t, line); f["src"] != c.name || f["dst"] != c.name {
			t.Errorf("%q reads back as %q and %q", c.name, f["src"], f["dst"])
		}
		if !strings.Contains(line, "\tsrc="+c.want+"\t") {
			t.Errorf("%q is written as %s", c.name, line)
		}
	}
	e := event.Event{Dst: event.Text("null")}
	if line := string(appendLine(nil, &e, noTree())); !strings.Contains(line, "src=null\tdst=\"null\"") {
		t.Errorf("a link to null is like none: %s", line)
	}
}

// FuzzLine: whatever users put into names, each line has the same fields, and they read back.
func FuzzLine(f *testing.F) {
	f.Add([]byte("/a b"), []byte("x=\"y\"\n"), "client/ws1")
	f.Add([]byte("null"), []byte{0xff, '%', '4', '1'}, "\t=")
	f.Fuzz(func(t *testing.T, below, target []byte, member string) {
		e := event.Event{Op: "symlink", Src: event.Path{Inode: dfs.RootInode, Below: below}, Dst: event.Path{Below: target}, Member: member}
		got := fields(t, string(appendLine(nil, &e, noTree())))
		src := "/" + strings.TrimPrefix(string(below), "/")
		if len(got) != 10 || got["cmd"] != "symlink" || got["src"] != src || got["dst"] != string(target) || got["member"] != member {
			t.Errorf("%q, %q and %q read back as %q", src, target, member, got)
		}
	})
}
