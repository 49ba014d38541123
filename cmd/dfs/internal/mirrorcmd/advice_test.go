package mirrorcmd

import (
	"path"
	"regexp"
	"testing"

	"dfs/client"
)

// advised runs a command, and returns the group of a pattern in its output.
func (c *cluster) advised(line, pattern string) string {
	c.t.Helper()
	_, out := c.command(c.ctx, line, nil)
	found := regexp.MustCompile(pattern).FindStringSubmatch(out)
	if found == nil {
		c.t.Fatalf("dfs mirror %s: want %q: %s", line, pattern, out)
	}
	return found[1]
}

func TestAdviceKeepsWorkSincePromotion(t *testing.T) {
	mirrored(t, setUp{}, "f", func(primary, standby *cluster) {
		primary.do(primary.write("/p/big", 0, 9000))
		standby.round("")
		restore := standby.backUp()
		standby.ok("promote /p", "")
		standby.do(standby.write("/p/big", 0, 100))
		want := standby.contents("/p/big", 9000)
		restore()
		standby.ok(standby.advised("status", `'dfs mirror ([^']*)' to use it as it is`), "")
		if standby.contents("/p/big", 9000) != want {
			t.Error("the advice has undone a write")
		}
	})
}

func TestAdviceWithoutCompleteRound(t *testing.T) {
	mirrored(t, setUp{}, "f", func(_, standby *cluster) {
		standby.almostRound()
		standby.do(standby.DeleteSnapshot(standby.ctx, "/p", path.Base(standby.snapshotPath(standby.record().Pair.Own))))
		standby.ok(standby.advised("status", `better data, run 'dfs mirror ([^']*)'`), "")
	})
}

func TestAdviceAfterMistakenAdoption(t *testing.T) {
	mirrored(t, setUp{}, "f", func(_, standby *cluster) {
		standby.ok("add --adopt dfs://far/p /p", "")
		standby.round("")
		standby.ok("promote /p", "")
		standby.put("/p/work", "new")
		want := standby.tree("/p")
		standby.ok("add --adopt dfs://far/p /p", "")
		standby.has("/p/.snapshot/"+standby.advised("promote /p", `dfs snapshot rollback /p (\S+)`), want)
	})
}

func TestAdviceForPromotionOfFullCopy(t *testing.T) {
	mirrored(t, setUp{}, "f g h", func(primary, standby *cluster) {
		ctx := primary.ctx
		primary.do(primary.Remove(ctx, "/p/f"), primary.Remove(ctx, "/p/g"))
		standby.almostRound()
		standby.do(standby.Admin().SetQuota(ctx, "/p", client.QuotaChange{Names: new(int64(2))}))
		kept := standby.advised("promote /p", `raise or clear the copy's quota.*snapshot (before-promote-\S+)`)
		standby.has("/p/.snapshot/"+kept, primary.tree("/p"))
	})
}

func TestAdviceWithoutLogin(t *testing.T) {
	mirrored(t, setUp{tls: true}, "", func(primary, standby *cluster) {
		primary.login = t.TempDir()
		standby.fails("run", "--root --read-only --path /p --mirror")
	})
}
