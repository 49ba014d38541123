package testcluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"dfs/chunkserver"
	"dfs/client"
	"dfs/internal/auth"
	"dfs/internal/dfserr"
	"dfs/internal/suite"
	"dfs/internal/vfs/vfstest"
	"dfs/master"
	dfsv1 "dfs/proto/dfs/v1"
)

// Tests of schedules, of who may use snapshots, and of snapshots in fsck, revert and restore.

func snapshotNames(ctx context.Context, t *testing.T, c *client.Client, dir string) (names []string) {
	t.Helper()
	all, _, err := c.Snapshots(ctx, dir)
	check(t, err)
	for _, s := range all {
		names = append(names, s.Name)
	}
	return names
}

func TestScheduleKeepsItsSnapshots(t *testing.T) {
	var ahead atomic.Int64
	clock := func(c *master.Config) {
		c.Clock = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
	}
	// The chunkserver sends no time, so the jumps reach the schedule.
	abstain := func(_ int, c *chunkserver.Config) { c.Clock = func() time.Time { return time.Unix(0, 0) } }
	withDirD(t, Config{Chunkservers: 1, Master: clock, Chunkserver: abstain}, func(ctx context.Context, t *testing.T, cl *Cluster, c *client.Client) {
		const every, year = 2 * time.Second, 365 * 24 * time.Hour
		takeOfD(ctx, t, c, "manual")
		check(t, c.Admin().ScheduleSnapshots(ctx, "/d", every, 3))
		written := 0
		// period lets a period pass, and checks the numbers that the rule's snapshots have in their
		// file.
		period := func(change bool, want ...int) {
			t.Helper()
			if change {
				written++
				mustWriteFile(ctx, t, c, "/d/f", fmt.Append(nil, written))
			}
			time.Sleep(every)
			names := snapshotNames(ctx, t, c, "/d")
			if len(names) != len(want)+1 || names[0] != "manual" {
				t.Fatalf("the snapshots are %q, want those of %v", names, want)
			}
			for i, n := range want {
				if n > 0 {
					wantContent(ctx, t, c, "/d/.snapshot/"+names[i+1]+"/f", fmt.Append(nil, n))
				}
			}
		}
		time.Sleep(time.Until(time.Now().Truncate(every).Add(every * 3 / 2))) // the middle of a period
		period(false, 0)
		period(true, 0, 1)
		period(false, 0, 1)
		period(true, 0, 1, 2)
		ahead.Store(int64(year))
		period(false, 0, 1, 2)
		period(true, 1, 2, 3)
		ahead.Store(0)
		period(true, 2, 3, 4)
		check(t, c.Admin().ScheduleSnapshots(ctx, "/d", every, 1))
		period(false, 4)
		check(t, c.Admin().ScheduleSnapshots(ctx, "/d", every, 0))
		period(true, 4)
	})
}

// While one directory's snapshot waited for frozen chunkservers, no other schedule ran.
func TestStuckScheduleDelaysNoOther(t *testing.T) {
	withDirD(t, Config{Chunkservers: 2}, func(ctx context.Context, t *testing.T, cl *Cluster, c *client.Client) {
		const every, periods = 2 * time.Second, 4
		check(t, c.Mkdir(ctx, "/other", 0o777))
		writer := cl.dial(ctx, t)
		defer writer.Close()
		f, err := writer.Create(ctx, "/d/open", 0o644)
		check(t, err)
		writeAtStart(t, f, make([]byte, 100_000))
		check(t, f.Sync(ctx))
		check(t, errors.Join(cl.PauseChunkserver(ctx, 0), cl.PauseChunkserver(ctx, 1)))
		check(t, errors.Join(c.Admin().ScheduleSnapshots(ctx, "/d", every, 10), c.Admin().ScheduleSnapshots(ctx, "/other", every, 10)))
		time.Sleep(time.Until(time.Now().Truncate(every).Add(every * 3 / 2))) // the middle of a period
		for i := range periods {
			check(t, c.Mkdir(ctx, fmt.Sprint("/other/", i), 0o777))
			time.Sleep(every)
		}
		if stuck, other := snapshotNames(ctx, t, c, "/d"), snapshotNames(ctx, t, c, "/other"); len(stuck) > 0 || len(other) != 1+periods {
			t.Errorf("/d has the snapshots %q, want none; /other has %q, want %d", stuck, other, 1+periods)
		}
		check(t, errors.Join(cl.ResumeChunkserver(ctx, 0), cl.ResumeChunkserver(ctx, 1)))
		check(t, f.Close())
		time.Sleep(time.Minute)
		if len(snapshotNames(ctx, t, c, "/d")) == 0 {
			t.Error("/d has no snapshot after its chunkservers have returned")
		}
	})
}

