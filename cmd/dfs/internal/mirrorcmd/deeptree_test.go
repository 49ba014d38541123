package mirrorcmd

import (
	"strings"
	"testing"

	"dfs/internal/suite"
)

// Any user can make a tree that is too deep for the copy. The mirror must recover when it is gone.
func TestTreeTooDeepForCopy(t *testing.T) {
	suite.NoRace(t)
	mirrored(t, setUp{}, "tree/child", func(primary, standby *cluster) {
		dir := ""
		for range 27 {
			dir += strings.Repeat("/d", 37)
			standby.do(standby.MkdirAll(standby.ctx, dir, 0o755))
		}
		dir = strings.TrimSuffix(dir, "/d") + "2"
		standby.ok("add dfs://far/p "+dir, "")
		standby.ok("run "+dir, "")
		primary.put("/p/a/b/c/f", "")
		primary.do(primary.Rename(primary.ctx, "/p/tree", "/p/a/b/c/tree"))
		for _, text := range []string{"first", "second"} {
			primary.put("/p/z", text)
			standby.fails("run "+dir, "too deep")
			standby.holds(dir+"/tree/child", "tree/child")
			standby.holds(dir+"/z", text)
		}
		if _, out := standby.command(standby.ctx, "status", nil); !strings.Contains(out, "too deep") {
			t.Error("the status lacks the reason")
		}
		primary.do(primary.Rename(primary.ctx, "/p/a/b/c/tree", "/p/b"), primary.Rename(primary.ctx, "/p/a/b/c", "/p/c"))
		standby.ok("run "+dir, "")
		standby.has(dir, primary.tree("/p"))
	})
}
