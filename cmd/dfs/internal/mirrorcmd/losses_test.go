package mirrorcmd

import (
	"maps"
	"path"
	"strings"
	"testing"

	"dfs/internal/suite"
)

func TestPromotionPastLostFiles(t *testing.T) {
	suite.NoRace(t)
	for _, next := range []string{"remove", "follow again", "fail back"} {
		mirrored(t, setUp{}, "d/renamed", func(primary, standby *cluster) {
			ctx, lost := primary.ctx, []string{"/p/d/deleted", "/p/d/changed", "/p/d/linked", "/p/link"}
			for _, name := range lost[:3] {
				primary.do(primary.write(name, 0, 9000))
			}
			primary.do(primary.Link(ctx, "/p/d/linked", "/p/link"))
			standby.round("")
			last := primary.tree("/p")
			rest := maps.Clone(last)
			primary.do(primary.Remove(ctx, lost[0]), primary.Rename(ctx, "/p/d/renamed", "/p/new"))
			for _, name := range []string{lost[1], lost[2], "/p/new"} {
				primary.put(name, "newer")
			}
			primary.do(primary.Rename(ctx, "/p/d", "/p/e"))
			standby.almostRound()
			standby.outage(func() {
				out := standby.advised("promote /p", "(.*is writable, but lacks some.*)")
				for _, name := range lost {
					if delete(rest, strings.TrimPrefix(name, "/p")); !strings.Contains(out, name) {
						t.Errorf("%s is not named: %s", name, out)
					}
				}
				standby.has("/p", rest)
			})
			const loss = "left out 4 unreadable files"
			for _, line := range []string{"status", "status --json", "promote /p"} {
				standby.ok(line, loss)
			}
			switch standby.put("/p/work", "new"); next {
			case "remove":
				standby.ok("rm /p", "")
				standby.keeps(last)
			case "follow again":
				standby.ok("add --adopt dfs://far/p /p", "")
				standby.round("")
			case "fail back":
				before := primary.tree("/p")
				primary.fails("add --adopt dfs://far/p /p", loss)
				primary.ok("add --adopt --accept-loss dfs://far/p /p", "is now a read-only copy")
				primary.ok("add --adopt --max-lag 2h dfs://far/p /p", "is now a read-only copy")
				primary.round("")
				primary.keeps(before)
			}
		})
	}
}

func TestPromotionPastLostFilesOfPartialRound(t *testing.T) {
	suite.NoRace(t)
	for line, want := range map[string]string{"promote /p": "f", "promote --partial /p": "newer"} {
		mirrored(t, setUp{}, "f", func(primary, standby *cluster) {
			primary.do(primary.write("/p/lost", 0, 9000))
			standby.round("")
			primary.do(primary.write("/p/db", 0, 9000), primary.Truncate(primary.ctx, "/p/lost", 0), primary.Truncate(primary.ctx, "/p/lost", 10))
			primary.put("/p/f", "newer")
			primary.outage(func() { standby.fails("run /p", "1 outdated entry") })
			standby.loseDisk()
			standby.suffer("promote /p", killed, atCall("ChangeMirror", 2))
			standby.ok(line, "is writable")
			standby.holds("/p/f", want)
			standby.holds("/p/.snapshot/"+standby.advised("status", `dfs://far/p (\S+)`)+"/f", want)
			if line == "promote /p" { // in the partial round, the file has no chunk to lose
				primary.fails("add --adopt dfs://far/p /p", "Missing: /p/lost ")
				standby.put("/p/lost", "again")
			}
			primary.ok("add --adopt dfs://far/p /p", "")
			primary.round("")
		})
	}
}

