package web

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/bubble"
	"dfs/internal/rpc"
	"dfs/master"
	"dfs/testcluster"
)

// withCountedCalls runs a test with a function that returns how often the pages have called the
// leader since its last use.
func withCountedCalls(t *testing.T, test func(s site, c *testcluster.Cluster, calls func() int64)) {
	type pageKey struct{}
	bubble.Test(t, func(t *testing.T) {
		var n atomic.Int64
		c, root := startClusterWith(t, testcluster.Config{
			Master: func(c *master.Config) { c.WriteLease = 5 * time.Minute },
			Faults: func(ctx context.Context, _, method string) rpc.Fault {
				if ctx.Value(pageKey{}) != nil && strings.HasPrefix(method, "/dfs.v1.Master/") {
					n.Add(1)
				}
				return rpc.Fault{}
			},
		})
		s := newSite(t, root, "/d")
		s.ann.ctx = context.WithValue(s.ctx, pageKey{}, true)
		test(s, c, func() int64 { return n.Swap(0) })
	})
}

// Listings had no sizes for directories, and the usage page walked every tree.
func TestSizesFromSums(t *testing.T) {
	withCountedCalls(t, func(s site, _ *testcluster.Cluster, calls func() int64) {
		for i := range 100 {
			var b client.Batch
			dir := fmt.Sprintf("/d/%02d", i)
			b.Mkdir(dir, 0o755)
			b.Mkdir(dir+"/below", 0o755)
			b.WriteFile(dir+"/below/f", make([]byte, 100-i), 0o644)
			s.must(s.ann.FS.Commit(s.ctx, &b))
		}
		s.put("file", strings.Repeat("x", 200))
		for target, want := range map[string][]string{
			"/files/d":           {"00 100 B", "99 1 B", "file 200 B"},
			"/files/d?sort=size": {"99 1 B", "00 100 B", "file 200 B"},
			"/files/d?sort=time": {"00 100 B"},
			"/usage/d":           {"15.4 KiB of space 5.1 KiB in 101 files", "file 3 % 600 B", "00/ 1 % 300 B 100 B 1"},
		} {
			s.ann.get(target).is(ok, want...)
			if n := calls(); n < 100 || n > 110 {
				t.Errorf("%s calls the leader %d times", target, n)
			}
		}
		s.must(s.ann.FS.Remove(s.ctx, "/d/file"))
		s.ann.get("/usage/d").is(ok, "in 100 files").lacks("Scan again")

		// Only the directory with hard links is walked. Holes and links count as they do in quotas.
		s.must(errors.Join(s.ann.FS.Link(s.ctx, "/d/00/below/f", "/d/00/below/twin"), s.ann.FS.Truncate(s.ctx, "/d/01/below/f", mib)))
		s.must(s.ann.FS.Chmod(s.ctx, "/d/02", 0o700))
		s.bob.get("/files/d").is(ok, "00 –", "01 1 MiB", "02 –", "03 97 B")
		calls()
		s.ann.get("/usage/d").is(ok, "in 100 files", "Scan again", "01/ 99 % 3 MiB", "00/ 0 % 300 B 100 B 1").lacks("twice")
		if n := calls(); n > 110 {
			t.Errorf("with one hard link, the usage page calls the leader %d times", n)
		}
		s.must(s.ann.FS.Link(s.ctx, "/d/03/below/f", "/d/04/twin"))
		s.ann.then(s.ann.get("/usage/d?anew")).is(ok, "Up to 291 B of the space may be counted twice")
		s.snapshot("s")
		s.ann.get("/usage/d/.snapshot/s/03").is(ok, "97 B in 1 file")
	})
}

// The pages showed no quota, and the overview named either no directory or all.
func TestQuotas(t *testing.T) {
	withCountedCalls(t, func(s site, _ *testcluster.Cluster, calls func() int64) {
		s.must(errors.Join(s.ann.FS.MkdirAll(s.ctx, "/d/team/sub", 0o755), s.ann.FS.Mkdir(s.ctx, "/d/secret", 0o700)))
		s.put("team/sub/f", strings.Repeat("x", 300))
		s.ann.get("/files/d").is(ok).lacks(`id="quota"`)
		for dir, limits := range map[string][2]int64{"/d": {10, 9000}, "/d/team": {100, 1000}, "/d/secret": {1, client.NoLimit}} {
			s.must(s.root.Admin().SetQuota(s.ctx, dir, client.QuotaChange{Names: &limits[0], Space: &limits[1]}))
		}
		for _, page := range []string{"/files/d/team/sub", "/usage/d/team/sub"} {
			s.bob.get(page).is(ok, "/d/team: 900 B of", "of space (90 %)", "/d: 5 of 10 names (50 %)").lacks("of 100 names")
		}
		s.ann.d.monitor.poll(s.ctx)
		s.ann.get("/").is(ok, `2 quotas at least 90 % full ("/d/secret" at 100 % of its names, "/d/team" at 90 % of its space)`)
		s.bob.get("/").is(ok, `2 quotas at least 90 % full ("/d/team" at 90 %`, "you may list /d/team.").lacks("secret")
		s.bob.get("/quotas").is(ok, "/d/team: 900 B", "/d: 900 B").lacks("secret", "only the top")
		calls()
		if s.ann.get("/").is(ok, "/d/secret"); calls() != 2 {
			t.Error("a refresh of the overview repeats the search")
		}
		s.must(s.ann.FS.Chmod(s.ctx, "/d/team", 0o700))
		s.bob.get("/").is(ok, "2 quotas", "found none of these").lacks("/d/team")
		s.ann.Unconfirmed, s.ann.FS = true, nil
		s.ann.get("/").is(ok, "2 quotas").lacks("/d/")
	})
}

