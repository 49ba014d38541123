package main

import (
	"bytes"
	"strings"
	"testing"

	"dfs/internal/dfs"
)

// A build of make has a commit as its version, which does not say which release it is.
func TestVersionNamesTheRelease(t *testing.T) {
	for asJSON, want := range map[bool]string{false: "(release " + dfs.Release + ",", true: `"release":"` + dfs.Release + `"`} {
		var out bytes.Buffer
		if printVersion(&out, asJSON); !strings.Contains(out.String(), want) {
			t.Errorf("the version lacks %s: %s", want, &out)
		}
	}
}
