package cli

import (
	"io"
	"strings"
	"testing"
)

func TestHintAtBrackets(t *testing.T) {
	for typed, want := range map[string]string{"fd00::1:7000": "write [fd00::1]:7000", "[fd00::1]:7000": "EOF", "fd00::7000": "EOF"} {
		masters, err := ParseMasters(typed)
		if got := (Target{Masters: masters}).DialError(io.EOF); err != nil || !strings.HasSuffix(got.Error(), want) {
			t.Errorf("%s: %v, %v; want %q at the end", typed, got, err, want)
		}
	}
}
