package testcluster

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"dfs/chunkserver"
	"dfs/client"
	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/suite"
	"dfs/internal/vfs/vfstest"
	"dfs/master"
)

// historyOf returns the history that contains a directory, oldest first.
func historyOf(ctx context.Context, t *testing.T, c *client.Client, dir string) []client.Snapshot {
	t.Helper()
	all, _, err := c.AllSnapshots(ctx, dir)
	check(t, err)
	return slices.DeleteFunc(all, func(s client.Snapshot) bool { return !s.History })
}

// keepNextHistory waits for the next history of the root, and makes it an ordinary snapshot. It
// reports false if faults have kept the leader from taking one, or have made it give way.
func keepNextHistory(ctx context.Context, admin *client.Client, every time.Duration, name string) (kept bool, err error) {
	report, err := admin.Admin().ClusterReport(ctx)
	if err != nil {
		return false, err
	}
	for range 8 {
		time.Sleep(every / 4)
		all, _, err := admin.AllSnapshots(ctx, "/")
		if err != nil {
			return false, err
		}
		if i := slices.IndexFunc(all, func(s client.Snapshot) bool { return s.History && s.ID > report.Index }); i >= 0 {
			err := admin.RenameSnapshot(ctx, "/", all[i].Name, name)
			if !errors.Is(err, client.ErrNotExist) {
				return err == nil, err
			}
		}
	}
	return false, nil
}

func clusterReport(ctx context.Context, t *testing.T, c *client.Client) *client.ClusterReport {
	t.Helper()
	r, err := c.Admin().ClusterReport(ctx)
	check(t, err)
	return r
}

// sleepToMiddle sleeps until the middle of a schedule's next period.
func sleepToMiddle(every time.Duration) {
	time.Sleep(time.Until(time.Now().Truncate(every).Add(every * 3 / 2)))
}

// A quiet cluster keeps a removed file for as many periods as the rule has snapshots, and then
// stops committing. An ordinary schedule with the same interval goes its own way.
func TestHistoryEnds(t *testing.T) {
	withDirD(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster, c *client.Client) {
		const every, keep = 10 * time.Second, 3
		mustWriteFile(ctx, t, c, "/d/f", before)
		check(t, errors.Join(c.Admin().ScheduleHistory(ctx, "/", every, keep), c.Admin().ScheduleSnapshots(ctx, "/", every, 1)))
		sleepToMiddle(every)
		check(t, c.Remove(ctx, "/d/f"))
		for period := 1; period <= keep; period++ {
			time.Sleep(every)
			found := false
			for _, err := range c.Versions(ctx, "/d/f", time.Time{}) {
				found = err == nil
			}
			if found != (period < keep) {
				t.Errorf("%d periods after its removal, history has the file: %v", period, found)
			}
		}
		ordinary, about, err := c.Snapshots(ctx, "/")
		if err != nil || len(ordinary) != 1 || about.Snapshots != 1 || len(about.Rules) != 1 || about.Rules[0].History || !strings.HasSuffix(ordinary[0].Name, "Z-10s") {
			t.Errorf("the ordinary list has %+v and %+v: %v", ordinary, about, err)
		}
		time.Sleep(time.Minute)
		commits := func() client.Index {
			index := clusterReport(ctx, t, c).Index
			time.Sleep(10 * every)
			return clusterReport(ctx, t, c).Index - index
		}
		idle := commits()

		kept := historyOf(ctx, t, c, "/")
		if len(kept) != keep {
			t.Fatalf("history has %d snapshots", len(kept))
		}
		check(t, errors.Join(c.RenameSnapshot(ctx, "/", kept[0].Name, "renamed"), c.Admin().ScheduleHistory(ctx, "/", every, 0)))
		time.Sleep(every)
		if names := snapshotNames(ctx, t, c, "/"); len(historyOf(ctx, t, c, "/")) > 0 || len(names) != 2 || !slices.Contains(names, "renamed") {
			t.Errorf("after the rule has gone, there are %q and %+v", names, historyOf(ctx, t, c, "/"))
		}
		if h := clusterReport(ctx, t, c).Snapshots.History; h != nil {
			t.Errorf("the report still has %+v", h)
		}
		time.Sleep(time.Minute)
		if without := commits(); idle > without {
			t.Errorf("the idle cluster has made %d commits with history, and %d without", idle, without)
		}
	})
}

