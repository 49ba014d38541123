package dfs_test

import (
	"errors"
	"strings"
	"testing"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

func TestCleanLimit(t *testing.T) {
	for path, want := range map[string]string{"": "", "/": "", "//.": "", "/a": "/a", "//a/./b c/": "/a/b c", "/\xff;%/...": "/\xff;%/..."} {
		if got, err := dfs.CleanLimit(path); got != want || err != nil {
			t.Errorf("%q: %q, %v, want %q", path, got, err, want)
		}
	}
	for path, want := range map[string]error{
		"a": dfserr.ErrInvalid, ".": dfserr.ErrInvalid, "/a/..": dfserr.ErrInvalid, "/a\x00": dfserr.ErrInvalid, "/" + strings.Repeat("a", 256): dfserr.ErrNameTooLong,
	} {
		if got, err := dfs.CleanLimit(path); !errors.Is(err, want) {
			t.Errorf("%q: %q, %v, want %v", path, got, err, want)
		}
	}
}

func TestNarrower(t *testing.T) {
	for _, c := range []struct {
		a, b, want string
		ok         bool
	}{
		{"", "", "", true},
		{"", "/a", "/a", true},
		{"/a", "/a", "/a", true},
		{"/a", "/a/b/c", "/a/b/c", true},
		{"/a", "/ab", "", false},
		{"/a", "/b", "", false},
		{"/a/b", "/a/c/d", "", false},
	} {
		for _, pair := range [][2]string{{c.a, c.b}, {c.b, c.a}} {
			if got, ok := dfs.Narrower(pair[0], pair[1]); got != c.want || ok != c.ok {
				t.Errorf("%q: %q, %v, want %q, %v", pair, got, ok, c.want, c.ok)
			}
		}
	}
}
