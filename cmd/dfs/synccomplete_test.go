package main

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/transfer"
	"dfs/fusefs"
	"dfs/internal/dfs"
	"dfs/internal/suite"
)

// sealed returns a page that ends with its own CRC32C. All such pages have the same CRC32C.
func sealed(label string) string {
	page := []byte(label + bytesOf(2*dfs.InlineMax-len(label)))
	return string(binary.LittleEndian.AppendUint32(page, dfs.CRC(page)))
}

func (r *rig) wantContent(path, want string) {
	r.t.Helper()
	if got, _ := r.content(path); got != want {
		r.t.Errorf("%s has %d bytes %.20q, want %d bytes %.20q", path, len(got), got, len(want), want)
	}
}

// overwrite writes the beginning of a file, and leaves it open until the test ends.
func (r *rig) overwrite(path, content string) {
	f, err := r.root().OpenFile(r.t.Context(), path, os.O_WRONLY, 0)
	r.succeed(err)
	r.t.Cleanup(func() { f.Close() })
	_, err = f.WriteAt([]byte(content), 0)
	r.succeed(err, f.Sync(r.t.Context()))
}

// Files with equal CRCs were taken for equal.
func TestEqualCRCsProveNothing(t *testing.T) {
	r := newSyncRig(t)
	r.succeed(os.Chtimes(r.local("src/image", sealed("old")), recordedAt, recordedAt))
	r.syncsAround("Copied 1 file ")
	r.ok("snapshot", "create", "/a", "1")
	r.ok("sync", "--incremental", "/a/.snapshot/1", "/m")

	r.overwrite("/a/image", sealed("new"))
	r.succeed(r.root().Chtimes(t.Context(), "/a/image", recordedAt, recordedAt))
	r.ok("snapshot", "create", "/a", "2")
	r.expect("sync --incremental /a/.snapshot/2 /m", 0, "Copied 1 file ")
	r.expect("sync --checksum /a /b", 0, "Copied 1 file ")
	r.expect("sync --checksum /a file://c", 0, "Copied 1 file ")

	r.overwrite("/b/image", sealed("one"))
	r.ok("snapshot", "create", "/b", "1")
	r.overwrite("/b/image", sealed("two"))
	r.ok("snapshot", "restore", "-f", "/b/.snapshot/1/image")
	r.wantContent("/b/image", sealed("one"))
}

func TestSyncChecksumMovesNoData(t *testing.T) {
	r := newSyncRig(t)
	r.local("src/f", bytesOf(3*dfs.FrameSize+5))
	r.succeed(os.Truncate("src/f", 1<<28))
	r.ok("sync", "file://src", "/a")
	r.ok("-D", "dfs.blocksize=1m", "sync", "/a", "/b")
	for _, src := range []string{"/a", "file://src"} {
		if calls := r.callsOf("sync", "--checksum", src, "/b"); calls["data"] > 0 || calls["Create"] > 0 {
			t.Errorf("comparing %s with its copy takes %v", src, calls)
		}
	}
}

// A database overwrites its pages, and its file keeps its size.
func TestSyncOfOpenFile(t *testing.T) {
	r := newSyncRig(t)
	r.place("/a/", "", recordedAt)
	r.place("/a/db", bytesOf(2*dfs.InlineMax), recordedAt)
	// For up to a second after a write, a listing shows the present time instead of the stored one.
	dated := func() error {
		entries, err := r.root().ReadDir(t.Context(), "/a")
		r.succeed(err)
		stored, _, err := r.root().Inodes().GetAttrShared(t.Context(), entries[0].Attr.Inode)
		if err == nil && !stored.Mtime.Equal(entries[0].ModTime()) {
			err = errors.New("the file is not dated yet")
		}
		return err
	}
	r.overwrite("/a/db", "one")
	eventually(t, dated)
	r.ok("sync", "/a", "/b")
	r.ok("sync", "/a/db", "/single")
	r.expect("sync /a /b", 0, "skipped 1")
	r.overwrite("/a/db", "two")
	eventually(t, dated)
	r.syncs("Copied 1 file ", "/a", "/b")
	r.syncs("Copied 1 file ", "/a/db", "/single")
	r.overwrite("/b/db", "bad")
	r.syncs("Copied 1 file ", "/a", "/b")
}