func TestPathsThroughDotSnapshot(t *testing.T) {
	withDirD(t, Config{Chunkservers: 1}, func(ctx context.Context, t *testing.T, _ *Cluster, c *client.Client) {
		check(t, c.MkdirAll(ctx, "/d/sub", 0o755))
		check(t, c.MkdirAll(ctx, "/d/hidden/.snapshot", 0o755))
		mustWriteFile(ctx, t, c, "/d/sub/f", []byte("outer"))
		check(t, errors.Join(c.Symlink(ctx, "../sub/f", "/d/sub/relative"), c.Symlink(ctx, "/d/sub/f", "/d/sub/absolute")))
		outer, err := c.CreateSnapshot(ctx, "/d", "s")
		check(t, err)
		mustWriteFile(ctx, t, c, "/d/sub/f", []byte("inner"))
		_, err = c.CreateSnapshot(ctx, "/d/sub", "s")
		check(t, err)
		mustWriteFile(ctx, t, c, "/d/sub/f", []byte("live"))
		check(t, errors.Join(c.Rename(ctx, "/d/sub", "/moved"), c.Mkdir(ctx, "/d/sub", 0o755), c.Symlink(ctx, "/d/.snapshot/s", "/link")))
		mustWriteFile(ctx, t, c, "/d/sub/f", []byte("another"))
		qualified := fmt.Sprint("s@", outer.ID)
		for path, want := range map[string]string{
			"/moved/.snapshot/s/f": "inner", "/moved/.snapshot/" + qualified + "/f": "outer", "/link/sub/f": "outer",
			"/d/.snapshot/s/sub/relative": "outer", "/d/.snapshot/s/sub/absolute": "another",
		} {
			wantContent(ctx, t, c, path, []byte(want))
		}
		var listed []string
		check(t, c.ReadDirFunc(ctx, "/moved/.snapshot", "", func(i *client.FileInfo) error { listed = append(listed, i.Name()); return nil }))
		if !slices.Equal(listed, []string{"s", qualified}) {
			t.Errorf("the moved directory's .snapshot has %q", listed)
		}
		for _, path := range []string{"/d/sub/.snapshot", "/d/hidden/.snapshot/s", "/.snapshot", "/d/.snapshot/s/sub/.snapshot"} {
			_, err := c.Stat(ctx, path)
			wantErr(t, path, err, client.ErrNotExist)
		}
		if _, about, err := c.Snapshots(ctx, "/d/hidden"); err != nil || !about.Shadowed {
			t.Errorf("a real .snapshot is not reported: %+v, %v", about, err)
		}
		for _, path := range []string{"/d/.snapshot", "/d/.snapshot/new/x", "/link/new"} {
			wantErr(t, "mkdir "+path, c.Mkdir(ctx, path, 0o755), client.ErrReadOnly)
		}
		wantErr(t, "rename", c.Rename(ctx, "/link", "/d/.snapshot"), client.ErrReadOnly)
		wantErr(t, "an inherited snapshot", c.DeleteSnapshot(ctx, "/d/hidden", "s"), client.ErrInvalid, "another directory")
	})
}

// dialAs logs in a member on the in-memory network.
func (c *Cluster) dialAs(ctx context.Context, t *testing.T, role auth.Role, name string, users auth.Users, who client.Caller) *client.Client {
	t.Helper()
	dir, err := c.Login(role, name, users)
	check(t, err)
	made, err := client.Dial(ctx, client.Config{
		Masters: c.Masters(), Network: c.network(ClientHost(240)), LoginDir: dir, MachineDir: c.machineDir(), Name: name, Caller: &who,
	})
	check(t, err)
	t.Cleanup(func() { _ = made.Close() })
	return made
}

