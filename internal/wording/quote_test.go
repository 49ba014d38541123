package wording

import "testing"

func TestShell(t *testing.T) {
	for word, want := range map[string]string{
		"/srv/my dfs": "'/srv/my dfs'", "h1:7400,h2:7400": "h1:7400,h2:7400", "/a*[b]": "'/a*[b]'", "": "''", "/it's\n": `$'/it\'s\x0a'`,
	} {
		if got := Quote(word); got != want {
			t.Errorf("%q: %s, want %s", word, got, want)
		}
	}
}

func TestOperand(t *testing.T) {
	for path, want := range map[string]string{
		"/a/b-1_2.txt": "/a/b-1_2.txt", "/it's": `'/it'\''s'`, "/a*": `'/a\*'`, "/größe": "'/größe'", "/$(x)": "'/$(x)'",
		"/a\x1b[2J": `$'/a\x1b\\[2J'`, "/\xff'": `$'/\xff\''`, "/a\\b\n": `$'/a\\\\b\x0a'`,
	} {
		if got := QuoteOperand(path); got != want {
			t.Errorf("%q: %s, want %s", path, got, want)
		}
	}
}
