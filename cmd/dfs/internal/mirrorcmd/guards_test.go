package mirrorcmd

import (
	"path"
	"strings"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/rpc"
)

// A subdirectory lists the snapshots of its parent, and so that of the pair.
func TestAdoptionOfSubdirectory(t *testing.T) {
	mirrored(t, setUp{}, "f sub/f", func(primary, standby *cluster) {
		standby.ok("add --adopt dfs://far/p/sub /p", "")
		standby.ok("run /p", "")
		standby.has("/p", primary.tree("/p/sub"))
	})
}

func TestAdoptionSplitsLinks(t *testing.T) {
	mirrored(t, setUp{}, "a b", func(_, standby *cluster) {
		standby.ok("rm /p", "")
		standby.do(standby.Remove(standby.ctx, "/p/b"), standby.Link(standby.ctx, "/p/a", "/p/b"))
		standby.ok("add --adopt dfs://far/p /p", "")
		standby.round("")
	})
}

func TestSnapshotsOfOtherMirrorsStay(t *testing.T) {
	mirrored(t, setUp{}, "f", func(primary, standby *cluster) {
		standby.ok("add dfs://far/p /q", "")
		standby.ok("run /q", "")
		standby.round("")

		standby.ok("promote /p", "")
		primary.ok("add --adopt dfs://far/p /p", "")
		standby.ok("rm /p", "")
		primary.ok("promote /p", "is writable")
	})
}

func TestFailedRollbackPromotesNothing(t *testing.T) {
	mirrored(t, setUp{}, "f", func(primary, standby *cluster) {
		last := primary.tree("/p")
		primary.do(primary.Remove(primary.ctx, "/p/f"))
		standby.almostRound()
		standby.do(standby.Admin().SetQuota(standby.ctx, "/p", client.QuotaChange{Names: new(int64(1))}))
		standby.fails("promote /p", "is not promoted yet")
		if state := standby.record().State; state != client.MirrorCopy {
			t.Errorf("the copy is %s", state)
		}
		standby.do(standby.Admin().SetQuota(standby.ctx, "/p", client.QuotaChange{Names: new(int64(9))}))
		standby.ok("promote /p", "is writable")
		standby.has("/p", last)
	})
}

// A run asks for its diffs by name, and another snapshot takes the name of the pair's.
func TestSnapshotReplacedBeforeDiff(t *testing.T) {
	mirrored(t, setUp{}, "f", func(primary, standby *cluster) {
		ctx, name := primary.ctx, path.Base(primary.snapshotPath(standby.record().Pair.Source))
		primary.put("/p/f", "changed")
		must(primary.CreateSnapshot(ctx, "/p", "later"))
		opening := atCall("ChangeMirror", 1)
		code, out := standby.command(ctx, "run /p", func(_ bool, method string) rpc.Fault {
			if opening(method) {
				primary.do(primary.RenameSnapshot(ctx, "/p", name, "earlier"), primary.RenameSnapshot(ctx, "/p", "later", name))
			}
			return rpc.Fault{}
		})
		if code != 1 || !strings.Contains(out, "has just been replaced") {
			t.Errorf("exit %d: %s", code, out)
		}
		standby.round("wrote 1 file")
	})
}

// A partial file has its full length and mode 0. If the source's file has that mode too, as
// /etc/shadow may, only the time tells them apart.
func TestPartialFileWithModeZero(t *testing.T) {
	mirrored(t, setUp{}, "", func(primary, standby *cluster) {
		ctx, at := primary.ctx, time.Now().Add(-time.Hour)
		primary.do(primary.write("/p/f", 0, 9000), primary.Chmod(ctx, "/p/f", 0), primary.Chtimes(ctx, "/p/f", at, at))
		if happened, _, out := standby.suffer("run /p", killed, atCall("ReadPlan", 1)); !happened {
			t.Errorf("the run was not killed: %s", out)
		}
		time.Sleep(2 * time.Minute) // the dead run's session ends
		standby.round("")
	})
}

// A restore brings back a file and the pair's snapshot, whose chunk has been deleted since. Only a
// round without that pair rewrites the file.
func TestFailbackRepairsRestoredFile(t *testing.T) {
	mirrored(t, setUp{}, "", func(primary, standby *cluster) {
		primary.do(primary.write("/p/f", 0, 9000))
		standby.round("")
		standby.ok("promote /p", "")
		restore := primary.backUp()
		primary.do(primary.DeleteSnapshot(primary.ctx, "/p", primary.snapshots()[0].Name), primary.Remove(primary.ctx, "/p/f"))
		time.Sleep(5 * time.Minute)
		restore()
		primary.ok("add --adopt dfs://far/p /p", "")
		primary.round("wrote 1 file")
	})
}

func TestRefusedMirrorLeavesNoDirectory(t *testing.T) {
	mirrored(t, setUp{}, "", func(_, standby *cluster) {
		standby.do(standby.MkdirAll(standby.ctx, "/user/root/.Trash/old", 0o700))
		standby.fails("add dfs://far/p /user/root/.Trash/new", "trash")
		standby.fails("add dfs://far/p /user/root/.Trash/old", "trash")
		if left := must(standby.ReadDir(standby.ctx, "/user/root/.Trash")); len(left) != 1 {
			t.Errorf("%d directories are left", len(left))
		}
	})
}

// Each mirror has a timer of its own, which must disturb neither a verification nor a failover.
func TestScheduledRuns(t *testing.T) {
	mirrored(t, setUp{}, "f", func(_, standby *cluster) {
		standby.ok("add dfs://far/p /q", "")
		standby.almostRound()
		standby.ok("run --scheduled /p", "another run is at work")
		standby.ok("run --scheduled /q", "wrote 1 file")
		standby.ok("promote /q", "")
		standby.ok("run --scheduled /q", "promoted")
	})
}
