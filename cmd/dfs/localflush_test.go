package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"dfs/client"
	"dfs/fusefs"
	"dfs/internal/dfs"
	"dfs/internal/suite"
	"dfs/internal/suite/loopdisk"
)

// placeMany creates n files in a directory. The content of each is its name.
func (r *rig) placeMany(dir string, n int) {
	r.placeAll(dir + "/")
	for i := range n {
		r.place(fmt.Sprintf("%s/%d", dir, i), fmt.Sprint(i), recordedAt)
	}
}

// wantMany checks that a local directory has the files of placeMany.
func wantMany(t *testing.T, dir string, n int) {
	t.Helper()
	intact := 0
	for i := range n {
		if content, _ := os.ReadFile(filepath.Join(dir, fmt.Sprint(i))); string(content) == fmt.Sprint(i) {
			intact++
		}
	}
	if intact != n {
		t.Errorf("%d of %d files have survived", intact, n)
	}
}

// Copies of trees relied on syncfs, which does not reach a FUSE file system.
func TestCopiesSurviveCrash(t *testing.T) {
	for name, format := range map[string]func(testing.TB) *loopdisk.Disk{"ext4": loopdisk.Ext4, "mergerfs": loopdisk.Mergerfs} {
		for _, c := range []struct {
			command, from, scheme, to string
			files                     int
		}{
			{"get", "/src", "", "/src", 40},
			{"get", "/src/0", "", "/0", 1},
			{"sync", "/src", "file://", "/src", 40},
			{"sync", "/src/0", "file://", "/0", 1},
		} {
			t.Run(fmt.Sprint(name, " ", c.command, " ", c.files), func(t *testing.T) {
				disk, r := format(t), newRig(t)
				r.placeMany("/src", c.files)
				r.ok(c.command, c.from, c.scheme+disk.Dir+c.to)
				dir := disk.Crash()
				if c.files > 1 {
					dir += c.to
				}
				wantMany(t, dir, c.files)
			})
		}
	}
}

func TestUpdateSurvivesCrashBelowFUSE(t *testing.T) {
	disk, r := loopdisk.Mergerfs(t), newRig(t)
	r.placeMany("/src", 1)
	r.ok("sync", "/src", "file://"+disk.Dir)
	r.ok("chmod", "750", "/src/0")
	r.ok("sync", "/src", "file://"+disk.Dir)
	if mode := must(os.Stat(disk.Crash() + "/0")).Mode(); mode != 0o750 {
		t.Errorf("the file has the mode %v", mode)
	}
}

// A deleted directory cannot be synced when it is closed, and that is no failure.
func TestSyncDeletesDirectoryOnFUSE(t *testing.T) {
	disk, r := loopdisk.Mergerfs(t), newRig(t)
	r.placeAll("/src/kept", "/src/sub/f")
	r.ok("sync", "/src", "file://"+disk.Dir)
	r.ok("mv", "/src/sub", "/elsewhere")
	r.ok("sync", "--delete", "/src", "file://"+disk.Dir)
}

// dirSyncRecorder notes which directories of a mount are synced. Because it does not say which
// cluster it shows, a copy treats it like any other FUSE file system.
type dirSyncRecorder struct {
	fusefs.Backend
	synced sync.Map // by inode
}

func (*dirSyncRecorder) ClusterID() client.ClusterID { return 0 }

func (b *dirSyncRecorder) SyncDir(ctx context.Context, dir dfs.InodeID) error {
	b.synced.Store(dir, true)
	return b.Backend.SyncDir(ctx, dir)
}

// Only the sync of their directory makes links and deletions durable. A crash would not show that,
// because any sync commits the whole journal of ext4.
func TestCopiesSyncEachDirectory(t *testing.T) {
	suite.Need(t, suite.FUSE)
	w, r := newWorld(t), newRig(t)
	w.startMini()
	r.local("src/a/b/f", "f")
	w.ok("put", filepath.Join(r.dir, "src"), "/src")
	backend := &dirSyncRecorder{Backend: fusefs.SDK(r.root())}
	m := must(fusefs.New(t.Context(), w.mountPoint(), backend, fusefs.Options{Source: "elsewhere:/"}))
	defer func() { r.succeed(m.Shutdown(t.Context())) }()
	w.ok("get", "/src", "mnt/got")
	w.ok("sync", "/src", "file://mnt/synced")
	for _, dir := range []string{"/got", "/got/a", "/got/a/b", "/synced", "/synced/a", "/synced/a/b"} {
		if _, ok := backend.synced.Load(must(r.root().Stat(t.Context(), dir)).Attr.Inode); !ok {
			t.Errorf("%s was not synced", dir)
		}
	}
}

// get synced only the file system of its destination, and none that is mounted below it.
func TestGetFlushesInnerMount(t *testing.T) {
	disk, r := loopdisk.Ext4(t), newRig(t)
	r.placeMany("/src", 40)
	inner := filepath.Dir(r.local("dst/src/covered", ""))
	r.succeed(unix.Mount(disk.Dir, inner, "", unix.MS_BIND, ""))
	defer func() { r.succeed(unix.Unmount(inner, unix.MNT_DETACH)) }()
	r.ok("get", "/src", filepath.Dir(inner))
	wantMany(t, disk.Crash(), 40)
}