func TestSchedules(t *testing.T) {
	withCountedCalls(t, func(s site, c *testcluster.Cluster, _ func() int64) {
		s.must(s.root.Admin().ScheduleSnapshots(s.ctx, "/d", 36*time.Hour, 7))
		s.snapshot("s")
		page := s.ann.get("/snapshots/d").is(ok, "Every 36 hours, keeping 7.")
		if !strings.Contains(page.Body.String(), `<td class="dim time">`) {
			t.Error("the times may wrap")
		}
		s.ann.get("/quotas").is(ok, "/d Every 36 hours, keeping 7.")
		s.bob.get("/quotas").is(ok, "None of your directories")

		// No snapshot can be taken while the chunkservers of an open file are down.
		f, err := s.root.OpenFile(s.ctx, "/d/f", os.O_CREATE|os.O_WRONLY, 0o644)
		s.must(err)
		defer closeQuietly(f)
		_, err = f.Write(random(100_000))
		s.must(errors.Join(err, f.Sync(s.ctx)))
		for i := range c.Chunkservers() {
			s.must(c.KillChunkserver(s.ctx, i))
		}
		s.must(s.root.Admin().ScheduleSnapshots(s.ctx, "/d", time.Second, 1))
		for end, m := time.Now().Add(4*time.Minute), s.ann.d.monitor; time.Now().Before(end); time.Sleep(pollEvery) {
			if m.poll(s.ctx); m.last.Load().Report.Snapshots.FailingRules > 0 {
				break
			}
		}
		s.ann.get("/").is(ok, `1 snapshot schedule failing ("/d" every 1s`, "you may list /d.")
		s.ann.get("/quotas").is(ok, "Every second, keeping 1. failing since")
		s.bob.get("/").is(ok, "1 snapshot schedule failing", "found none of these").lacks("every 1s")
	})
}

// The overview named everybody's stopped rules, and no page showed a user's own.
func TestExpiryRules(t *testing.T) {
	withCountedCalls(t, func(s site, _ *testcluster.Cluster, _ func() int64) {
		clauses := []client.ExpiryClause{{Age: 30 * 24 * time.Hour}, {Prefix: "tmp/", Age: time.Hour, Disabled: true}}
		s.mkdir("secret", 0o700)
		s.must(s.ann.FS.Admin().SetExpiry(s.ctx, "/d", clauses, client.ExpiryOptions{TrashUser: "ann"}))
		s.must(s.root.Admin().SetExpiry(s.ctx, "/d/secret", clauses[:1], client.ExpiryOptions{TrashUser: "root"}))
		s.must(s.root.Chown(s.ctx, "/d/secret", 1001, 1001))
		for end, m := time.Now().Add(2*time.Hour), s.ann.d.monitor; time.Now().Before(end); time.Sleep(pollEvery) {
			if m.poll(s.ctx); m.last.Load().Report.ExpiryRulesStopped > 0 {
				break
			}
		}
		s.ann.get("/").is(ok, "1 expiry rule stopped").lacks("secret")
		s.bob.get("/").is(ok, `1 expiry rule stopped ("/d/secret"`, "you may list /d/secret.")
		s.bob.get("/files/d").is(ok, "All files expire after 30 days", "tmp/ expire after 1 hour", "disabled", "active", "ann")
		s.bob.get("/files/d/secret").is(ok, "paused", "owner")
		s.bob.get("/quotas").is(ok, "/d/secret All files expire", "paused").lacks("tmp/")
		s.ann.get("/quotas").is(ok, "/d All files expire", "active").lacks("secret")
		s.ann.get("/files/d/secret").is(http.StatusForbidden).lacks("expire")
	})
}
