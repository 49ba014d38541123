package transfer

import (
	"strings"
	"testing"
	"time"
)

func TestExclusions(t *testing.T) {
	for _, c := range []struct {
		pattern, path string // a trailing slash marks a directory
		want          bool
	}{
		{"*.o", "a/b/c.o", true},
		{"*.o", "c.go", false},
		{"*.{o,a}", "x.a", true},
		{"cache/", "a/cache/", true},
		{"cache/", "a/cache", false},
		{"/build", "build/", true},
		{"/build", "a/build/", false},
		{"./build", "build", true},
		{"./build", "a/build", false},
		{"docs/tmp", "a/docs/tmp", true},
		{"docs/tmp", "mydocs/tmp", false},
		{"/src/**/gen", "src/gen", true},
		{"/src/**/gen", "src/a/b/gen", true},
		{"/src/**/gen", "a/gen", false},
		{"logs/**", "logs/", false},
		{"logs/**", "logs/x", true},
		{"caf?", "caf\xe9", true},
	} {
		all, err := parseExclusions([]string{c.pattern})
		if err != nil {
			t.Fatal(err)
		}
		path, isDir := strings.CutSuffix(c.path, "/")
		names := strings.Split(path, "/")
		if last := len(names) - 1; all.match(names[:last], names[last], isDir) != c.want {
			t.Errorf("%q matches %q: want %v", c.pattern, c.path, c.want)
		}
	}
	for _, bad := range []string{"", "/", "[a", "a/[", "{a"} {
		if _, err := parseExclusions([]string{bad}); err == nil {
			t.Errorf("the pattern %q was accepted", bad)
		}
	}
}

func TestPrecisionOf(t *testing.T) {
	for _, c := range []struct {
		mtime, ctime int64 // nanoseconds
		want         time.Duration
	}{
		{0, 0, time.Second},
		{120e6, 30e6, 10 * time.Millisecond},
		{123456700, 100, 100 * time.Nanosecond},
		{0, 123456789, time.Nanosecond}, // tar has set a round time on a precise file system
	} {
		if got := precisionOf(time.Unix(7, c.mtime), time.Unix(9, c.ctime)); got != c.want {
			t.Errorf("%d and %d: %v, want %v", c.mtime, c.ctime, got, c.want)
		}
	}
}
