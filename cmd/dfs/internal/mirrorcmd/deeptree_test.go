package mirrorcmd

import (
	"strings"
	"testing"

	"dfs/internal/suite"
)

// Any user can make a tree that is too deep for the copy. The mirror must recover when it is gone.
func TestTreeTooDeepForCopy(t *testing.T) {
	suite.NoRace(t)
	mirrored(t, setUp{}, "", func(primary, standby *cluster) {
		dir := ""
		for range 27 {
			dir += strings.Repeat("/d", 37)
			standby.do(standby.MkdirAll(standby.ctx, dir, 0o755))
		}
		standby.ok("add dfs://far/p "+dir, "")
		primary.put("/p/a/b", "")
		standby.fails("run "+dir, "too long")
		if _, out := standby.command(standby.ctx, "status", nil); !strings.Contains(out, "too deep") {
			t.Error("the status lacks the reason")
		}
		primary.do(primary.Rename(primary.ctx, "/p/a/b", "/p/b"))
		standby.ok("run "+dir, "")
		standby.has(dir, primary.tree("/p"))
	})
}
