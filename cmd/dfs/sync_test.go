package main

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/transfer"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/suite"
)

// newSyncRig returns a rig that works in its local directory.
func newSyncRig(t *testing.T) *rig {
	r := newRig(t)
	t.Chdir(r.dir)
	t.Cleanup(func() { // the removal of the directory needs access
		_ = filepath.WalkDir(r.dir, func(path string, e fs.DirEntry, _ error) error {
			if e.IsDir() {
				_ = os.Chmod(path, 0o700)
			}
			return nil
		})
	})
	return r
}

func (r *rig) succeed(errs ...error) {
	r.t.Helper()
	if err := errors.Join(errs...); err != nil {
		r.t.Fatal(err)
	}
}

// treeAt describes everything at and below an operand of sync, without using the command's code.
func (r *rig) treeAt(operand string) map[string]string {
	r.t.Helper()
	root, local := strings.CutPrefix(operand, "file://")
	ctx, tree := r.t.Context(), map[string]string{}
	var visit func(rel string)
	visit = func(rel string) {
		var info fs.FileInfo
		var data []byte
		var target string
		var names []string
		if path := root + rel; local {
			var err error
			info, err = os.Lstat(path)
			r.succeed(err)
			if target, _ = os.Readlink(path); target == "" {
				data, _ = os.ReadFile(path)
				entries, _ := os.ReadDir(path)
				for _, e := range entries {
					names = append(names, e.Name())
				}
			}
		} else {
			i, err := r.root().Lstat(ctx, path)
			r.succeed(err)
			if info, target = i, i.Attr.Target; target == "" {
				data, _ = r.root().ReadFile(ctx, path)
				entries, _ := r.root().ReadDir(ctx, path)
				for _, e := range entries {
					names = append(names, e.Name())
				}
			}
		}
		tree[rel] = fmt.Sprintf("%v %d %d:%x %s", info.Mode(), info.ModTime().UnixNano(), len(data), crc32.ChecksumIEEE(data), target)
		for _, name := range names {
			visit(rel + "/" + name)
		}
	}
	visit("")
	return tree
}

// syncs runs a sync whose last line must contain want, and after which both trees must be equal.
func (r *rig) syncs(want string, args ...string) {
	r.t.Helper()
	if out := r.ok(append([]string{"sync"}, args...)...); !strings.Contains(out, want) {
		r.t.Errorf("sync %q printed %q, want %q", args, out, want)
	}
	if diff := cmp.Diff(r.treeAt(args[len(args)-2]), r.treeAt(args[len(args)-1])); diff != "" {
		r.t.Fatalf("after sync %q (-source +destination):\n%s", args, diff)
	}
}

// syncFails runs a sync that must fail with a message that contains want.
func (r *rig) syncFails(want string, args ...string) {
	r.t.Helper()
	if code, _, errOut := r.run(append([]string{"sync"}, args...)...); code == 0 || !strings.Contains(errOut, want) {
		r.t.Errorf("sync %q: exit %d, %q, want %q", args, code, errOut, want)
	}
}

// syncsAround passes the local tree src through all four directions.
func (r *rig) syncsAround(want string, options ...string) {
	r.t.Helper()
	stops := []string{"file://src", "/a", "/b", "file://c", "file://d"}
	for i := range len(stops) - 1 {
		r.syncs(want, append(options, stops[i], stops[i+1])...)
	}
}

// callsOf counts the calls of a command by method.
func (r *rig) callsOf(args ...string) map[string]int {
	var mu sync.Mutex
	calls := map[string]int{}
	r.hook = func(op, _ string) error {
		mu.Lock()
		defer mu.Unlock()
		calls[op]++
		return nil
	}
	r.ok(args...)
	r.hook = nil
	mu.Lock()
	defer mu.Unlock()
	return maps.Clone(calls)
}