func TestHistoryIsPrivate(t *testing.T) {
	inMemory(t, Config{Chunkservers: 3, Certificates: true}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		const mode = 0o755 | fs.ModeSetuid
		admin := cl.dialAs(ctx, t, auth.Admin, "boss", auth.Users{}, client.Caller{})
		owner := cl.dialAs(ctx, t, auth.Client, "owner", auth.Users{First: ann.UID, Last: ann.UID}, ann)
		other := cl.dialAs(ctx, t, auth.Client, "other", auth.Users{First: bob.UID, Last: bob.UID}, bob)
		check(t, errors.Join(admin.Mkdir(ctx, "/d", 0o777), admin.Chmod(ctx, "/d", 0o777)))
		files := map[string][]byte{"inline": []byte("secret"), "chunked": pattern(3*dfs.InlineMax, 1)}
		for name, data := range files {
			mustWriteFile(ctx, t, owner, "/d/"+name, data)
			check(t, errors.Join(owner.Chmod(ctx, "/d/"+name, mode), owner.Setxattr(ctx, "/d/"+name, "user.key", []byte("secret"), 0)))
		}
		check(t, second(admin.CreateSnapshot(ctx, "/", "ordinary")))
		check(t, admin.Admin().ScheduleHistory(ctx, "/", time.Hour, 1))
		time.Sleep(5 * time.Second)
		past := "/d/.snapshot/" + historyOf(ctx, t, other, "/d")[0].Name + "/"
		if entries, err := other.ReadDir(ctx, past); err != nil || len(entries) != len(files) || entries[0].Mode() != 0o700 {
			t.Errorf("another user lists %v: %v", entries, err)
		}
		for name, data := range files {
			check(t, owner.Remove(ctx, "/d/"+name))
			wantContent(ctx, t, admin, past+name, data)
			wantErr(t, "another user reads", second(other.ReadFile(ctx, past+name)), os.ErrPermission)
			wantErr(t, "another user gets an attribute", second(other.Getxattr(ctx, past+name, "user.key")), os.ErrPermission)
			wantErr(t, "another user restores", second(other.Restore(ctx, past+name, "/d/stolen", client.RestoreOptions{})), os.ErrPermission)
			for v, err := range other.Versions(ctx, "/d/"+name, time.Time{}) {
				if err != nil || v.Snapshot.Name != "ordinary" || v.Denied != 1 {
					t.Errorf("another user finds %+v: %v", v, err)
				}
			}

			v, _, err := owner.Undelete(ctx, "/d/"+name, time.Time{}, client.RestoreOptions{})
			if err != nil || !v.Snapshot.History {
				t.Fatalf("the owner gets %+v: %v", v, err)
			}
			if info, err := owner.Stat(ctx, "/d/"+name); err != nil || info.Mode() != mode {
				t.Errorf("the file has come back as %v: %v", info, err)
			}
			wantContent(ctx, t, other, "/d/"+name, data)
		}
		wantErr(t, "a user deletes history", owner.DeleteSnapshot(ctx, "/", filepath.Base(past)), os.ErrPermission)
		if n, err := admin.Admin().DeleteHistory(ctx); n != 1 || err != nil || !slices.Equal(snapshotNames(ctx, t, admin, "/"), []string{"ordinary"}) {
			t.Errorf("%d snapshots were deleted: %v", n, err)
		}
	})
}

// withOneSlowDisk runs a test with an open file, on a cluster in which one disk takes 1.8 s for a
// sync.
func withOneSlowDisk(t *testing.T, test func(ctx context.Context, t *testing.T, c *client.Client, f *client.File, slow *vfstest.Inject)) {
	suite.Long(t)
	var slow *vfstest.Inject
	cfg := Config{Chunkservers: 3, Chunkserver: func(i int, c *chunkserver.Config) {
		if i == 0 {
			slow = vfstest.NewInject(c.Disks[0].FS)
			c.Disks[0].FS = slow
		}
	}}
	forWeeks(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		f, err := c.Create(ctx, "/log", 0o644)
		check(t, err)
		check(t, second(f.Write(pattern(3*dfs.InlineMax, 1))))
		slow.SetFaults(func(op vfstest.Op) *vfstest.Fault {
			if op.Kind == vfstest.OpSync && strings.HasPrefix(op.Name, "chunks/") {
				done := make(chan struct{})
				time.AfterFunc(1800*time.Millisecond, func() { close(done) })
				return &vfstest.Fault{Hang: done}
			}
			return nil
		})
		test(ctx, t, c, f, slow)
		check(t, f.Close())
	})
}

// A disk that does not sync costs writers a second for each attempt, and health learns of it.
func TestHistoryPausesBriefly(t *testing.T) {
	withOneSlowDisk(t, func(ctx context.Context, t *testing.T, c *client.Client, f *client.File, slow *vfstest.Inject) {
		check(t, c.Admin().ScheduleHistory(ctx, "/", 10*time.Minute, 6))
		longest := time.Duration(0)
		for until := time.Now().Add(65 * time.Minute); time.Now().Before(until); time.Sleep(200 * time.Millisecond) {
			began := time.Now()
			check(t, second(f.Write(make([]byte, 200))))
			longest = max(longest, time.Since(began))
		}
		if r := clusterReport(ctx, t, c).Snapshots; longest > 1100*time.Millisecond || r.History.OverdueRules != 1 || r.FailingRules != 0 {
			t.Errorf("a write has taken %v, and the report has %+v and %+v", longest, r, r.History)
		}
		slow.SetFaults(nil)
		time.Sleep(time.Minute)
		if h := clusterReport(ctx, t, c).Snapshots.History; h.Snapshots == 0 || h.OverdueRules != 0 {
			t.Errorf("with a fast disk, the report has %+v", h)
		}
	})
}

