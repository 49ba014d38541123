package mirrorcmd

import (
	"errors"
	"fmt"
	"os"
	"path"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/rpc"
	"dfs/internal/suite"
)

// TestFaultAtEachStep tries every fault at every call in the soak tier, and otherwise a sample.
func TestFaultAtEachStep(t *testing.T) {
	suite.Long(t)
	suite.NoRace(t)
	for f := range faults {
		t.Run(fmt.Sprint("run/", f), func(t *testing.T) { faultAtEachStep(t, "run /p", f) })
		if f != linkCut && f != farLeaderRestarts {
			t.Run(fmt.Sprint("promote/", f), func(t *testing.T) { faultAtEachStep(t, "promote /p", f) })
		}
	}
}

func faultAtEachStep(t *testing.T, line string, f fault) {
	mirrored(t, setUp{}, "a/1 b/2 0", func(primary, standby *cluster) {
		for i, happened := 0, true; happened; i++ {
			ctx, last := primary.ctx, primary.tree("/p")
			primary.do(primary.Exchange(ctx, "/p/a", "/p/b"), primary.Rename(ctx, fmt.Sprint("/p/", i), fmt.Sprint("/p/", i+1)), primary.write("/p/big", 0, 9000))
			if line == "promote /p" {
				standby.almostRound()
			}
			happened, _, _ = standby.suffer(line, f, atCall("", suite.Effort(9+int(f)*5+i*31, 1+i)))
			if line == "promote /p" {
				standby.ok(line, "is writable")
				standby.has("/p", last)
				standby.ok("add --adopt dfs://far/p /p", "")
			}
			standby.round("")
			if n := len(primary.snapshots()); n != 1 {
				standby.t.Fatalf("the source has %d snapshots", n)
			}
		}
	})
}

// The model test excuses a file that reports no holes at all.
func TestCopyIsSparse(t *testing.T) {
	mirrored(t, setUp{}, "", func(primary, standby *cluster) {
		primary.do(primary.write("/p/f", 50_000, 100))
		standby.round("(100 B)")
		if got := standby.tree("/p")["/f"]; !strings.HasSuffix(got, "data=[50000 50100]") {
			t.Error(got)
		}
	})
}

func TestBadOperands(t *testing.T) {
	mirrored(t, setUp{}, "f", func(primary, standby *cluster) {
		before := primary.tree("/p")
		standby.put("/full/f", "f")
		standby.do(standby.Mkdir(standby.ctx, "/empty", 0o755))
		standby.expect("add /p dfs://far/p", 255, "The source comes first")
		standby.expect("add --max-lag soon dfs://far/p /q", 255, "needs an age")
		standby.expect("run --bwlimit 5 /p", 255, "needs bytes per second")
		for line, want := range map[string]string{
			"add dfs://near/full /q":                   "is in the source's cluster",
			"add dfs://near/empty dfs://far/p":         "has files",
			"add --adopt dfs://near/empty dfs://far/p": "would delete everything",
			"add --adopt dfs://near/p dfs://far/p":     "is itself a copy",
			"add dfs://far/p /full":                    "--adopt",
			"add dfs://far/p /full/f":                  "Is not a directory",
			"add dfs://far/p/f /q":                     "Is not a directory",
			"add dfs://far/none /q":                    "No such file",
			"add dfs://far/p/.snapshot /q":             "is part of a snapshot",
			"add dfs://far/p /p":                       "already",
			"run /full":                                "is not a mirror",
			"promote dfs://far/p":                      "is not a mirror",
			"rm /full":                                 "is not a mirror",
			"demote /p":                                "copy",
		} {
			standby.fails(line, want)
		}
		primary.has("/p", before)

		standby.ok("add --json --max-lag 2d dfs://far/p/ /q", `"max_lag_seconds":172800`)
		standby.fails("promote /q", "has no snapshot of a complete round")
		standby.ok("run --json", `"written":1`)
		standby.ok("status", "/q copy 0s dfs://far/p/ mirror-")
		standby.ok("rm --json /q", `"state":"none"`)
		standby.ok("rm /p", "is an ordinary directory")
		standby.has("/q", before)
		standby.put("/q/new", "")
		standby.ok("status", "has no mirrors")
		if left := primary.snapshots(); len(left) > 0 {
			t.Errorf("the source still has %v", left)
		}
	})
}