func TestSyncInEveryDirection(t *testing.T) {
	r := newSyncRig(t)
	for _, name := range []string{"caf\xe9", "new\nline", "-rf", "*[a", "A", "a", strings.Repeat("n", dfs.NameMax), "ro/f", "x/y/z"} {
		r.local("src/"+name, name)
	}
	big := bytesOf(3 * dfs.InlineMax)
	for _, name := range []string{"big", "epoch", "shared", "hole"} {
		r.local("src/"+name, big)
	}
	r.succeed(os.Symlink("nowhere", "src/link"), os.Chmod("src/shared", 0o666), os.Chmod("src/ro", 0o555), os.Chmod("src/big", 0o400),
		os.Truncate("src/hole", 1<<20), os.Chtimes("src/epoch", time.Time{}, time.Unix(0, 0)), os.Mkdir("src/empty", 0o700))
	r.syncsAround("Copied 14 files")
	r.syncsAround("Copied 0 files (0 B), updated 0, deleted 0, skipped 14, failed 0")

	r.local("src/ro/f", "another size")
	// A round time, with a change time that is round by chance, would suggest a coarse file system.
	r.succeed(os.Chmod("src/A", 0o600), os.Chtimes("src/big", time.Time{}, recordedAt.Add(1)), os.Remove("src/link"), os.Symlink("a", "src/link"))
	r.syncsAround("Copied 3 files")

	r.succeed(os.Chtimes("src/big", time.Time{}, recordedAt.Add(2)))
	r.syncsAround("Copied 1 file ")

	r.succeed(os.Chmod("src/ro", 0o755), os.RemoveAll("src/ro"), os.RemoveAll("src/x"), os.Remove("src/a"))
	r.local("src/x", "was a directory")
	r.local("src/a/f", "was a file")
	r.syncsAround("deleted 6,", "--delete")
	r.noLeftovers()
}

func TestSyncRequests(t *testing.T) {
	r := newSyncRig(t)
	const dirs = 4
	for i := range 24 {
		r.local(fmt.Sprintf("src/%d/%d", i%(dirs-1), i), bytesOf(10+i%2*dfs.InlineMax))
	}
	total := func(calls map[string]int) (n int) {
		for _, c := range calls {
			n += c
		}
		return n
	}
	put, first := r.callsOf("put", "src", "/put"), r.callsOf("sync", "file://src", "/a")
	if lookups, claim := 4, 3; total(first) > total(put)+dirs+lookups+claim { // one more for the attributes of each directory
		t.Errorf("a new tree takes %v, and put takes %v", first, put)
	}
	r.ok("sync", "/a", "file://c")

	watch, err := unix.InotifyInit1(unix.IN_NONBLOCK)
	r.succeed(err)
	defer unix.Close(watch)
	for _, path := range []string{"src/0/0", "src/1/1", "c/0/0", "c/1/1"} {
		_, err := unix.InotifyAddWatch(watch, path, unix.IN_ACCESS)
		r.succeed(err)
	}
	for _, args := range [][]string{{"sync", "file://src", "/a"}, {"sync", "/a", "file://c"}} {
		calls := r.callsOf(args...)
		if calls["ReadDir"] != dirs || calls["GetAttr"] > 5 || len(calls) != 2 {
			t.Errorf("%q without a difference takes %v", args, calls)
		}
	}
	if n, _ := unix.Read(watch, make([]byte, 4096)); n > 0 {
		t.Error("a local file was read")
	}
}

func TestSyncChecksumAndWindow(t *testing.T) {
	r := newSyncRig(t)
	write := func(first string, at time.Time) {
		r.succeed(os.Chtimes(r.local("src/f", first+bytesOf(2*dfs.InlineMax)), at, at))
	}
	write("a", recordedAt)
	r.syncsAround("Copied 1 file ")
	write("b", recordedAt)
	r.syncsAround("Copied 1 file ", "--checksum")
	write("b", recordedAt.Add(2*time.Second))
	if out := r.ok("sync", "--modify-window", "2", "file://src", "/a"); !strings.Contains(out, "updated 0, deleted 0, skipped 1") {
		t.Error(out)
	}
	r.syncsAround("Copied 0 files (0 B), updated 1,", "--checksum")
}