func TestOrdinarySnapshotWaitsForSlowSyncs(t *testing.T) {
	withOneSlowDisk(t, func(ctx context.Context, t *testing.T, c *client.Client, f *client.File, _ *vfstest.Inject) {
		check(t, c.Admin().ScheduleSnapshots(ctx, "/", time.Hour, 1))
		for range 100 {
			check(t, second(f.Write(make([]byte, 200))))
			time.Sleep(200 * time.Millisecond)
		}
		if names := snapshotNames(ctx, t, c, "/"); len(names) != 1 {
			t.Errorf("the schedule has taken %q", names)
		}
	})
}

func TestLostChunkOfHistoryIsNoEmergency(t *testing.T) {
	suite.Long(t)
	forWeeks(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		write(ctx, t, c, "/in both", before, true)
		check(t, second(c.CreateSnapshot(ctx, "/", "ordinary")))
		write(ctx, t, c, "/in history", before, true)
		write(ctx, t, c, "/live", before, true)
		check(t, c.Admin().ScheduleHistory(ctx, "/", 24*time.Hour, 2))
		time.Sleep(time.Minute)
		check(t, errors.Join(c.Remove(ctx, "/in both"), c.Remove(ctx, "/in history")))
		time.Sleep(time.Minute)
		cl.kills(ctx, t, 0, 1, 2)
		for _, wait := range []time.Duration{time.Minute, 15 * time.Minute} { // The servers are away, and then dead.
			time.Sleep(wait)
			if r := clusterReport(ctx, t, c); r.LostInHistory != 1 || r.Missing+r.Waiting != 2 {
				t.Errorf("%d chunks of history are lost, %d others are missing, and %d wait", r.LostInHistory, r.Missing, r.Waiting)
			}
		}
		check(t, c.Remove(ctx, "/live"))
		time.Sleep(time.Minute)
		if r := clusterReport(ctx, t, c); r.LostInHistory != 2 || r.Missing != 1 {
			t.Errorf("a minute after the removal of a damaged file, %d chunks of history are lost, and %d others", r.LostInHistory, r.Missing)
		}
	})
}

func TestLostChunkOfLiveFileIsMissingDespiteHistory(t *testing.T) {
	forWeeks(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		write(ctx, t, c, "/f", before, true)
		check(t, c.Admin().ScheduleHistory(ctx, "/", 24*time.Hour, 2))
		time.Sleep(time.Minute)
		write(ctx, t, c, "/f", before, true)
		cl.kills(ctx, t, 0, 1, 2)
		time.Sleep(16 * time.Minute)
		if r := clusterReport(ctx, t, c); r.LostInHistory != 0 || r.Missing != 1 {
			t.Errorf("%d chunks of history are lost, and %d others", r.LostInHistory, r.Missing)
		}
	})
}

// The backup has history whose data has been freed since.
func TestRestoreEndsHistory(t *testing.T) {
	suite.Long(t)
	cfg := Config{Chunkservers: 3, Master: func(c *master.Config) { c.GarbageGrace = time.Second }}
	withDirD(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster, c *client.Client) {
		write(ctx, t, c, "/d/f", before, true)
		check(t, c.Admin().ScheduleHistory(ctx, "/", 24*time.Hour, 2))
		time.Sleep(5 * time.Second)
		check(t, c.Remove(ctx, "/d/f"))
		time.Sleep(5 * time.Second)
		old, file := historyOf(ctx, t, c, "/"), filepath.Join(t.TempDir(), "backup")
		takeBackup(ctx, t, cl, file)
		check(t, second(c.Admin().DeleteHistory(ctx)))
		time.Sleep(time.Minute)

		check(t, cl.KillMaster(ctx))
		check(t, os.RemoveAll(cl.masterDir(0)))
		check(t, second(master.Restore(ctx, master.RestoreConfig{Dir: cl.masterDir(0), File: file})))
		check(t, cl.StartMaster(ctx))
		c = cl.dial(ctx, t)
		defer c.Close()
		time.Sleep(time.Minute)
		wantProblems(ctx, t, c, "/")
		isOld := func(s client.Snapshot) bool { return s.ID == old[0].ID }
		r := clusterReport(ctx, t, c)
		if slices.ContainsFunc(historyOf(ctx, t, c, "/"), isOld) || r.Missing+r.LostInHistory != 0 || r.Snapshots.History == nil {
			t.Errorf("the report has %+v, and %d chunks are missing", r.Snapshots.History, r.Missing+r.LostInHistory)
		}
	})
}
