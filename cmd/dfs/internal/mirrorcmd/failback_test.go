package mirrorcmd

import (
	"fmt"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/suite"
)

func TestFailbackRepairsLostFiles(t *testing.T) {
	suite.NoRace(t)
	mirrored(t, setUp{}, "d/small", func(primary, standby *cluster) {
		ctx := primary.ctx
		for _, name := range []string{"same", "d/moved", "linked", "changed"} {
			primary.do(primary.write("/p/"+name, dfs.MiB-5000, 9000))
		}
		for i := range 100 {
			primary.put(fmt.Sprint("/p/intact/", i), "data")
		}
		primary.do(primary.Link(ctx, "/p/linked", "/p/intact/link"))
		standby.round("")
		primary.do(primary.Rename(ctx, "/p/d", "/p/here"))
		primary.loseDisk()
		standby.ok("promote /p", "")
		standby.do(standby.Rename(ctx, "/p/d", "/p/there"), standby.write("/p/changed", 0, 10))
		primary.ok("add --adopt dfs://far/p /p", "")
		standby.ok("demote /p", "")
		if calls, _ := primary.cost("run /p"); calls > 100 {
			t.Errorf("the failback takes %d calls", calls)
		}
		if n := must(primary.Admin().Fsck(ctx, "/p", client.FsckOptions{}, func(client.Finding) error { return nil })).MissingFiles; n > 0 {
			primary.t.Fatalf("%d files stay unreadable", n)
		}
		primary.round("has all its data")
	})
}

func TestFileLostAtBothSites(t *testing.T) {
	mirrored(t, setUp{}, "f", func(primary, standby *cluster) {
		primary.do(primary.write("/p/lost", 0, 9000))
		standby.round("")
		primary.loseDisk()
		standby.loseDisk()
		primary.put("/p/f", "newer")
		primary.ok("demote /p", "")
		standby.fails("run /p", "/p/lost")
		standby.ok("promote --partial /p", "1 unreadable file")
		standby.holds("/p/f", "newer")
	})
}

func TestFailbackKeepsHistory(t *testing.T) {
	mirrored(t, setUp{}, "f team/project/f", func(primary, standby *cluster) {
		ctx := primary.ctx
		standby.ok("promote /p", "")
		standby.do(standby.RemoveAll(ctx, "/p/team"))
		primary.put("/p/late/f", "late")
		must(primary.CreateSnapshot(ctx, "/p/late", "s"))
		must(primary.CreateSnapshot(ctx, "/p/team/project", "s"))
		primary.do(primary.Admin().ScheduleSnapshots(ctx, "/p/team/project", time.Hour, 1))
		primary.ok("add --adopt dfs://far/p /p", "")
		kept := primary.advised("run /p", `lacks /p/team/project\. Its snapshots are now in (\S+)/\.snapshot`)
		standby.ok("demote /p", "")
		primary.ok("run /p", "has all its data")
		primary.ok("promote /p", "")
		primary.holds(kept+"/.snapshot/s/f", "team/project/f")
		primary.holds("/p/team", "absent")
		if _, about, err := primary.Snapshots(ctx, kept); err != nil || len(about.Rules) > 0 {
			t.Errorf("a schedule will replace the history: %v, %v", about.Rules, err)
		}
		standby.ok("add --adopt dfs://far/p /p", "")
		standby.round("")
	})
}

func TestFailbackPastHeldFiles(t *testing.T) {
	mirrored(t, setUp{}, "guarded immutable z", func(primary, standby *cluster) {
		ctx := primary.ctx
		primary.do(primary.Link(ctx, "/p/immutable", "/outside"), primary.SetFlags(ctx, "/outside", client.Immutable))
		standby.ok("run /p", "")
		standby.ok("promote /p", "")
		lock, _, err := primary.Lock(ctx, "/p/guarded")
		primary.do(err, standby.SetFlags(ctx, "/p/immutable", 0), standby.Chmod(ctx, "/p/guarded", 0o600))
		for _, name := range []string{"/p/guarded", "/p/immutable", "/p/z"} {
			standby.put(name, "newer")
		}
		primary.ok("add --adopt dfs://far/p /p", "")
		for range 2 {
			primary.fails("run /p", "2 outdated entries")
			primary.holds("/p/guarded", "guarded")
			primary.holds("/p/z", "newer")
		}
		primary.do(lock.Unlock())
		primary.fails("run /p", "1 outdated entry")
		primary.holds("/p/guarded", "newer")
	})
}

// The masters keep a directory with snapshots out of every trash.
func TestHistoryMovesToTrash(t *testing.T) {
	mirrored(t, setUp{}, "ann/project/f ann/.Trash/other", func(primary, standby *cluster) {
		standby.ok("add dfs://far/p /user", "")
		standby.ok("run /user", "")
		must(standby.CreateSnapshot(standby.ctx, "/user/ann/project", "s"))
		primary.do(primary.Rename(primary.ctx, "/p/ann/project", "/p/ann/.Trash/project"))
		kept := standby.advised("run /user", `now in (\S+)/\.snapshot`)
		standby.holds(kept+"/.snapshot/s/f", "ann/project/f")
		standby.do(standby.DeleteSnapshot(standby.ctx, kept, "s"))
		standby.ok("run /user", "")
		standby.has("/user", primary.tree("/p"))
	})
}
