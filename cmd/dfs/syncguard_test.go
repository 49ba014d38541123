package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"dfs/client"
	"dfs/cmd/dfs/internal/transfer"
	"dfs/internal/rpc"
	"dfs/internal/suite"
	"dfs/master"
	"dfs/master/backup"
)

// placeAll puts files and, with a trailing slash, directories into the cluster, with their parents.
func (r *rig) placeAll(paths ...string) {
	r.t.Helper()
	for _, path := range paths {
		r.succeed(r.root().MkdirAll(r.t.Context(), filepath.Dir(path), 0o755))
		r.place(path, path, recordedAt)
	}
}

// changesNothing runs commands that must leave a tree as it is.
func (r *rig) changesNothing(operand string, lines ...typed) {
	r.t.Helper()
	before := r.treeAt(operand)
	for _, line := range lines {
		r.expectAll(line)
		if diff := cmp.Diff(before, r.treeAt(operand)); diff != "" {
			r.t.Fatalf("dfs %s has changed %s:\n%s", line.line, operand, diff)
		}
	}
}

// With an unset variable for the snapshot's name, a rollback emptied the live tree.
func TestSyncRefusesListOfSnapshots(t *testing.T) {
	r := newRig(t)
	r.placeAll("/p/a/site/index", "/p/a/other", "/copy/f")
	r.ok("ln", "-s", "a/site", "/p/link")
	r.ok("ln", "-s", "/p/.snapshot/monday/a", "/latest")
	r.ok("snapshot", "create", "/p", "monday")
	r.changesNothing("/",
		typed{"sync -p --delete /p/.snapshot/ /p", 1, "the destination contains the source"},
		typed{"sync -f --delete /p/a/.snapshot /p", 1, "the destination contains the source"},
		typed{"sync --delete /p/.snapshot/ /copy", 1, "is the list of snapshots"},
		typed{"sync --delete /latest /p", 1, "the destination contains the source"},
		typed{"sync --delete /p/.snapshot/monday/link /p/a", 1, "the destination contains the source"},
	)
	r.expect("sync /p/.snapshot /copy", 0, "Copied 3 files")
}

// A name with brackets was taken for a pattern, which matched another directory.
func TestNamesWinOverPatterns(t *testing.T) {
	r := newSyncRig(t)
	r.placeAll("/g/run1/f", "/g/run[1]/old", "/g/Album[2019]/f", "/s/f")
	r.local("src/f", "new")
	r.ok("snapshot", "create", "/s", "1")
	r.changesNothing("/g/run1",
		typed{"sync --delete file://src /g/run[1]", 0, "deleted 1,"},
		typed{"sync --delete file://src /g/run[12]", 1, "is a pattern"},
		typed{"sync file://src /g/new[1]", 0, "Copied 1 file"},
		typed{"sync /g/Album[2019] file://album", 0, "Copied 1 file"},
		typed{"snapshot restore -f /s/.snapshot/1/f /g/run[1]", 0, "Restored /g/run[1]/f"},
		typed{"put -f src/f /g/run[1]", 0, ""},
		typed{"rm -r /g/run[1]", 1, "both a name and a pattern"},
		typed{"rm -rf /g/Album[2019]", 0, "Deleted"},
		typed{`rm -r /g/run\[1\]`, 0, "Deleted"},
		typed{"sync /s file://~", 1, "$HOME"},
		typed{"get /s file://~", 1, "$HOME"},
	)
}

// A symbolic link that had replaced a directory led a restore to the files of another one.
func TestRestoreRefusesOtherPlace(t *testing.T) {
	r := newRig(t)
	r.placeAll("/p/dir/f", "/p/f", "/p/deep/down/", "/other/f")
	r.ok("ln", "-s", "deep/down", "/p/link")
	r.ok("snapshot", "create", "/p", "1")
	r.ok("rm", "-r", "/p/dir")
	r.ok("ln", "-s", "/other", "/p/dir")
	r.place("/p/f", "newer", recordedAt)
	r.changesNothing("/",
		typed{"snapshot restore -f /p/.snapshot/1/dir/f", 1, "leads to /other/f"},
		typed{"undelete -f /p/dir/f", 1, "leads to /other/f"},
		typed{"undelete -f /p/link/../f", 1, "leads to /p/deep/f"},
	)
}