func TestWhoMayUseSnapshots(t *testing.T) {
	withDirD(t, Config{Chunkservers: 3, Certificates: true}, func(ctx context.Context, t *testing.T, cl *Cluster, owner *client.Client) {
		admin := cl.dialAs(ctx, t, auth.Admin, "boss", auth.Users{}, bob)
		root := cl.dialAs(ctx, t, auth.Client, "root", auth.Users{}, client.Caller{})
		other := cl.dialAs(ctx, t, auth.Client, "other", auth.Users{First: bob.UID, Last: bob.UID}, bob)
		confined := cl.dialAs(ctx, t, auth.Client, "confined", auth.Users{Path: "/d/own"}, client.Caller{})
		check(t, owner.Mkdir(ctx, "/d/own", 0o755))
		mustWriteFile(ctx, t, owner, "/d/own/f", before)
		check(t, owner.WriteFile(ctx, "/d/secret", before, 0o600))
		check(t, owner.Symlink(ctx, "../secret", "/d/own/out"))
		take := func(c *client.Client, name string) error { return second(c.CreateSnapshot(ctx, "/d", name)) }

		wantErr(t, "not allowed yet", take(owner, "own"), os.ErrPermission)
		wantErr(t, "a client allows", root.Admin().AllowSnapshots(ctx, "/d", true), os.ErrPermission)
		wantErr(t, "a client schedules", root.Admin().ScheduleSnapshots(ctx, "/d", time.Hour, 0), os.ErrPermission)
		check(t, admin.Admin().AllowSnapshots(ctx, "/d", true))
		wantErr(t, "another user takes", take(other, "other"), os.ErrPermission)
		check(t, errors.Join(take(owner, "own"), take(admin, "admin"), admin.Admin().ScheduleSnapshots(ctx, "/d", time.Hour, 1)))
		time.Sleep(time.Second)
		names := snapshotNames(ctx, t, owner, "/d")
		if len(names) != 3 {
			t.Fatalf("the snapshots are %q", names)
		}
		for _, name := range names[1:] {
			wantErr(t, "root deletes "+name, root.DeleteSnapshot(ctx, "/d", name), os.ErrPermission)
			wantErr(t, "the owner renames "+name, owner.RenameSnapshot(ctx, "/d", name, "x"), os.ErrPermission)
		}
		wantErr(t, "another user deletes", other.DeleteSnapshot(ctx, "/d", "own"), os.ErrPermission)

		// Inside, the permissions are those of the snapshot.
		check(t, errors.Join(owner.Chmod(ctx, "/d/secret", 0o644), owner.Chmod(ctx, "/d/own/f", 0o600)))
		wantErr(t, "a file that was secret", second(other.ReadFile(ctx, "/d/.snapshot/own/secret")), os.ErrPermission)
		wantContent(ctx, t, other, "/d/.snapshot/own/own/f", before)
		check(t, owner.Chmod(ctx, "/d", 0o700))
		wantErr(t, "a directory that is closed now", second(other.ReadFile(ctx, "/d/.snapshot/own/own/f")), os.ErrPermission)

		const past = "/d/own/.snapshot/own"
		top, err := confined.Stat(ctx, past)
		check(t, err)
		for _, ctx := range []context.Context{ctx, client.Below(ctx, past, top.Dir())} {
			wantContent(ctx, t, confined, past+"/f", before)
			if _, err := confined.ReadFile(ctx, past+"/out"); err == nil {
				t.Error("a link leads a confined client out of its directory")
			}
		}
		wantErr(t, "above the limit", second(confined.ReadFile(ctx, "/d/.snapshot/own/own/f")), os.ErrPermission)
		check(t, errors.Join(owner.DeleteSnapshot(ctx, "/d", "own"), admin.DeleteSnapshot(ctx, "/d", names[2])))
	})
}

