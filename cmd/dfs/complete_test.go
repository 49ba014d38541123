package main

import (
	"strings"
	"testing"
)

// TestCompletion requests completions as a shell does for the tab key.
func TestCompletion(t *testing.T) {
	r := newRig(t)
	r.place("/data/", "", r.now)
	r.place("/data/one", "1", r.now)
	r.place("/data/o\x1b[2J", "1", r.now)
	r.place("/down", "1", r.now)
	for _, c := range []struct {
		line []string
		want string // the candidates and cobra's directive: 4 means no local files, 2 no trailing space
	}{
		{[]string{"ls", "/d"}, "/data/ /down :6"},
		{[]string{"cat", "/down", "/data/o"}, "/data/one :4"},
		{[]string{"rm", "-r", "/data/"}, "/data/one :4"},
		{[]string{"put", ""}, ":0"},
		{[]string{"put", "x", "/da"}, "/data/ :6"},
		{[]string{"get", "/down", ""}, ":0"},
		{[]string{"get", "--nosuch"}, ":4"},
		{[]string{"ls", "--rec"}, "--recursive :4"},
		{[]string{"admin", "drain", "127.0.0.1:7410"}, "127.0.0.1:7410 :4"},
		{[]string{"admin", "expel", "c"}, "client chunkserver :4"},
		{[]string{"admin", "settings", "re"}, "reset :4"},
	} {
		var got []string
		for line := range strings.Lines(r.ok(append([]string{"__complete"}, c.line...)...)) {
			word, _, _ := strings.Cut(strings.TrimSpace(line), "\t")
			got = append(got, word)
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%q: %q, want %q", c.line, got, c.want)
		}
	}
}
