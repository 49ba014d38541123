package webhdfs

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// difference is a known deviation from the responses of HDFS.
type difference struct {
	listed string // begins its row in docs/guide/webhdfs.md, which gives the reason
	// seen matches the whole of "FILE#EXCHANGE FIELD: THEIRS → OURS".
	seen string
}

func differences() []difference {
	return []difference{
		{"`Location` of a new file", `(02|31)\S+ Location: hdfs://HOST(\S+) → webhdfs://HOST/w/\S+`},
		{"`blockSize`", `(10|11|34)\S+ \S+\.blockSize: 134217728 → 67108864`},
		{"`childrenNum`", `(10|11|43)\S+ \S+\.childrenNum: \d+ → -1`},
		{"`snapshotEnabled`", `10\S+#3 FileStatus.snapshotEnabled: true → `},
		{"No user", `16\S+#2 Path: /user/dr.who → /user/nobody`},
		{"Messages", `04\S+#2 \S+message: /w/a.txt for client 127.0.0.1 already exists → /w/a.txt already exists`},
		{"Messages", `(26|40)\S+ \S+message: Permission denied.* → Permission denied: user=dave, path="/\S*"`},
		{"Messages", `41\S+ \S+message: (op=NULL is not supported|Invalid path name Invalid file name: /x:y) → (op=NULL is not supported|Invalid path name Invalid file name: /x:y): .*`},
		{"`GET_BLOCK_LOCATIONS`", `28\S+ \S+\.(locations|storageTypes)(: list of 3 → list of 0|\.\d\S*: \S+ → )`},
		{"`OPTIONS`", `44\S+#1 Content-Type: application/vnd.sun.wadl\+xml → application/octet-stream`},
	}
}

// exchange is a request and response in testdata/hdfs, recorded with HDFS 3.4.4. There HOST stands
// for an address, and <number> and <text> for ids, dates and amounts of space.
type exchange struct {
	method, target string
	header         http.Header
	answer         answer
}

func readExchanges(t *testing.T, file string) (all []*exchange) {
	text, err := os.ReadFile(file)
	must(t, err)
	for block := range strings.SplitSeq(strings.TrimSpace(string(text)), "\n\n") {
		e := &exchange{header: http.Header{}, answer: answer{header: http.Header{}}}
		for line := range strings.Lines(block) {
			name, value, _ := strings.Cut(strings.TrimSpace(line[min(2, len(line)):]), " ")
			switch {
			case e.method == "":
				e.method, e.target = name, value
			case strings.HasPrefix(line, "> "):
				e.header.Set(strings.TrimSuffix(name, ":"), value)
			case e.answer.status == 0:
				e.answer.status, _ = strconv.Atoi(name)
			case strings.HasPrefix(line, "< "):
				e.answer.header.Set(strings.TrimSuffix(name, ":"), value)
			default:
				e.answer.body += line
			}
		}
		all = append(all, e)
	}
	return all
}

// fields returns the parts of a response that clients read: status, some headers, and each JSON
// value.
func fields(t *testing.T, a answer) map[string]string {
	mediaType, _, _ := strings.Cut(a.header.Get("Content-Type"), ";")
	f := map[string]string{"status": strconv.Itoa(a.status), "Content-Type": mediaType, "Allow": a.header.Get("Allow"), "Location": a.header.Get("Location")}
	if mediaType == "application/json" && a.body != "" {
		var v any
		d := json.NewDecoder(strings.NewReader(a.body))
		d.UseNumber()
		must(t, d.Decode(&v))
		flatten(f, "", v)
	} else {
		f["body"], f["Content-Length"] = strings.TrimSpace(a.body), a.header.Get("Content-Length")
	}
	if u, _ := url.Parse(f["Location"]); u.Host != "" { // compare only the parameters that select the operation
		q := u.Query()
		maps.DeleteFunc(q, func(name string, v []string) bool {
			return !slices.Contains([]string{"op", "user.name", "offset", "length"}, name) || v[0] == "0"
		})
		u.Host, u.RawQuery = "HOST", q.Encode()
		f["Location"] = u.String()
	}
	return f
}