// Without search permission a listing has only names, which were taken for attributes.
func TestListingWithoutSearchPermission(t *testing.T) {
	r := newSyncRig(t)
	r.placeAll("/u/d/sub/secret")
	r.ok("chmod", "744", "/u/d")
	r.env.IDs = cli.Identity{UID: 1001, GID: 2001}
	for _, line := range []string{"sync /u file://a", "get /u b", "ls -R /u", "get /u/d/* c"} {
		r.expect(line, 1, "Permission denied")
	}
	if found, _ := filepath.Glob("*/d/sub"); len(found) > 0 {
		t.Errorf("the commands have created %q", found)
	}
}

func TestSyncCompletesWithinQuota(t *testing.T) {
	const size = dfs.MiB
	for name, c := range map[string]struct {
		quota  string
		change func(r *rig)
	}{
		"moved up": {"--space 5M", func(r *rig) { r.succeed(os.Rename("src/z/z/z/z/z/z/z/z/z/f", "src/f")) }},
		"modified": {"--space 5M", func(r *rig) { r.local("src/z/z/z/z/z/z/z/z/z/f", bytesOf(size+1)) }},
		"no name":  {"--names 11", func(r *rig) { r.local("src/z/z/z/z/z/z/z/z/z/f", bytesOf(size+1)) }},
		"new directory": {"--names 11", func(r *rig) {
			r.succeed(os.RemoveAll("src/z/z/z/z/z/z/z/z"))
			r.local("src/a/f", "f")
		}},
		"killed": {"--space 7M", func(r *rig) {
			r.place("/q/z/z/z/z/z/z/z/z/z/"+transfer.TemporaryName("g"), bytesOf(size), recordedAt)
			r.local("src/g", bytesOf(size))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			r := newSyncRig(t)
			r.local("src/z/z/z/z/z/z/z/z/z/f", bytesOf(size))
			r.ok("sync", "file://src", "/q")
			r.ok(strings.Fields("quota set " + c.quota + " /q")...)
			c.change(r)
			r.syncs("failed 0", "--delete", "--remove-first", "-t", "1", "file://src", "/q")
		})
	}
}

// The old version is given up only for a new one that fits and can be read, and only on request.
func TestSyncKeepsOldVersionAtQuota(t *testing.T) {
	r := newSyncRig(t)
	r.place("/s/", "", recordedAt)
	r.place("/s/f", bytesOf(dfs.MiB), recordedAt)
	r.ok("sync", "/s", "/q")
	r.ok("quota", "set", "--space", "5M", "/q")
	r.place("/s/f", bytesOf(2*dfs.MiB), recordedAt)
	r.changesNothing("/q/f", typed{"sync --remove-first /s /q", 1, "failed 1"})
	r.place("/s/f", bytesOf(dfs.MiB+1), recordedAt)
	r.changesNothing("/q/f", typed{"sync /s /q", 1, "failed 1"}, typed{"sync --delete /s /q", 1, "--remove-first"})

	var opens atomic.Int64
	r.hook = func(op, _ string) error {
		if op == "Open" && opens.Add(1) > 2 { // after the first attempt and its repetition
			return client.ErrInvalid
		}
		return nil
	}
	r.changesNothing("/q/f", typed{"sync --remove-first /s /q", 1, "failed 1"})
}

// One full quota, or one entry called .snapshot, ended the whole run.
func TestCopiesContinueAfterRefusedEntry(t *testing.T) {
	r := newSyncRig(t)
	const files = 40
	for i := range files {
		r.local(fmt.Sprint("src/z/", i), "z")
	}
	for _, name := range []string{"a/f", "a/sub/f", ".snapshot/f", "z/.snapshot"} {
		r.local("src/"+name, "x")
	}
	for dst, line := range map[string]string{"/n": "sync -t 1 file://src /n", "/p/src": "put -t 1 src /p"} {
		r.placeAll(dst+"/a/", dst+"/z/")
		r.ok("quota", "set", "--names", "1", dst+"/a")
		r.ok("snapshot", "create", dst, "1")
		r.expect(line, 1, "quota")
		if got := len(r.treeAt(dst+"/z")) - 1; got != files {
			t.Errorf("dfs %s has copied %d of %d files", line, got, files)
		}
	}
}