// The failback used to delete the primary's intact files.
func TestFailbackWaitsForLeftOutFiles(t *testing.T) {
	suite.NoRace(t)
	mirrored(t, setUp{}, "d/f", func(primary, standby *cluster) {
		const adopt = "add --adopt dfs://far/p /p"
		primary.do(primary.write("/p/a", 0, 9000), primary.write("/p/d/b", 0, 9000))
		standby.round("")
		primary.put("/p/a", "newer a")
		primary.put("/p/d/b", "newer b")
		standby.almostRound()
		standby.outage(func() { standby.ok("promote /p", "left out 2 unreadable files") })
		primary.fails(adopt, "Missing: /p/a Missing: /p/d/b ")
		standby.put("/p/a", "newer a")
		standby.ok("demote /p", "")
		primary.fails(adopt, "lacks 1 name ")
		standby.ok("promote /p", "")
		standby.put("/p/b", "newer b")
		standby.do(standby.Rename(standby.ctx, "/p/b", "/p/d/b"))
		primary.ok(adopt, "is now a read-only copy")
		primary.round("")
		primary.holds("/p/a", "newer a")
		primary.holds("/p/d/b", "newer b")
	})
}

// The list kept the old name of a renamed directory, and an empty file passed for a left-out one.
func TestFailbackFollowsLeftOutFiles(t *testing.T) {
	suite.NoRace(t)
	mirrored(t, setUp{}, "d/f", func(primary, standby *cluster) {
		const adopt = "add --adopt dfs://far/p /p"
		primary.do(primary.write("/p/d/b", 0, 9000))
		standby.round("")
		primary.put("/p/d/b", "newer")
		standby.almostRound()
		standby.outage(func() { standby.ok("promote /p", "left out 1 unreadable file") })
		standby.do(standby.Rename(standby.ctx, "/p/d", "/p/e"))
		primary.fails(adopt, "Missing: /p/e/b ")
		standby.put("/p/e/b", "")
		primary.fails(adopt, "Missing: /p/e/b ")
		standby.put("/p/e/b", "newer")
		primary.ok(adopt, "is now a read-only copy")
	})
}

func TestFailbackWithoutTheSnapshotOfLeftOutFiles(t *testing.T) {
	suite.NoRace(t)
	mirrored(t, setUp{}, "f", func(primary, standby *cluster) {
		primary.do(primary.write("/p/a", 0, 9000))
		standby.round("")
		primary.put("/p/a", "newer")
		standby.almostRound()
		standby.outage(func() { standby.ok("promote /p", "left out 1 unreadable file") })
		standby.do(standby.DeleteSnapshot(standby.ctx, "/p", path.Base(standby.snapshotPath(standby.record().Pair.Own))))
		primary.fails("add --adopt dfs://far/p /p", "--accept-loss")
		standby.ok("rm /p", "a failback deletes them")
	})
}

// The run dies while it has the file open, so the copy loses the file's length too.
func TestPromotionPastFileLostInPatch(t *testing.T) {
	suite.NoRace(t)
	for _, line := range []string{"promote /p", "promote --partial /p"} {
		mirrored(t, setUp{}, "f", func(primary, standby *cluster) {
			primary.do(primary.write("/p/lost", 0, 9000))
			standby.round("")
			primary.do(primary.write("/p/db", 0, 9000))
			primary.outage(func() { standby.fails("run /p", "1 outdated entry") })
			primary.do(primary.Remove(primary.ctx, "/p/db"), primary.write("/p/lost", 5000, 9000))
			if happened, _, out := standby.suffer("run /p", killed, atCall("Sync", 1)); !happened {
				t.Errorf("the run was not killed: %s", out)
			}
			standby.loseDisk()
			standby.ok(line, "Left out: /p/lost")
			standby.put("/p/lost", "new")
		})
	}
}

func TestPromotionAdmitsUnreadableFiles(t *testing.T) {
	mirrored(t, setUp{}, "", func(primary, standby *cluster) {
		primary.do(primary.write("/p/lost", 0, 9000))
		standby.round("")
		standby.loseDisk()
		standby.ok("promote /p", "is writable, but lacks some")
	})
}
