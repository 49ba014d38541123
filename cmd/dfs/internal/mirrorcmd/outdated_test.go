package mirrorcmd

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/onclient/health"
	"dfs/internal/suite"
)

// outage makes all chunks unreadable while do runs. Small files have none.
func (c *cluster) outage(do func()) {
	c.t.Helper()
	time.Sleep(time.Minute) // no snapshot can be taken while recent writes are out of reach
	c.do(c.nodes.KillChunkserver(c.ctx, 0))
	c.disks[0] = c.disks[0].Kill()
	do()
	c.do(c.nodes.StartChunkserver(c.ctx, 0))
	time.Sleep(10 * time.Second)
}

// text returns a file's bytes, or "absent".
func (c *cluster) text(name string) string {
	data, err := c.ReadFile(c.ctx, name)
	if errors.Is(err, client.ErrNotExist) {
		return "absent"
	}
	return string(must(data, err))
}

func (c *cluster) holds(name, want string) {
	c.t.Helper()
	if got := c.text(name); got != want {
		c.t.Fatalf("%.50s has %.20q, want %.20q", name, got, want)
	}
}

func TestEntryFailsAlone(t *testing.T) {
	suite.NoRace(t)
	mirrored(t, setUp{}, "replaced dir/child private/moved", func(primary, standby *cluster) {
		ctx, want := primary.ctx, map[string]string{"replaced": "replaced", "dir/child": "dir/child", "public": "private/moved", "new": "absent"}
		for _, name := range []string{"cut", "former", "linked", "log"} {
			primary.do(primary.write("/p/"+name, 0, 9000))
			want[name] = primary.text("/p/" + name)
		}
		primary.do(primary.Link(ctx, "/p/linked", "/p/link"))
		standby.round("")
		primary.do(primary.Truncate(ctx, "/p/cut", 5000), primary.Rename(ctx, "/p/former", "/p/renamed"), primary.Rename(ctx, "/p/log", "/p/log.1"),
			primary.Remove(ctx, "/p/replaced"), primary.RemoveAll(ctx, "/p/dir"),
			primary.Rename(ctx, "/p/private/moved", "/p/public"), primary.Remove(ctx, "/p/private"))
		for _, name := range []string{"cut", "renamed", "linked", "log.1", "replaced", "dir", "new", "public"} {
			primary.do(primary.write("/p/"+name, 0, 6000))
		}
		want["link"], want["log.1"] = want["linked"], want["log"]
		primary.outage(func() {
			for round := range 3 {
				for _, name := range []string{"a", "log", "m/m", "z"} {
					want[name] = fmt.Sprint(round)
					primary.put("/p/"+name, want[name])
				}
				for at, again := 20, round < 2; again; at += suite.Scale(t, 1000, suite.Effort(71, 17)) {
					again, _, _ = standby.suffer("run /p", killed, atCall("", at))
				}
				standby.fails("run /p", "/p/cut")
				for name, text := range want {
					standby.holds("/p/"+name, text)
				}
			}
			standby.ok("status", "/p/renamed")
			standby.ok("status --json", `"path":"/p/new"`)
			standby.fails("status --strict", "partial")
			if v := health.Judge(must(standby.Admin().ClusterReport(ctx)), nil, time.Now()); !strings.Contains(fmt.Sprint(v), `outdated entries ("/p/cut"`) {
				t.Errorf("health says %v", v)
			}
			if _, err := standby.As(client.Caller{UID: 7, GID: 7}).ReadFile(ctx, "/p/public"); !errors.Is(err, client.ErrPermission) {
				t.Errorf("another user reads the old version in its new place: %v", err)
			}
		})
		standby.round("")
		standby.ok("status --strict", "")
		if n := len(primary.snapshots()); n != 1 {
			t.Errorf("the source has %d snapshots", n)
		}
	})
}