// addSnapshotRows adds the calls about snapshots to those of testEveryMethodWithin. m is confined
// to /home/own.
func addSnapshotRows(g *guarded, rows map[string]func(), m dfsv1.MasterClient, h func() *dfsv1.MutationHeader) {
	t, ctx, root, home, name := g.t, g.t.Context(), &dfsv1.Caller{}, pathRef("home"), []byte("s")
	outside := func(_ any, err error) { t.Helper(); wantErr(t, "a call about snapshots", err, dfserr.ErrOutside) }
	rows["CreateSnapshot"] = func() {
		outside(m.CreateSnapshot(ctx, &dfsv1.CreateSnapshotRequest{Header: h(), Ref: home, Name: name}))
	}
	rows["DeleteSnapshot"] = func() {
		outside(m.DeleteSnapshot(ctx, &dfsv1.DeleteSnapshotRequest{Header: h(), Ref: home, Name: name}))
	}
	rows["RenameSnapshot"] = func() {
		outside(m.RenameSnapshot(ctx, &dfsv1.RenameSnapshotRequest{Header: h(), Ref: home, Name: name, NewName: name}))
	}
	rows["ListSnapshots"] = func() { outside(m.ListSnapshots(ctx, &dfsv1.ListSnapshotsRequest{Caller: root, Ref: home})) }
	rows["MeasureSnapshots"] = func() { outside(m.MeasureSnapshots(ctx, &dfsv1.MeasureSnapshotsRequest{Caller: root, Ref: home})) }
	rows["DiffSnapshots"] = func() {
		stream, err := m.DiffSnapshots(ctx, &dfsv1.DiffSnapshotsRequest{Caller: root, Ref: home, From: name})
		g.must(err)
		outside(stream.Recv())
	}
	rows["AdoptChunks"] = func() {
		outside(m.AdoptChunks(ctx, &dfsv1.AdoptChunksRequest{Header: h(), Inode: 1, Source: pathRef("home/.snapshot/s/secret")}))
	}
	rows["ListSnapshotDirs"] = func() {
		login, err := g.Login(auth.Admin, "lister", auth.Users{})
		g.must(err)
		admin, err := client.Dial(ctx, client.Config{Masters: g.Masters(), LoginDir: login, Caller: &client.Caller{}})
		g.must(err)
		defer admin.Close()
		g.must(errors.Join(admin.Admin().AllowSnapshots(ctx, "/home", true), admin.Admin().AllowSnapshots(ctx, "/home/own", true)))
		r, err := m.ListSnapshotDirs(ctx, &dfsv1.ListSnapshotDirsRequest{Caller: root})
		if d := r.GetDirs(); err != nil || len(d) != 1 || string(d[0].GetPath()) != "/home/own" {
			t.Errorf("the directories are %v, %v", d, err)
		}
	}
}

// problemsWithSnapshots returns the findings of fsck as "PROBLEM PATH", sorted.
func problemsWithSnapshots(ctx context.Context, t *testing.T, c *client.Client, path string) (found []string) {
	t.Helper()
	_, err := c.Admin().Fsck(ctx, path, client.FsckOptions{IncludeSnapshots: true, PageSize: 1}, func(f client.Finding) error {
		found = append(found, f.Problem+" "+f.Path)
		return nil
	})
	check(t, err)
	slices.Sort(found)
	return found
}

func wantProblems(ctx context.Context, t *testing.T, c *client.Client, path string, want ...string) {
	t.Helper()
	if got := problemsWithSnapshots(ctx, t, c, path); !slices.Equal(got, want) {
		t.Errorf("fsck of %s finds %q, want %q", path, got, want)
	}
}

// A chunk that only a snapshot needs is checked and repaired like any other.
func TestOwnerlessChunksAreRepaired(t *testing.T) {
	suite.Long(t)
	disks, on := disksOf(3, vfstest.NewMem)
	withDirD(t, Config{Chunkservers: 3, Chunkserver: on}, func(ctx context.Context, t *testing.T, cl *Cluster, c *client.Client) {
		check(t, c.Mkdir(ctx, "/d/sub", 0o755))
		write(ctx, t, c, "/d/f", before, true)
		write(ctx, t, c, "/d/sub/g", now, true)
		takeOfD(ctx, t, c, "s")
		check(t, errors.Join(c.Remove(ctx, "/d/f"), c.RemoveAll(ctx, "/d/sub")))
		time.Sleep(10 * time.Second)
		wantProblems(ctx, t, c, "/")
		cl.kills(ctx, t, 0)
		time.Sleep(10 * time.Second)
		wantProblems(ctx, t, c, "/", "under-replicated /d/.snapshot/s/f", "under-replicated /d/.snapshot/s/sub/g")
		wantProblems(ctx, t, c, "/d/.snapshot/s/sub", "under-replicated /d/.snapshot/s/sub/g")
		disks[0] = vfstest.NewMem() // a new machine
		cl.starts(ctx, t, 0)
		time.Sleep(11 * time.Minute)
		awaitIdle(t, c, 10*time.Minute)
		wantProblems(ctx, t, c, "/")
		cl.kills(ctx, t, 1, 2)
		wantContent(ctx, t, c, "/d/.snapshot/s/f", before)
	})
}