// An excluded entry that could not be examined failed every run.
func TestSyncDoesNotExamineExcluded(t *testing.T) {
	suite.Need(t, suite.FUSE)
	r := newSyncRig(t)
	for _, side := range []string{"src", "dst"} {
		r.local(side+"/"+side+".txt", side)
		dir := filepath.Join(r.dir, side, ".gvfs")
		r.succeed(os.Mkdir(dir, 0o755))
		deadMount(t, dir)
	}
	r.expect("sync --delete --exclude .gvfs/ file://src file://dst", 0, "Copied 1 file (3 B), updated 0, deleted 1,")
	r.local("flat/f", "f")
	r.expect("sync --delete file://flat file://dst", 1, "Copied 1 file (1 B), updated 0, deleted 1, skipped 0, failed 1")
}

// flushCounter counts the flushes of a mount. Like a mount of release 0.4.0, it does not say which
// cluster it shows.
type flushCounter struct {
	fusefs.Backend
	flushes atomic.Int64
}

func (*flushCounter) ClusterID() client.ClusterID { return 0 }

func (b *flushCounter) Flush(ctx context.Context) error {
	b.flushes.Add(1)
	return b.Backend.Flush(ctx)
}

// syncfs(2) does not reach a mount, so a copy could be lost after its command had succeeded.
func TestCopiesFlushMount(t *testing.T) {
	suite.Need(t, suite.FUSE)
	w := newWorld(t)
	r := newRig(t)
	w.startMini()
	w.ok("put", filepath.Dir(r.local("src/f", "f")), "/src")
	mnt, backend := w.mountPoint(), &flushCounter{Backend: fusefs.SDK(r.root())}
	m := must(fusefs.New(t.Context(), mnt, backend, fusefs.Options{Source: "elsewhere:/"}))
	defer func() { r.succeed(m.Shutdown(t.Context())) }()
	for _, line := range []string{"sync /src file://mnt/a", "sync /src file://mnt/a", "sync /src/f file://mnt/b", "get /src mnt/c", "get /src/f mnt/d"} {
		before := backend.flushes.Load()
		if w.ok(strings.Fields(line)...); backend.flushes.Load() == before {
			t.Errorf("dfs %s has not flushed the mount", line)
		}
	}
	if code, _, errOut := w.dfs("sync", "--delete", "/src", "file://mnt/a"); code != 1 || !strings.Contains(errOut, "which cluster") {
		t.Errorf("a mirror on a mount of an unknown cluster: exit %d\n%s", code, errOut)
	}
}

// The old version was removed for a copy that could not get its owner.
func TestSyncKeepsOldVersionWithoutOwner(t *testing.T) {
	r := newSyncRig(t)
	r.placeAll("/s/", "/q/")
	r.place("/s/f", bytesOf(dfs.MiB+1), recordedAt)
	r.place("/q/f", bytesOf(dfs.MiB), recordedAt)
	r.ok("chown", "1001", "/q")
	r.ok("quota", "set", "--space", "5M", "/q")
	r.env.IDs = cli.Identity{UID: 1001, GID: 2001}
	r.changesNothing("/q/f", typed{"sync -p --delete /s /q", 1, "failed"})
}

// The directory for parked entries was removed before a refused entry had taken its own from there.
func TestIncrementalSyncWithinQuota(t *testing.T) {
	r := newRig(t)
	r.placeAll("/s/f", "/s/z/z/1", "/s/z/z/2")
	r.ok("snapshot", "create", "/s", "1")
	r.ok("sync", "--incremental", "/s/.snapshot/1", "/q")
	r.ok("quota", "set", "--names", "7", "/q")
	for _, line := range []string{"mkdir /s/a", "mv /s/f /s/a", "rm /s/z/z/1 /s/z/z/2", "snapshot create /s 2"} {
		r.ok(strings.Fields(line)...)
	}
	r.syncs("failed 0", "--incremental", "/s/.snapshot/2", "/q")
}
