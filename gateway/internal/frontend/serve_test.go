package frontend

import (
	"errors"
	"slices"
	"testing"
)

func TestParseRange(t *testing.T) {
	for header, want := range map[string][2]int64{
		"bytes=2-4": {2, 3}, "Bytes=2-": {2, 8}, "bytes=-3": {7, 3}, "bytes=-30": {0, 10}, "bytes=9-99999999999999999999": {9, 1},
	} {
		if off, n, err := parseRange(header, 10); err != nil || [2]int64{off, n} != want {
			t.Errorf("%q: %d bytes from %d, %v, want %v", header, n, off, err, want)
		}
	}
	for _, header := range []string{
		"bytes=10-", "bytes=99999999999999999999-", "bytes=-0", "bytes=4-2",
		"bytes=0-1,3-4", "bytes=-", "bytes=1--2", "lines=1-2",
	} {
		if off, n, err := parseRange(header, 10); !errors.Is(err, ErrRange) {
			t.Errorf("%q: %d bytes from %d, %v", header, n, off, err)
		}
	}
}

func TestParseTags(t *testing.T) {
	for list, want := range map[string][]string{
		`*`: {`*`}, `"*"`: {`"*"`}, `"a,b" ,, W/"c"`: {`"a,b"`, `W/"c"`}, `bare, ""`: {`"bare"`, `""`}, `,`: nil, `"a", "b`: nil, `a"b"`: nil, `a b`: nil,
	} {
		if got, err := parseTags(list); !slices.Equal(got, want) || (err != nil) != (want == nil) {
			t.Errorf("%s: %q, %v, want %q", list, got, err, want)
		}
	}
}