// A revert takes a chunk back to before a snapshot, which must then fail and not show the older
// bytes.
func TestRevertLosesSnapshotStates(t *testing.T) {
	suite.Long(t)
	withDirD(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster, c *client.Client) {
		write(ctx, t, c, "/d/f", before, true)
		time.Sleep(time.Minute)
		cl.kills(ctx, t, 0)
		write(ctx, t, c, "/d/f", now, true)
		takeOfD(ctx, t, c, "s")
		cl.kills(ctx, t, 1, 2)
		cl.starts(ctx, t, 0)
		time.Sleep(11 * time.Minute)
		if all, err := c.Admin().RevertFile(ctx, "/d/.snapshot/s/f", client.RevertOptions{}); err != nil || len(all) != 1 || all[0].Refusal != "" {
			t.Fatalf("revert: %+v, %v", all, err)
		}
		wantContent(ctx, t, c, "/d/f", before)
		wantErr(t, "the snapshot", second(c.ReadFile(ctx, "/d/.snapshot/s/f")), dfserr.ErrStateLost)
		wantProblems(ctx, t, c, "/", "missing /d/.snapshot/s/f", "under-replicated /d/f")
		check(t, c.DeleteSnapshot(ctx, "/d", "s"))
		wantProblems(ctx, t, c, "/", "under-replicated /d/f")
	})
}

// The backup has two snapshots. Their files are overwritten after it, and one snapshot is deleted.
func TestRestoredMasterKeepsSnapshots(t *testing.T) {
	suite.Long(t)
	withDirD(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster, c *client.Client) {
		const size = 1100 << 10 // smaller logs are not compacted
		old, last := pattern(size, 1), pattern(size, 2)
		check(t, c.Mkdir(ctx, "/e", 0o755))
		write(ctx, t, c, "/d/f", old, true)
		write(ctx, t, c, "/e/f", old, true)
		takeOfD(ctx, t, c, "kept")
		check(t, second(c.CreateSnapshot(ctx, "/e", "deleted")))
		file := filepath.Join(t.TempDir(), "backup")
		takeBackup(ctx, t, cl, file)
		check(t, c.DeleteSnapshot(ctx, "/e", "deleted"))
		for range 3 {
			write(ctx, t, c, "/d/f", last, true)
			write(ctx, t, c, "/e/f", last, true)
		}
		takeOfD(ctx, t, c, "newer")
		time.Sleep(time.Minute)

		check(t, cl.KillMaster(ctx))
		check(t, os.RemoveAll(cl.masterDir(0)))
		check(t, second(master.Restore(ctx, master.RestoreConfig{Dir: cl.masterDir(0), File: file})))
		check(t, cl.StartMaster(ctx))
		c = cl.dial(ctx, t)
		defer c.Close()
		wantContent(ctx, t, c, "/d/f", last)
		time.Sleep(time.Minute) // a replica that has lost a pin compacts its log
		wantContent(ctx, t, c, "/d/.snapshot/kept/f", old)
		if names := strings.Join(snapshotNames(ctx, t, c, "/d"), " "); names != "kept" {
			t.Errorf("the snapshots are %s", names)
		}
		wantErr(t, "the deleted snapshot", second(c.ReadFile(ctx, "/e/.snapshot/deleted/f")), dfserr.ErrStateLost)
		wantProblems(ctx, t, c, "/", "missing /e/.snapshot/deleted/f")
		check(t, c.DeleteSnapshot(ctx, "/e", "deleted"))
		wantProblems(ctx, t, c, "/")
	})
}

// The leader waits for the collector, so that an undelete right after a removal copies nothing.
func TestUndeleteAtOnce(t *testing.T) {
	withDirD(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, _ *Cluster, c *client.Client) {
		check(t, c.Mkdir(ctx, "/d/sub", 0o755))
		write(ctx, t, c, "/d/sub/f", before, true)
		was, err := c.Admin().Chunks(ctx, "/d/sub/f")
		check(t, err)
		takeOfD(ctx, t, c, "s")
		check(t, c.RemoveAll(ctx, "/d/sub"))
		_, _, err = c.Undelete(ctx, "/d/sub", time.Time{}, client.RestoreOptions{})
		check(t, err)
		if is, err := c.Admin().Chunks(ctx, "/d/sub/f"); err != nil || is[0].Chunk != was[0].Chunk {
			t.Errorf("the file had the chunks %v, and has %v, %v", was, is, err)
		}
	})
}