func TestSyncLimitsDeletions(t *testing.T) {
	r := newSyncRig(t)
	r.placeAll("/d/a", "/d/sub/b", "/d/was-file")
	r.local("disk/lost+found/#12", "")
	r.local("src/was-file/f", "f")
	r.changesNothing("/d",
		typed{"sync --delete file://disk /d", 1, "may be a missing mount"},
		typed{"sync --delete --max-delete 3 file://src /d", 1, "would delete 4 entries"},
		typed{"sync --plan --delete --max-delete 3 file://src /d", 1, "would delete 4 entries"},
		typed{"sync --max-delete 0 file://src /d", 1, "would delete 1 entry"},
		typed{"sync --delete --max-delete -1 file://src /d", 255, "needs a number"},
	)
	r.syncs("deleted 4,", "--delete", "--max-delete", "4", "file://src", "/d")
}

// A mirror into a home directory deleted the user's trash.
func TestSyncKeepsTrash(t *testing.T) {
	r := newSyncRig(t)
	r.placeAll("/user/ann/.Trash/Current/f", "/user/ann/sub/.Trash/f")
	r.local("home/f", "f")
	r.local("copy/.Trash/Current/g", "g")
	r.changesNothing("/user/ann/.Trash",
		typed{"sync --delete file://home /user/ann", 0, "deleted 3,"},
		typed{"sync --delete file://copy /user/ann", 0, "is a trash"},
		typed{"sync --delete file://home /user", 0, "deleted 0,"},
	)
	r.syncs("deleted 3,", "--delete", "-f", "file://home", "/user/ann")
}

func TestSyncToTrash(t *testing.T) {
	r := newSyncRig(t)
	r.placeAll("/user/root/old/f", "/user/root/old/keep.o", "/d/f", "/d/"+transfer.TemporaryName("f"))
	r.local("src/new", "new")
	r.ok("ln", "-s", "/user/root", "/home")
	for _, deleted := range []string{"deleted 1,", "deleted 0,"} {
		r.expect("sync --delete -f --trash --exclude *.o file://src /home", 0, deleted)
		r.wantContent("/user/root/.Trash/Current/user/root/old/f", "/user/root/old/f")
	}
	r.ok("quota", "set", "--space", "1", "/user/root")
	r.expect("sync --delete --trash file://src /d", 1, "`/d/f': cannot be moved to the trash")
	r.wantContent("/d/f", "/d/f")
	r.noLeftovers()
	r.expect("sync --delete --trash /d file://src", 255, "needs a destination in the cluster")
}

// The trash got the files one by one, and lost the owners and modes of their directories.
func TestSyncMovesWholeDirectoriesToTrash(t *testing.T) {
	r := newSyncRig(t)
	r.placeAll("/d/old/sub/f", "/d/mixed/sub/f", "/d/mixed/deep/keep.o")
	r.local("src/new", "new")
	r.ok("mkdir", "/d/old/empty")
	modes := map[string]string{"/d/old": "555", "/d/old/sub": "751", "/d/old/empty": "770", "/d/mixed/sub": "750"}
	for dir, mode := range modes {
		r.ok("chown", "4321", dir)
		r.ok("chmod", mode, dir)
	}
	r.changesNothing("/d", typed{"sync --plan --delete --trash --exclude *.o file://src /d", 0, "/d/old/sub/f"})
	r.expect("sync --delete --trash --max-delete 6 --exclude *.o file://src /d", 0, "deleted 6,")
	for dir, mode := range modes {
		r.expect("stat %u:%a /user/root/.Trash/Current"+dir, 0, "4321:"+mode)
	}
	r.wantContent("/user/root/.Trash/Current/d/old/sub/f", "/d/old/sub/f")
	r.wantContent("/d/mixed/deep/keep.o", "/d/mixed/deep/keep.o")
}

// Files that the user may not delete went into the trash with their directory.
func TestSyncKeepsProtectedFilesFromTrash(t *testing.T) {
	r := newSyncRig(t)
	kept := []string{"/d/a/immutable", "/d/b/theirs/f", "/d/c/sticky/f"}
	r.placeAll(append(kept, "/user/")...)
	r.local("src/new", "new")
	r.ok("chown", "4711", "/user", "/d", "/d/a", "/d/b", "/d/c")
	r.ok("chmod", "1777", "/d/c/sticky")
	if err := r.root().SetFlags(t.Context(), kept[0], client.Immutable); err != nil {
		t.Fatal(err)
	}
	r.env.User, r.env.IDs.UID = "dora", 4711
	r.expect("sync --delete --trash file://src /d", 1, "failed 3")
	for _, path := range kept {
		r.wantContent(path, path)
	}
}