func TestSyncFollowsNoLinkInDestination(t *testing.T) {
	r := newSyncRig(t)
	r.local("src/dir/f", "new")
	r.local("src/file", "new")
	r.local("outside/f", "old")
	r.ok("put", "outside", "/outside")
	r.ok("mkdir", "/dst")
	r.succeed(os.Mkdir("dst", 0o755))
	for name, target := range map[string]string{"dir": "../outside", "file": "../outside/f", "extra": "../outside"} {
		r.succeed(os.Symlink(target, "dst/"+name), r.root().Symlink(t.Context(), target, "/dst/"+name))
	}
	for _, side := range []string{"/", "file://"} {
		before := r.treeAt(side + "outside")
		r.syncs("Copied 2 files", "--delete", "file://src", side+"dst")
		if diff := cmp.Diff(before, r.treeAt(side+"outside")); diff != "" {
			t.Error(diff)
		}
	}
}

func TestSyncPlanAndExclude(t *testing.T) {
	r := newSyncRig(t)
	for _, name := range []string{"src/new/\x1b\xff", "src/skip.o", "src/cache/f", "dst/old/keep.o", "dst/old/f"} {
		r.local(name, "12345")
	}
	r.ok("put", "dst", "/dst")
	for side, shown := range map[string]string{"/dst": "/dst", "file://dst": "dst"} {
		args := []string{"sync", "--delete", "--exclude", "*.o", "--exclude=cache/", "file://src", side}
		before := r.treeAt(side)
		want := strings.ReplaceAll("delete            5  @/old/f\nmkdir             0  @/new\ncopy              5  @/new/%1B%FF\n", "@", shown)
		if out := r.ok(append(args, "--plan")...); !strings.HasPrefix(out, want) || !strings.Contains(out, "Would copy 1 file (5 B)") {
			t.Errorf("the plan is\n%s", out)
		}
		if out := r.ok(append(args, "--plan", "--json")...); !strings.Contains(out, `"path_base64"`) || !strings.Contains(out, `"copied":1,"deleted":1,`) {
			t.Errorf("the plan is\n%s", out)
		}
		if diff := cmp.Diff(before, r.treeAt(side)); diff != "" {
			t.Errorf("the plan changed the destination:\n%s", diff)
		}
		r.ok(args...)
		if after := r.treeAt(side); len(after) != 5 || after["/old/keep.o"] == "" || after["/new/\x1b\xff"] == "" {
			t.Errorf("the destination is %q", after)
		}
	}
}

func TestSyncRefuses(t *testing.T) {
	r := newSyncRig(t)
	r.local("src/sub/f", "f")
	r.local("flat/sub", "a file")
	r.succeed(os.Mkdir("empty", 0o755), os.Symlink("src/sub", "alias"))
	r.ok("mkdir", "/backup")
	r.ok("sync", "file://src", "/backup/src")
	r.ok("ln", "-s", "/backup/src/sub", "/alias")
	before := r.treeAt("/")
	for line, want := range map[string]string{
		"/backup /alias/new":                            "the source contains the destination",
		"--delete /alias /backup":                       "the destination contains the source",
		"file://src file://alias/new":                   "the source contains the destination",
		"--delete file://alias file://.":                "the destination contains the source",
		"/alias /backup/src/sub":                        "are identical",
		"/alias/f /backup/src/sub":                      "are identical",
		"--delete file://empty /backup":                 "may be a missing mount",
		"--delete --exclude sub file://src /backup/src": "may be a missing mount",
		"--delete file://src /backup":                   "`/backup/src': would be deleted",
		"--delete file://missing /backup":               "No such file or directory",
		"--delete file:// /backup":                      "is empty",
		"src /backup":                                   "put file:// before it",
		"--plan file://src /no/parent":                  "`/no': No such file or directory",
		"file://src /alias/f":                           "Is not a directory",
		"file://flat /backup/src --modify-window=1e9":   "use --delete to replace it",
		"file://flat/sub /backup/src":                   "Is a directory",
		"--modify-window NaN file://src /backup":        "needs a number of seconds",
		"--exclude [ file://src /backup":                "not a valid pattern",
	} {
		r.syncFails(want, strings.Fields(line)...)
	}
	if diff := cmp.Diff(before, r.treeAt("/")); diff != "" {
		t.Error(diff)
	}
	r.syncs("deleted 3,", "--delete", "-f", "file://empty", "/backup")
}

