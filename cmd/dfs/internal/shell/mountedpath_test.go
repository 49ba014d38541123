package shell

import (
	"testing"

	"dfs/cmd/dfs/internal/cli"
)

// On a forgotten mount of 0.7.0, a relative path was no longer refused.
func TestOriginOfAMountWithoutTheAttribute(t *testing.T) {
	masters, top, known := OriginOf(cli.Mount{Dir: t.TempDir(), Source: "m1:7400:/teams", Root: "/"})
	if masters != "m1:7400" || top != "/teams" || !known {
		t.Errorf("the origin is %q and %q (%v)", masters, top, known)
	}
}