func TestPromotionAfterPartialRound(t *testing.T) {
	suite.NoRace(t)
	for line, want := range map[string]string{"promote /p": "f", "promote --partial /p": "newer"} {
		mirrored(t, setUp{}, "f", func(primary, standby *cluster) {
			primary.do(primary.write("/p/db", 0, 9000))
			for i := range 40 {
				primary.put(fmt.Sprint("/p/unchanged/", i), "data")
			}
			standby.round("")
			primary.do(primary.write("/p/db", 0, 10))
			primary.put("/p/f", "newer")
			primary.ok("demote /p", "")
			primary.outage(func() {
				if code, out := standby.command(standby.ctx, "run /p", nil); code != 1 || strings.Contains(out, "The source is demoted") {
					t.Errorf("exit %d: %s", code, out)
				}
			})
			newer := standby.tree("/p")
			standby.ok(line, "Outdated: /p/db")
			standby.holds("/p/.snapshot/"+standby.advised("status", `dfs://far/p (\S+)`)+"/f", want)
			standby.holds("/p/.snapshot/"+standby.advised("status --json", `"snapshot":"([^"]+)","source"`)+"/f", want)
			if standby.holds("/p/f", want); want != "newer" {
				standby.has("/p/.snapshot/"+standby.advised("promote --partial /p", `dfs snapshot rollback /p (\S+)`), newer)
			}

			primary.ok("add --adopt dfs://far/p /p", "")
			if calls, _ := primary.cost("run /p"); calls > 40 {
				t.Errorf("the failback takes %d calls", calls)
			}
			primary.has("/p", standby.tree("/p"))
			primary.ok("promote /p", "")
			standby.ok("add --adopt dfs://far/p /p", "")
			standby.round("")
			standby.keeps(newer)
		})
	}
}

func TestEntryFailsWithoutPair(t *testing.T) {
	mirrored(t, setUp{}, "f g", func(primary, standby *cluster) {
		standby.ok("rm /p", "")
		primary.do(primary.write("/p/f", 0, 9000))
		primary.outage(func() {
			for dir, want := range map[string]string{"/p": "f", "/first": "absent"} {
				standby.ok("add --adopt dfs://far/p "+dir, "")
				standby.fails("run "+dir, dir+"/f")
				standby.fails("promote "+dir, "--partial")
				standby.ok("promote --partial "+dir, "is writable")
				standby.holds(dir+"/f", want)
				standby.holds(dir+"/g", "g")
			}
		})
	})
}

// The restored version is a new inode with the size and the time of the target's.
func TestRestoredFileIsNotFinished(t *testing.T) {
	mirrored(t, setUp{}, "", func(primary, standby *cluster) {
		ctx, at := primary.ctx, time.Unix(1, 0)
		primary.do(primary.write("/p/f", 0, 9000), primary.Chtimes(ctx, "/p/f", at, at))
		standby.round("")
		old := primary.text("/p/f")
		primary.do(primary.Rename(ctx, "/p/f", "/p/f~"), primary.write("/p/f", 0, 9000), primary.Chtimes(ctx, "/p/f", at, at))
		primary.outage(func() { standby.suffer("run /p", killed, atCall("Summary", 1)) })
		if standby.holds("/p/f", old); !standby.record().Unfinished {
			t.Error("the run was not killed")
		}
		standby.round("")
	})
}

func TestTooManyEntriesFail(t *testing.T) {
	suite.NoRace(t)
	mirrored(t, setUp{}, "d/f", func(primary, standby *cluster) {
		primary.do(primary.write("/p/d/f", 0, 9000))
		for i := range 260 {
			primary.do(primary.Link(primary.ctx, "/p/d/f", fmt.Sprint("/p/d/", i)))
		}
		primary.outage(func() {
			standby.fails("run /p", "too many")
			primary.do(primary.RemoveAll(primary.ctx, "/p/d"))
			standby.round("")
		})
	})
}

func TestRecentWriteOutOfReach(t *testing.T) {
	mirrored(t, setUp{}, "", func(primary, standby *cluster) {
		ctx := primary.ctx
		primary.do(primary.Admin().SetSettings(ctx, map[string]string{"dead_after": "1h"}), primary.write("/p/recent", 0, 9000))
		primary.do(primary.nodes.KillChunkserver(ctx, 0))
		began := time.Now()
		standby.advised("run /p", `(recent writes to "recent").*start it.*dead_after`)
		if took := time.Since(began); took > 3*time.Minute {
			t.Errorf("the run takes %v", took)
		}
		standby.fails("status --strict", "dead_after")
		primary.do(primary.Admin().SetSettings(ctx, map[string]string{"dead_after": "30s"}))
		standby.fails("run /p", "has copied everything else")
	})
}