func TestSyncDeletesNothingBelowUnreadableSource(t *testing.T) {
	r := newSyncRig(t)
	for _, name := range []string{"src/secret/f", "src/gone"} {
		r.local(name, name)
	}
	r.ok("sync", "file://src", "/a")
	r.ok("sync", "/a", "file://c")
	r.ok("rm", "/a/gone")
	r.ok("chmod", "700", "/a/secret")
	r.env.IDs = cli.Identity{UID: 1001, GID: 2001}
	r.syncFails("Permission denied", "--delete", "/a", "file://c")
	if after := r.treeAt("file://c"); after["/secret/f"] == "" || after["/gone"] != "" {
		t.Errorf("the destination is %q", after)
	}
}

func TestSyncAsOwnerOfReadOnlyTree(t *testing.T) {
	r := newSyncRig(t)
	r.ok("mkdir", "/home")
	r.ok("chown", "alice", "/home")
	r.env.IDs = cli.Identity{UID: 1001, GID: 2001}
	r.local("src/ro/old/f", "f")
	r.succeed(os.Chmod("src/ro/old/f", 0o444), os.Chmod("src/ro/old", 0o555), os.Chmod("src/ro", 0o555))
	r.syncs("Copied 1 file ", "file://src", "/home/a")
	r.succeed(os.Chmod("src/ro", 0o755), os.Rename("src/ro/old", "src/ro/new"), os.Chmod("src/ro", 0o555))
	r.syncs("deleted 2,", "--delete", "file://src", "/home/a")
}

func TestSyncPreserves(t *testing.T) {
	r := newSyncRig(t)
	c, ctx := r.root(), t.Context()
	r.place("/a/", "", recordedAt)
	r.place("/a/f", "f", recordedAt)
	acl := []client.ACLEntry{{Tag: client.ACLOwner, Perm: 5}, {Tag: client.ACLUser, ID: 1002, Perm: 4}, {Tag: client.ACLOwnerGroup}, {Tag: client.ACLOther}}
	r.succeed(c.Chown(ctx, "/a/f", 1001, 2001), c.Setxattr(ctx, "/a/f", "user.k", []byte("v"), client.XattrSet),
		c.SetACL(ctx, "/a/f", acl), c.SetDefaultACL(ctx, "/a", acl), c.Chmod(ctx, "/a/f", 0o540|fs.ModeSetuid))
	describe := func(dir string) string {
		top, topErr := c.Stat(ctx, dir)
		f, err := c.Stat(ctx, dir+"/f")
		r.succeed(topErr, err)
		value, _ := c.Getxattr(ctx, dir+"/f", "user.k")
		return fmt.Sprintf("%v %d:%d %q %q %q", f.Mode(), f.Attr.UID, f.Attr.GID, value, f.Attr.ACL, top.Attr.DefaultACL)
	}
	r.ok("sync", "/a", "/b")
	if got, want := describe("/b"), `-r-x------ 0:0 "" "" ""`; got != want { // the mask is not for the group
		t.Errorf("without -p: %s, want %s", got, want)
	}
	same := func(want, dst string) {
		t.Helper()
		if r.syncs(want, "-p", "/a", dst); describe(dst) != describe("/a") {
			t.Errorf("%s has %s, want %s", dst, describe(dst), describe("/a"))
		}
	}
	same("updated 2,", "/b")
	same("updated 0,", "/b")
	same("Copied 1 file ", "/new")
	r.succeed(c.Removexattr(ctx, "/a/f", "user.k"))
	same("updated 1,", "/b")

	suite.Need(t, suite.Xattrs)
	r.succeed(c.Chown(ctx, "/a", os.Getuid(), os.Getgid()), c.Chown(ctx, "/a/f", os.Getuid(), os.Getgid()),
		c.Setxattr(ctx, "/a/f", "user.k", []byte("w"), client.XattrSet))
	r.syncs("Copied 1 file ", "-p", "/a", "file://c")
	r.syncs("Copied 1 file ", "-p", "file://c", "/back")
	if describe("/back") != describe("/a") {
		t.Errorf("after a round trip: %s, want %s", describe("/back"), describe("/a"))
	}
}