func TestDoubtStopsMirror(t *testing.T) {
	suite.Long(t)
	suite.NoRace(t)
	deleteSnapshot := func(c *cluster, id client.Index) { c.do(c.DeleteSnapshot(c.ctx, "/p", path.Base(c.snapshotPath(id)))) }
	restoreAfterRound := func(c, primary, standby *cluster) {
		restore := c.backUp()
		primary.put("/p/later", "later")
		standby.round("")
		restore()
	}
	for name, c := range map[string]struct {
		cause func(primary, standby *cluster)
		want  string
	}{
		"source's snapshot": {func(p, s *cluster) { deleteSnapshot(p, s.record().Pair.Source) }, "was deleted"},
		"copy's snapshot":   {func(_, s *cluster) { deleteSnapshot(s, s.record().Pair.Own) }, "deleted"},
		"other directory":   {func(p, _ *cluster) { p.do(p.Rename(p.ctx, "/p", "/old")) }, "another directory"},
		"other cluster":     {func(_, s *cluster) { s.far = newCluster(s.t, setUp{}) }, "another cluster"},
		"older source":      {func(p, s *cluster) { restoreAfterRound(p, p, s) }, "restored"},
		"restored source":   {func(p, _ *cluster) { p.backUp()() }, "restored"},
		"restored copy":     {func(p, s *cluster) { restoreAfterRound(s, p, s) }, "restored"},
		"restored after a promotion": {func(_, s *cluster) {
			restore := s.backUp()
			s.ok("promote /p", "")
			s.do(s.write("/p/big", 0, 100))
			restore()
		}, "restored"},
	} {
		t.Run(name, func(t *testing.T) {
			mirrored(t, setUp{}, "f", func(primary, standby *cluster) {
				primary.do(primary.write("/p/big", 0, 9000))
				standby.round("")
				c.cause(primary, standby)
				standby.far.put("/p/new", "new")
				before := standby.tree("/p")
				standby.fails("run", c.want)
				standby.ok("status /p", "dfs mirror add --adopt dfs://far/p /p")
				standby.has("/p", before)
				standby.ok("add --adopt dfs://far/p /p", "keeps the earlier files")
				standby.round("")
				standby.keeps(before)
			})
		})
	}
}

// After a restore, a file has a write that is newer than the backup.
func TestFailbackToRestoredSource(t *testing.T) {
	mirrored(t, setUp{}, "f", func(primary, standby *cluster) {
		primary.do(primary.write("/p/big", 0, 9000))
		standby.round("")
		restore := primary.backUp()
		primary.do(primary.write("/p/big", 0, 100))
		standby.ok("promote /p", "")
		restore()
		primary.ok("add --adopt dfs://far/p /p", "")
		primary.round("wrote 1 file")
	})
}

// The backup knows neither the promotion nor the write that has followed it.
func TestPromoteAfterRestore(t *testing.T) {
	mirrored(t, setUp{}, "f", func(primary, standby *cluster) {
		primary.do(primary.write("/p/big", 0, 9000))
		standby.round("")
		restore := standby.backUp()
		standby.ok("promote /p", "")
		standby.do(standby.write("/p/big", 0, 100))
		restore()
		before := standby.tree("/p")
		standby.ok("promote /p", "")
		standby.has("/p", primary.tree("/p"))
		standby.keeps(before)
	})
}

func TestFrozenRun(t *testing.T) {
	for _, line := range []string{"run /p", "promote /p", "rm /p"} {
		mirrored(t, setUp{}, "d/f", func(primary, standby *cluster) {
			primary.do(primary.Rename(primary.ctx, "/p/d", "/p/e"))
			var after map[string]string
			frozen := atCall("Rename", 2)
			code, out := standby.command(standby.ctx, "run /p", func(_ bool, method string) rpc.Fault {
				if frozen(method) {
					standby.ok("run", "another run is at work")
					standby.ok(line, "")
					after = standby.tree("/p")
				}
				return rpc.Fault{}
			})
			if standby.has("/p", after); code != 1 || !strings.Contains(out, "has taken over") {
				t.Errorf("after %s: exit %d, %s", line, code, out)
			}
		})
	}
}

func TestSourceCannotDestroyHistory(t *testing.T) {
	mirrored(t, setUp{}, "d/f g", func(primary, standby *cluster) {
		good := primary.tree("/p")
		primary.ahead.Store(int64(365 * 24 * time.Hour))
		primary.do(primary.RemoveAll(primary.ctx, "/p/d"))
		for range 3 {
			primary.put("/p/g", string(noise(9)))
			standby.round("")
		}
		standby.keeps(good)
		standby.ok("status --json", `"lag_seconds":0`)
	})
}

// A file of an abandoned target can have the size and time of the next one.
func TestDeletedTarget(t *testing.T) {
	mirrored(t, setUp{}, "f", func(primary, standby *cluster) {
		ctx, at := primary.ctx, time.Now().Add(-time.Hour)
		primary.do(primary.write("/p/new", 0, 9000), primary.Chtimes(ctx, "/p/new", at, at))
		standby.almostRound()
		primary.do(primary.write("/p/new", 0, 9000), primary.Chtimes(ctx, "/p/new", at, at))
		primary.do(primary.DeleteSnapshot(ctx, "/p", path.Base(primary.snapshotPath(standby.record().Target))))
		standby.round("wrote 1 file")
	})
}

