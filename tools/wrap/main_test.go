package main

import (
	"bytes"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestWrap(t *testing.T) {
	words := func(n int) string { return strings.Repeat(" nineteen-characters", n) }
	for _, c := range []struct{ name, before, after string }{
		{"short lines", "// a\n// b", ""},
		{"a paragraph", "//" + words(5) + "\n// end\n//\n// next", "//" + words(4) + "\n//" + words(1) + " end\n//\n// next"},
		{"an item", "//   -" + words(5) + "\n//   - b", "//   -" + words(4) + "\n//    " + words(1) + "\n//   - b"},
		{"a tab is four columns", "\t//" + words(4) + " fifteen-letters", "\t//" + words(4) + "\n\t// fifteen-letters"},
		{"a dash begins no line", "//" + words(4) + " seventeen-letters - b", "//" + words(4) + " seventeen-letters -\n// b"},
		{"a block", "//\t" + words(6), ""},
		{"a table", "// |" + words(6), ""},
		{"a directive", "//go:generate" + words(6), ""},
		{"an example", "// Output:\n//" + words(6), ""},
		{"behind code", "var a int //" + words(6), ""},
		{"a string", "var a = `\n//" + words(6) + "\n`", ""},
	} {
		if c.after == "" {
			c.after = c.before
		}
		got, err := wrap("a.go", []byte("package a\n\n"+c.before+"\n"))
		if err != nil || string(got) != "package a\n\n"+c.after+"\n" {
			t.Errorf("%s: %v\n%s", c.name, err, got)
		}
	}
}

// TestTree keeps the comments of the whole project wrapped.
func TestTree(t *testing.T) {
	files := 0
	err := filepath.WalkDir("../..", func(name string, e fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case e.IsDir() && (name == "../../out" || e.Name() == ".git"):
			return fs.SkipDir
		case filepath.Ext(name) != ".go":
			return nil
		}
		before, err := os.ReadFile(name)
		if err != nil {
			return err
		}
		after, err := wrap(name, before)
		if files++; !bytes.Equal(before, after) {
			t.Errorf("%s has comments wider than %d columns: run 'make fmt'", name, columns)
		}
		return err
	})
	if err != nil || files == 0 {
		t.Errorf("%d files: %v", files, err)
	}
}