// TestSyncContinues interrupts a sync at each call in turn. The next run must copy exactly the
// files that are missing.
func TestSyncContinues(t *testing.T) {
	r := newSyncRig(t)
	files := []string{"/big", "/small", "/sub/big"}
	for _, name := range files {
		r.local("src"+name, bytesOf(10+strings.Count(name, "big")*dfs.InlineMax))
	}
	for step := int64(1); ; step++ {
		dst := fmt.Sprint("/dst", step)
		ctx, interrupt := interruptedContext()
		var calls atomic.Int64
		r.hook = func(string, string) error {
			if calls.Add(1) == step {
				interrupt()
			}
			return nil
		}
		code, _, errOut := r.runContext(ctx, "sync", "file://src", dst)
		if code == 0 && step > 5 {
			return
		}
		if code != cli.ExitInterrupted {
			t.Fatalf("step %d: exit %d\n%s", step, code, errOut)
		}
		r.hook = nil
		stored := 0
		for _, name := range files {
			if _, there := r.content(dst + name); there {
				stored++
			}
		}
		out := r.ok("sync", "--json", "file://src", dst)
		var copied int
		if _, err := fmt.Sscanf(out[strings.Index(out, `"copied"`):], `"copied":%d`, &copied); err != nil || copied > len(files)-stored {
			t.Errorf("step %d: %d files were stored, and the next run printed %s", step, stored, out)
		}
		r.syncs("Copied 0 files", "file://src", dst)
	}
}

func TestSyncOfGrowingFile(t *testing.T) {
	r := newSyncRig(t)
	content := bytesOf(2 * dfs.InlineMax)
	path := r.local("src/log", content)
	r.succeed(os.Chtimes(path, recordedAt, recordedAt))
	r.ok("mkdir", "/a")
	r.hook = func(op, _ string) error {
		if op != "Create" {
			return nil
		}
		f, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND, 0)
		_, writeErr := f.WriteString("more")
		return errors.Join(err, writeErr, f.Close())
	}
	r.ok("sync", "file://src", "/a")
	r.hook = nil
	info, err := r.root().Stat(t.Context(), "/a/log")
	if got, _ := r.content("/a/log"); err != nil || got != content || !info.ModTime().Equal(recordedAt) {
		t.Errorf("the copy has %d bytes: %v, %v", len(got), info, err)
	}
	r.syncs("Copied 1 file ", "file://src", "/a")
}

func TestSyncOddEntries(t *testing.T) {
	r := newSyncRig(t)
	r.local("src/f", "f")
	r.succeed(unix.Mkfifo("src/fifo", 0o600))
	r.ok("mkdir", "/a")
	r.place("/a/"+transfer.TemporaryName("f"), "partial", recordedAt)
	r.succeed(r.root().Mknod(t.Context(), "/a/f", fs.ModeNamedPipe|0o600, 0))
	code, _, errOut := r.run("sync", "file://src", "/a")
	if got, _ := r.content("/a/f"); code != 0 || got != "f" || !strings.Contains(errOut, "skipped because it is a") || !strings.Contains(errOut, "incomplete copy") {
		t.Errorf("exit %d, %q\n%s", code, got, errOut)
	}
	r.ok("sync", "--delete", "file://src", "/a")
	r.noLeftovers()

	r.syncs("Copied 1 file ", "file://src/f", "/g")
	r.syncs("Copied 1 file ", "/g", "file://g")
	if out := r.ok("sync", "/g", "file://."); !strings.Contains(out, "skipped 1") {
		t.Error(out)
	}
}