func TestLostChunkAtSource(t *testing.T) {
	mirrored(t, setUp{}, "f", func(primary, standby *cluster) {
		good := primary.tree("/p")
		primary.do(primary.write("/p/lost", 0, 9000))
		primary.loseDisk()
		standby.fails("run /p", "dfs admin fsck")
		standby.ok("status", "Outdated: /p/lost cannot be read")
		standby.keeps(good)
		primary.do(primary.Remove(primary.ctx, "/p/lost"))
		standby.round("")
	})
}

func TestChecksumRepairsCopy(t *testing.T) {
	mirrored(t, setUp{}, "f", func(primary, standby *cluster) {
		primary.do(primary.write("/p/lost", 0, 9000))
		standby.round("")
		standby.ok("run --checksum /p", "wrote 0 files")
		standby.loseDisk()
		standby.fails("run /p", "1 unreadable file, such as /p/lost")
		standby.ok("run --checksum /p", "Repaired /p/lost")
		standby.round("wrote 0 files")
	})
}

func TestFullCopy(t *testing.T) {
	mirrored(t, setUp{}, "f", func(primary, standby *cluster) {
		ctx, good := primary.ctx, primary.tree("/p")
		standby.do(standby.Admin().SetQuota(ctx, "/p", client.QuotaChange{Names: new(int64(4))}))
		primary.do(primary.Remove(ctx, "/p/f"))
		primary.put("/p/a/b/c/d", "")
		standby.fails("run /p", "raise or clear the copy's quota")
		standby.ok("promote /p", "keeps the earlier files")
		standby.has("/p", good)
		standby.ok("add --adopt dfs://far/p /p", "")
		standby.fails("run /p", "quota")
		primary.do(primary.RemoveAll(ctx, "/p/a/b"))
		standby.round("")
	})
}

func TestCopyBelowExpiryRule(t *testing.T) {
	mirrored(t, setUp{}, "f", func(primary, standby *cluster) {
		ctx := standby.ctx
		standby.do(standby.Mkdir(ctx, "/scratch", 0o755))
		standby.ok("add dfs://far/p /scratch/p", "")
		standby.ok("run /scratch/p", "")
		standby.put("/scratch/z", "")
		standby.do(standby.Admin().SetExpiry(ctx, "/scratch", []client.ExpiryClause{{Age: time.Minute}}, client.ExpiryOptions{TrashUser: "root"}))
		for len(must(standby.ReadDir(ctx, "/scratch"))) > 1 {
			time.Sleep(time.Minute)
		}
		standby.has("/scratch/p", primary.tree("/p"))
	})
}

// A file with the most links that it can have has no room for a new name beside the old one.
func TestRenameAtLinkLimit(t *testing.T) {
	suite.Soak(t)
	suite.NoRace(t)
	mirrored(t, setUp{}, "d/f", func(primary, standby *cluster) {
		var links errgroup.Group
		links.SetLimit(64) // concurrent calls share the masters' commits
		for i := range dfs.LinkMax - 1 {
			links.Go(func() error { return primary.Link(primary.ctx, "/p/d/f", fmt.Sprint("/p/", i)) })
		}
		primary.do(links.Wait())
		standby.ok("run /p", "")
		primary.do(primary.Rename(primary.ctx, "/p/0", "/p/d/0"), primary.Rename(primary.ctx, "/p/1", "/p/d/1"))
		standby.round("wrote 0 files")
	})
}

func TestFailbackAfterWritesToBoth(t *testing.T) {
	mirrored(t, setUp{tls: true}, "renamed/f deleted/f left/f history/f shared", func(primary, standby *cluster) {
		ctx, quota := primary.ctx, client.QuotaChange{Names: new(int64(9))}
		standby.ok("promote /p", "Keep all clients away")
		standby.fails("run /p", "is promoted")
		standby.ok("run", "has no copies")
		standby.do(standby.Rename(ctx, "/p/renamed", "/p/new"), standby.RemoveAll(ctx, "/p/deleted"))
		standby.put("/p/shared", "of the standby")
		primary.put("/p/late", "never copied")
		primary.do(primary.Admin().SetQuota(ctx, "/p/renamed", quota), primary.Admin().SetQuota(ctx, "/p/deleted", quota),
			primary.Rename(ctx, "/p/left", "/outside"), primary.Link(ctx, "/p/shared", "/outside/shared"))
		must(primary.CreateSnapshot(ctx, "/p/history", "s"))
		before := primary.tree("/p")
		primary.ok("add --adopt dfs://far/p /p", "The source lacks /p/deleted.")
		primary.round("/p/deleted, so it was deleted with its quota")
		primary.keeps(before)
		if must(primary.QuotaAt(ctx, "/p/new")).NameLimit != 9 || string(must(primary.ReadFile(ctx, "/outside/shared"))) != "shared" {
			t.Error("the failback has lost a quota, or changed a file outside")
		}
		standby.do(standby.RemoveAll(ctx, "/p/history"))
		primary.ok("run /p", "The source lacks /p/history. Its snapshots")
	})
}

