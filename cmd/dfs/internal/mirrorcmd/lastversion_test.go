package mirrorcmd

import (
	"strings"
	"testing"

	"dfs/client"
	"dfs/internal/rpc"
	"dfs/internal/suite"
)

// Neither snapshot lets other users read the last versions, so no step of a round may.
func TestLastVersionStaysPrivate(t *testing.T) {
	suite.NoRace(t)
	mirrored(t, setUp{}, "opened/f opened/former opened/dir/f private/dir/f private/f private/linked open/f", func(primary, standby *cluster) {
		ctx := primary.ctx
		primary.do(primary.Chmod(ctx, "/p/opened", 0o700), primary.Chmod(ctx, "/p/private", 0o700))
		standby.round("")
		primary.do(primary.Chmod(ctx, "/p/opened", 0o755), primary.Rename(ctx, "/p/opened/former", "/p/renamed"),
			primary.RemoveAll(ctx, "/p/opened/dir"), primary.Rename(ctx, "/p/private/dir", "/p/dir"), primary.Rename(ctx, "/p/private/f", "/p/f"),
			primary.Link(ctx, "/p/private/linked", "/p/link"), primary.Chmod(ctx, "/p/open", 0o775))
		const written = "opened/f opened/dir renamed dir/f f link"
		for name := range strings.FieldsSeq(written + " open/f") {
			primary.do(primary.write("/p/"+name, 0, 9000))
		}
		user := standby.As(client.Caller{UID: 7, GID: 7})
		pry := func(far bool, method string) rpc.Fault {
			if far || !strings.Contains("SetAttr Rename Link ChangeMirror", method) {
				return rpc.Fault{}
			}
			for name := range strings.FieldsSeq(written + " opened/former opened/dir/f") {
				if data, _ := user.ReadFile(ctx, "/p/"+name); len(data) > 0 {
					t.Errorf("another user reads %.20q in %s", data, name)
				}
			}
			return rpc.Fault{}
		}
		primary.outage(func() {
			for range 2 {
				if _, out := standby.command(ctx, "run /p", pry); !strings.Contains(out, "has copied everything else") {
					t.Error(out)
				}
				for _, name := range []string{"opened/f", "opened/former", "opened/dir/f", "private/f"} {
					standby.holds("/p/"+name, name)
				}
				must(user.ReadFile(ctx, "/p/open/f"))
			}
		})
		standby.round("")
	})
}

func TestOutdatedFileLosesOneName(t *testing.T) {
	for _, name := range []string{"/p/a/f", "/p/b/f"} {
		mirrored(t, setUp{}, "a/other b/other", func(primary, standby *cluster) {
			primary.do(primary.write("/p/a/f", 0, 9000), primary.Link(primary.ctx, "/p/a/f", "/p/b/f"))
			standby.round("")
			primary.do(primary.write("/p/a/f", 0, 10))
			primary.outage(func() { standby.fails("run /p", "2 outdated entries") })
			primary.do(primary.Remove(primary.ctx, name))
			standby.round("")
		})
	}
}

func TestRollbackPastLostFiles(t *testing.T) {
	suite.NoRace(t)
	for _, next := range []string{"rm /p", "promote /p"} {
		mirrored(t, setUp{}, "d/renamed", func(primary, standby *cluster) {
			ctx, lost := primary.ctx, []string{"/p/d/deleted", "/p/d/changed", "/p/d/linked", "/p/link"}
			for _, name := range lost[:3] {
				primary.do(primary.write(name, 0, 9000))
			}
			primary.do(primary.Link(ctx, "/p/d/linked", "/p/link"))
			standby.round("")
			last := primary.tree("/p")
			primary.do(primary.Remove(ctx, lost[0]), primary.Rename(ctx, "/p/d/renamed", "/p/new"))
			for _, name := range []string{lost[1], lost[2], "/p/new"} {
				primary.put(name, "newer")
			}
			primary.do(primary.Rename(ctx, "/p/d", "/p/e"))
			standby.almostRound()
			standby.outage(func() {
				_, out := standby.command(ctx, "promote /p", nil)
				if standby.record().State != client.MirrorCopy {
					t.Errorf("an incomplete tree is promoted: %s", out)
				}
				for _, name := range lost {
					if _, err := standby.Stat(ctx, name); err == nil || !strings.Contains(out, name) {
						t.Errorf("%s is half restored, or not named: %s", name, out)
					}
				}
				standby.holds("/p/d/renamed", "d/renamed")
			})
			if standby.ok(next, ""); next == "rm /p" {
				standby.keeps(last)
				for _, name := range lost {
					delete(last, strings.TrimPrefix(name, "/p"))
				}
			}
			standby.has("/p", last)
		})
	}
}