// The copy used to keep a file for good once a FIFO had taken its name in the source.
func TestSyncDeletesWhatASpecialFileHasReplaced(t *testing.T) {
	r := newSyncRig(t)
	for _, name := range []string{"src/f", "src/d/f", "src/kept"} {
		r.local(name, "old")
	}
	r.ok("sync", "file://src", "/a")
	for _, name := range []string{"src/f", "src/d"} {
		r.succeed(os.RemoveAll(name))
		r.succeed(unix.Mkfifo(name, 0o600))
	}
	wantEntries := func(want int, flags ...string) {
		t.Helper()
		code, _, errOut := r.run(slices.Concat([]string{"sync"}, flags, []string{"file://src", "/a"})...)
		if entries, err := r.root().ReadDir(t.Context(), "/a"); code != 0 || len(entries) != want {
			t.Errorf("%v: exit %d, and %d entries are left, want %d: %v\n%s", flags, code, len(entries), want, err, errOut)
		}
	}
	wantEntries(3)
	wantEntries(3, "--delete", "--dry-run")
	wantEntries(1, "--delete")
}

func TestSyncWithoutBatchesOrSpace(t *testing.T) {
	r := newSyncRig(t)
	r.local("src/f", "f")
	refusal := dfserr.ErrUnsupported
	refuseBatches := func(op, _ string) error {
		if op == "Batch" {
			return refusal
		}
		return nil
	}
	r.hook = refuseBatches
	r.syncs("Copied 1 file ", "file://src", "/a")
	r.local("src/f", "longer")
	r.syncs("Copied 1 file ", "file://src", "/a")
	refusal = dfserr.ErrNoSpace
	r.syncFails("`/b/f': No space left", "file://src", "/b")
}

// Each of these commands emptied a directory that the user had not meant.
func TestSyncRefusesMistakenDestinations(t *testing.T) {
	r := newRig(t)
	for _, path := range []string{"/p/a/site/", "/p/a/site/index", "/p/a/other", "/copy/"} {
		r.place(path, "x", recordedAt)
	}
	r.ok("snapshot", "create", "/p", "1")
	r.ok("rm", "-r", "/p/a/site")
	addr := r.start().Masters()[0]
	r.succeed(r.env.SetCurrent([]string{"127.0.0.1:7401"})) // only a name: the rig always dials its own master
	other := cli.Scheme + addr
	r.expectAll(
		typed{"sync --delete /p/.snapshot/1/a/site /p/a", 1, "the destination contains the source"},
		typed{"sync --delete /p/a/.snapshot/1 /p", 1, "the destination contains the source"},
		typed{"sync --delete " + other + "/p/a /p", 1, "the destination contains the source"},
		typed{"sync --delete /p " + other + "/p", 1, "are identical"},
		typed{"-D fs.defaultFS=hdfs://prod rm hdfs://prod/p/a/other " + other + "/x", 1, "must be in the same cluster"},
		typed{"cat /p/a/other", 0, "x"},
		typed{"sync /p/.snapshot/1/a/site /p/a/site", 0, "Copied 1 file"},
		typed{"sync /p/.snapshot/1/a/other /p", 0, "Copied 1 file"},
		typed{"sync --masters " + addr + " /p " + other + "/copy", 0, "Copied 3 files"},
		typed{"sync " + other + "/p " + other + "/copy", 0, "Copied 0 files"},
	)
}