// Several snapshots list each of these chunks: it was overwritten between them, they are of nested
// directories, or one has inherited it from a deleted snapshot.
func TestFsckCountsAChunkOnce(t *testing.T) {
	withDirD(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, _ *Cluster, c *client.Client) {
		check(t, c.Mkdir(ctx, "/d/sub", 0o755))
		write(ctx, t, c, "/d/f", before, true)
		write(ctx, t, c, "/d/sub/g", before, true)
		takeOfD(ctx, t, c, "first")
		write(ctx, t, c, "/d/f", now, true)
		check(t, second(c.CreateSnapshot(ctx, "/d/sub", "inner")))
		takeOfD(ctx, t, c, "second")
		takeOfD(ctx, t, c, "last")
		check(t, errors.Join(c.Remove(ctx, "/d/f"), c.Remove(ctx, "/d/sub/g")))
		time.Sleep(10 * time.Second)
		count := func(when string) {
			for path, want := range map[string]int64{"/": 2, "/d/sub": 1} {
				totals, err := c.Admin().Fsck(ctx, path, client.FsckOptions{IncludeSnapshots: true, PageSize: 1}, nil)
				if err != nil || totals.Chunks != want || totals.Bytes != want*int64(len(before)) {
					t.Errorf("%s, fsck of %s: %+v, %v, want %d chunks with their bytes", when, path, totals, err, want)
				}
			}
		}
		count("with all snapshots")
		check(t, c.DeleteSnapshot(ctx, "/d", "last"))
		count("right after a deletion")
		time.Sleep(10 * time.Second)
		count("after the purge")
	})
}

// The chunks of a deleted snapshot pass to an older one, whichever page fsck has reached.
func TestFsckWhileASnapshotIsDeleted(t *testing.T) {
	withDirD(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, _ *Cluster, c *client.Client) {
		const files = 3
		for page, deleted := 1, true; deleted; page++ {
			dir := fmt.Sprint("/d/", page)
			check(t, c.Mkdir(ctx, dir, 0o755))
			for i := range files {
				write(ctx, t, c, fmt.Sprint(dir, "/", i), before, true)
			}
			check(t, errors.Join(second(c.CreateSnapshot(ctx, dir, "old")), second(c.CreateSnapshot(ctx, dir, "new"))))
			for i := range files {
				check(t, c.Remove(ctx, fmt.Sprint(dir, "/", i)))
			}
			time.Sleep(10 * time.Second)
			deleted = false
			pages := 0
			options := client.FsckOptions{IncludeSnapshots: true, PageSize: 1, Progress: func(*client.FsckTotals, string) {
				if pages++; pages == page {
					check(t, c.DeleteSnapshot(ctx, dir, "new"))
					time.Sleep(10 * time.Second) // for the purge
					deleted = true
				}
			}}
			if totals, err := c.Admin().Fsck(ctx, dir, options, nil); err != nil || totals.Chunks < files {
				t.Errorf("with a deletion after page %d: %+v, %v, want at least %d chunks", page, totals, err, files)
			}
		}
	})
}

// Every condition that leads into a snapshot gets the same error. None is tested in the live tree,
// where the snapshot's files are absent.
func TestConditionInASnapshot(t *testing.T) {
	withDirD(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, _ *Cluster, c *client.Client) {
		const path = "/d/.snapshot/s/f"
		mustWriteFile(ctx, t, c, "/d/f", []byte("small"))
		takeOfD(ctx, t, c, "s")
		check(t, c.Symlink(ctx, "/d/.snapshot/s", "/link"))
		info, err := c.Stat(ctx, path)
		check(t, err)
		for what, condition := range map[string]client.Condition{
			"unchanged": client.Unchanged(path, info), "absent": client.Absent(path), "absent through a link": client.Absent("/link/f"),
		} {
			var b client.Batch
			b.If(condition)
			b.Mkdir("/new", 0o755)
			wantErr(t, what, c.Commit(ctx, &b), client.ErrReadOnly)
		}
		wantErr(t, "the change", second(c.Stat(ctx, "/new")), client.ErrNotExist)
	})
}