// bindMount shows one directory in the place of another until the test ends.
func bindMount(t *testing.T, dir, on string) {
	t.Helper()
	suite.Need(t, suite.Namespaces)
	if err := unix.Mount(dir, on, "", unix.MS_BIND, ""); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := unix.Unmount(on, unix.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
}

// A bind mount has the device number of its surroundings, so deletion entered it.
func TestSyncDeletesNothingBelowBindMount(t *testing.T) {
	r := newSyncRig(t)
	r.placeAll("/b/f", "/c/data/")
	r.local("top/real/precious", "x")
	r.local("top/other", "x")
	r.succeed(os.MkdirAll("dst/data", 0o755))
	bindMount(t, filepath.Join(r.dir, "top/real"), filepath.Join(r.dir, "dst/data"))
	r.changesNothing("file://top/real/precious",
		typed{"sync --delete /b/ file://dst", 1, "is mounted there"},
		typed{"sync --delete /c/ file://dst", 1, "is mounted there"},
	)
	r.changesNothing("file://top", typed{"sync --delete file://dst/data file://top", 1, "the destination contains the source"})
}

// A mount was recognized by the spelling of its master's address, and was not flushed.
func TestSyncThroughMounts(t *testing.T) {
	suite.Need(t, suite.FUSE)
	w := newWorld(t)
	w.startMini()
	masters := strings.TrimSpace(string(must(os.ReadFile(filepath.Join(w.dir, "config", "dfs", "current")))))
	other := strings.Replace(masters, "127.0.0.1", "localhost", 1)
	w.ok("mkdir", "-p", "/data/new/sub")
	w.ok("touchz", "/data/new/sub/f", "/data/old")
	for _, c := range []struct{ mounted, source string }{{"/", "/data/new/"}, {"/data/new", ""}} {
		mnt := t.TempDir()
		unmountAfter(t, mnt)
		w.ok("mount", "-d", "-o", "close=async", other+":"+c.mounted, mnt)
		code, _, errOut := w.dfs("sync", "--delete", "file://"+mnt+c.source, "/data")
		if code != 1 || !strings.Contains(errOut, "the destination contains the source") {
			t.Errorf("from a mount of %s: exit %d\n%s", c.mounted, code, errOut)
		}
		w.ok("ls", "/data/new/sub/f", "/data/old")
		w.ok("umount", mnt)
	}
}

// The nightly job followed its source back in time, and deleted the newest files from the copy.
func TestSyncRefusesOlderSnapshot(t *testing.T) {
	r := newRig(t)
	r.placeAll("/s/f")
	r.ok("snapshot", "create", "/s", "A")
	r.placeAll("/s/newest")
	r.ok("snapshot", "create", "/s", "B")
	r.ok("sync", "--incremental", "/s/.snapshot/B", "/m")
	r.changesNothing("/m", typed{"sync --incremental /s/.snapshot/A /m", 1, "copy of a later snapshot"})
	r.syncs("deleted 1,", "--incremental", "-f", "/s/.snapshot/A", "/m")
}

// The first snapshot after a restore of the metadata is the newest, but has older contents.
func TestSyncAfterRestoreOfSource(t *testing.T) {
	suite.Long(t)
	r := newMirrorRig(t)
	ctx, file := t.Context(), filepath.Join(t.TempDir(), "backup")
	r.placeAll("/s/f")
	r.ok("snapshot", "create", "/s", "A")
	r.ok("sync", "--incremental", "/s/.snapshot/A", "file://early")
	r.backUp(file)
	r.placeAll("/s/newest")
	r.ok("snapshot", "create", "/s", "B")
	r.ok("sync", "--incremental", "/s/.snapshot/B", "file://m")

	dir := filepath.Join(r.config.Dir, "master")
	r.succeed(r.client.Close(), r.cluster.KillMaster(ctx), os.RemoveAll(dir))
	_, err := master.Restore(ctx, master.RestoreConfig{Dir: dir, File: file})
	r.client = nil
	r.succeed(err, r.cluster.StartMaster(ctx))
	r.ok("snapshot", "create", "/s", "C")
	for _, options := range []string{"--incremental", "--since B", "--delete"} {
		for _, name := range []string{"A", "C"} {
			r.changesNothing("file://m", typed{fmt.Sprintf("sync %s /s/.snapshot/%s file://m", options, name), 1, "restored from a backup"})
		}
	}
	r.syncs("Copied 0 files", "--incremental", "/s/.snapshot/C", "file://early")
	r.syncs("deleted 1,", "--incremental", "-f", "/s/.snapshot/C", "file://m")
	r.ok("snapshot", "create", "/s", "D")
	r.ok("snapshot", "rm", "/s", "C")
	r.syncs("Copied 0 files", "--incremental", "/s/.snapshot/D", "file://m")
}

func (r *rig) backUp(file string) {
	f := must(os.Create(file))
	from := backup.From(r.cluster.Net.Host("operator"), r.cluster.Masters(), rpc.PoolOptions{})
	defer from.Close()
	r.succeed(from.Take(r.t.Context(), f), f.Close())
}

// deadMount mounts a file system without a server, so that no call can examine dir.
func deadMount(t *testing.T, dir string) {
	t.Helper()
	suite.Need(t, suite.FUSE)
	device := must(os.OpenFile("/dev/fuse", os.O_RDWR, 0))
	defer device.Close()
	if err := unix.Mount("dead", dir, "fuse", 0, fmt.Sprintf("fd=%d,rootmode=40000,user_id=0,group_id=0", device.Fd())); err != nil {
		t.Fatal(err)
	}
	unmountAfter(t, dir)
}

// Runs skipped the trashes of a copy of the homes, but still renamed files into and out of them.
func TestIncrementalSyncAroundTrash(t *testing.T) {
	r := newRig(t)
	const trashed = "/s/ann/.Trash/Current/z"
	r.placeAll(trashed+"/a", "/s/ann/k")
	steps := []func(){
		func() {},
		func() { r.placeAll(trashed + "/b") },
		func() { r.ok("mv", trashed, "/s/ann/z") },
		func() { r.ok("mv", "/s/ann/k", "/s/ann/.Trash/Current") },
	}
	for i, step := range steps {
		step()
		r.ok("snapshot", "create", "/s", fmt.Sprint(i))
		r.ok("sync", "--incremental", fmt.Sprint("/s/.snapshot/", i), "/user")
	}
	r.ok("rm", "-r", "/s/ann/.Trash")
	r.expect("sync --plan --delete /s /user", 0, "Would copy 0 files")
	r.expect("sync --plan --delete -f /s /user", 0, "delete 0,")
}

// The rename took a file from under the pattern that had protected it.
func TestIncrementalSyncKeepsExcludedAfterRename(t *testing.T) {
	r := newRig(t)
	r.placeAll("/s/a/f")
	r.ok("snapshot", "create", "/s", "1")
	r.ok("sync", "--incremental", "--exclude", "/a/local", "/s/.snapshot/1", "/m")
	r.placeAll("/m/a/local/only")
	r.ok("mv", "/s/a", "/s/b")
	r.ok("snapshot", "create", "/s", "2")
	r.changesNothing("/m/a/local", typed{"sync --incremental --exclude /a/local /s/.snapshot/2 /m", 0, "Copied 1 file"})
}

func TestSyncRefusesStarWithOneMatch(t *testing.T) {
	r := newRig(t)
	r.placeAll("/s/only/f", "/d/g")
	r.changesNothing("/d", typed{"sync --delete /s/* /d", 1, "matches only /s/only"})
}

// The mode of one name went to the file's other name too.
func TestSyncSplitsLinksThatDiffer(t *testing.T) {
	r := newRig(t)
	r.placeAll("/s/", "/d/")
	for _, name := range []string{"/s/private", "/s/public", "/d/private"} {
		r.place(name, "same", recordedAt)
	}
	r.ok("chmod", "600", "/s/private", "/d/private")
	r.ok("ln", "/d/private", "/d/public")
	r.syncs("Copied 1 file", "/s", "/d")
}