func flatten(into map[string]string, at string, v any) {
	name := strings.TrimPrefix(at, ".")
	switch v := v.(type) {
	case map[string]any:
		for key, inner := range v {
			flatten(into, at+"."+key, inner)
		}
		if len(v) == 0 {
			into[name] = "{}"
		}
	case []any:
		for i, inner := range v {
			flatten(into, at+"."+strconv.Itoa(i), inner)
		}
		into[name] = fmt.Sprintf("list of %d", len(v))
	case string:
		if _, err := strconv.Atoi(v); err == nil || v == "" || v == "true" || v == "false" {
			v = strconv.Quote(v)
		}
		into[name] = v
	default:
		into[name] = fmt.Sprint(v)
	}
}

func agree(field, theirs, ours string) bool {
	_, notNumber := strconv.ParseInt(ours, 10, 64)
	switch theirs {
	case "<number>":
		return notNumber == nil
	case "<text>":
		return ours != "" && notNumber != nil
	case "": // HDFS leaves these out of some answers without a body
		return ours == "" || field == "Content-Length" || field == "Content-Type"
	}
	return theirs == ours
}

// The front end answers the recorded requests as HDFS did, except for the documented differences.
func TestRecordedExchanges(t *testing.T) {
	t.Parallel()
	const content = "hello webhdfs\n"
	g := newRig(t)
	must(t, g.root.Chmod(t.Context(), "/", 0o755))
	files, _ := filepath.Glob("testdata/hdfs/*.txt")
	if len(files) != 30 {
		t.Fatalf("%d files of exchanges", len(files))
	}
	var seen []string
	for _, file := range files {
		if filepath.Base(file) == "04-CREATE-exists.txt" { // the request that created the file was not recorded
			g.play(t, "/w", send("PUT ./b.txt?op=CREATE&permission=600&user.name=root", content, 201))
		}
		var location string
		for i, e := range readExchanges(t, file) {
			address, body := g.url+e.target, ""
			if strings.Contains(e.target, "namenoderpcaddress") {
				address = location
			}
			if e.header.Get("Content-Length") != "" {
				body = content
			}
			r, err := http.NewRequest(e.method, address, strings.NewReader(body))
			must(t, err)
			r.Header = e.header
			got := read(g.http.Transport.RoundTrip(r))
			must(t, got.err)
			if location = got.header.Get("Location"); strings.HasPrefix(got.body, `{"Location"`) {
				location = decode[struct{ Location string }](t, got).Location
			}
			if got.status != http.StatusCreated && location != "" && !strings.HasPrefix(location, g.url+"/") {
				t.Errorf("%s#%d redirects to %s", file, i+1, location)
			}
			theirs, ours := fields(t, e.answer), fields(t, got)
			both := maps.Clone(theirs)
			maps.Copy(both, ours)
			for _, field := range slices.Sorted(maps.Keys(both)) {
				if !agree(field, theirs[field], ours[field]) {
					seen = append(seen, fmt.Sprintf("%s#%d %s: %s → %s", filepath.Base(file), i+1, field, theirs[field], ours[field]))
				}
			}
		}
	}
	docs, err := os.ReadFile("../../../docs/guide/webhdfs.md")
	must(t, err)
	for _, d := range differences() {
		before := len(seen)
		if seen = slices.DeleteFunc(seen, regexp.MustCompile("^"+d.seen+"$").MatchString); len(seen) == before {
			t.Errorf("there is no such difference any more: %s", d.seen)
		}
		if !strings.Contains(string(docs), "\n| "+d.listed+" |") {
			t.Errorf("the docs have no row for %s", d.listed)
		}
	}
	for _, s := range seen {
		t.Errorf("not as with HDFS, and not listed: %s", s)
	}
}