// No step of a round may show users what they could not read before it, and cannot read after it.
func TestRoundHidesPrivateData(t *testing.T) {
	mirrored(t, setUp{}, "d/f z/f", func(primary, standby *cluster) {
		ctx := primary.ctx
		primary.put("/p/private/file", "secret")
		primary.put("/p/private/dir/f", "secret")
		primary.do(primary.Chmod(ctx, "/p/private", 0o700))
		standby.round("")
		primary.put("/p/private/file", "public")
		primary.put("/p/private/dir/f", "public")
		primary.do(primary.Chmod(ctx, "/p/d", 0o700), primary.Rename(ctx, "/p/z/f", "/p/private/f"),
			primary.Rename(ctx, "/p/private/file", "/p/file"), primary.Rename(ctx, "/p/private/dir", "/p/dir"))
		primary.put("/p/d/f", "secret")
		primary.put("/p/private/f", "secret")
		standby.command(ctx, "run --bwlimit 64K /p", func(bool, string) rpc.Fault { // the limit makes it sequential
			for _, name := range []string{"/p/d/f", "/p/z/f", "/p/file", "/p/dir/f"} {
				if data, _ := standby.As(client.Caller{UID: 7, GID: 7}).ReadFile(ctx, name); string(data) == "secret" {
					t.Errorf("another user has read %s", name)
				}
			}
			return rpc.Fault{}
		})
		standby.round("wrote 0 files")
	})
}

func TestPlannedSwitches(t *testing.T) {
	suite.Long(t)
	mirrored(t, setUp{tls: true}, "f", func(source, own *cluster) {
		for i := range suite.Effort(2, 20) {
			var acknowledged [2][]byte // by a writer that syncs, and by one that closes
			var started, writers sync.WaitGroup
			for w := range acknowledged {
				started.Add(1)
				writers.Go(func() {
					acknowledged[w] = source.appendUntilRefused(fmt.Sprint("/p/", w), w == 0, sync.OnceFunc(started.Done))
				})
			}
			if started.Wait(); i%3 == 0 {
				own.almostRound()
			}
			source.ok("demote /p", "is read-only")
			own.ok("run /p", "The source is demoted")
			own.ok("promote /p", "")
			writers.Wait()
			for w, want := range acknowledged {
				if got := must(own.ReadFile(own.ctx, fmt.Sprint("/p/", w))); len(want) == 0 || !strings.HasPrefix(string(got), string(want)) {
					t.Errorf("switch %d: writer %d has %d of %d bytes", i, w, len(got), len(want))
				}
			}
			source, own = own, source
			own.ok("add --adopt dfs://far/p /p", "")
			own.ok("run /p", "(0 B)")
		}
	})
}

// appendUntilRefused rewrites a file, and returns what it has synced or closed.
func (c *cluster) appendUntilRefused(name string, syncs bool, started func()) (acknowledged []byte) {
	defer started()
	f, err := c.Create(c.ctx, name, 0o644)
	for n := 1; err == nil; n++ {
		data := noise(dfs.KiB)
		if _, err = f.WriteAt(data, int64(len(acknowledged))); syncs {
			err = errors.Join(err, f.Sync(c.ctx))
		} else {
			err = errors.Join(err, f.Close())
		}
		if err != nil {
			_ = f.Close()
			break
		}
		if acknowledged = append(acknowledged, data...); !syncs {
			f, err = c.OpenFile(c.ctx, name, os.O_WRONLY, 0)
		}
		if n%8 == 0 { // virtual time passes only while everybody waits
			time.Sleep(100 * time.Millisecond)
			started()
		}
	}
	return acknowledged
}

func TestHugeSparseFiles(t *testing.T) {
	mirrored(t, setUp{}, "0 1 2 3 4 5 6 7 8 9", func(primary, standby *cluster) {
		for i := range 10 {
			primary.do(primary.Truncate(primary.ctx, fmt.Sprint("/p/", i), 1<<60))
		}
		standby.ok("run /p", "wrote 10 files")
		if size := must(standby.Stat(standby.ctx, "/p/9")).Size(); size != 1<<60 {
			t.Errorf("a copy has %d bytes", size)
		}
	})
}
