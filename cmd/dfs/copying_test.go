package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"dfs/chunkserver"
	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/transfer"
	"dfs/internal/dfs"
	"dfs/internal/suite"
	"dfs/testcluster"
)

// These tests cover what a copy preserves, follows and refuses. Those that need holes, links or
// corruption use the real cluster of newClusterRig.

// newClusterRig is a rig over a whole cluster inside this process, on real directories below
// clusterDir.
func newClusterRig(t *testing.T) (r *rig, clusterDir string) {
	t.Helper()
	clusterDir = suite.SocketDir(t)
	cl, err := testcluster.Start(t.Context(), testcluster.Config{
		Dir: clusterDir, Real: true, Chunkservers: 3, Chunkserver: func(_ int, c *chunkserver.Config) { c.Reserve = -1 },
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cl.Close() })
	r = newRig(t)
	r.env.WrapAdmin = nil
	r.env.Dial = func(ctx context.Context, at cli.Target) (*client.Client, error) {
		return client.Dial(ctx, client.Config{
			Masters: at.Masters, LoginDir: at.LoginDir, MachineDir: at.RunDir, OpTimeout: cli.OpTimeout, Umask: uint32(at.Umask),
			Caller: &client.Caller{}, // root, whichever user runs the test
		})
	}
	if err := r.env.SetCurrent(cl.Masters()); err != nil {
		t.Fatal(err)
	}
	return r, clusterDir
}

// fails runs a command that must fail with these lines on standard error, in any order.
func (r *rig) fails(want []string, args ...string) {
	r.t.Helper()
	code, _, errOut := r.run(args...)
	got := strings.Split(strings.TrimSuffix(errOut, "\n"), "\n")
	slices.Sort(got)
	slices.Sort(want)
	if code != cli.ExitFailed || !slices.Equal(got, want) {
		r.t.Errorf("dfs %s: exit %d\n%s\nwant\n%s", strings.Join(args, " "), code, strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

// TestPutOfGrowingFile appends to a file at every operation of a put. The put must store the
// contents that the file had when the put began.
func TestPutOfGrowingFile(t *testing.T) {
	for _, n := range []int{0, 1, dfs.InlineMax, dfs.InlineMax + 1, transfer.BufferSize, 3*transfer.BufferSize + 5} {
		r := newRig(t)
		path := r.local("log", bytesOf(n))
		log, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND, 0)
		if err != nil {
			t.Fatal(err)
		}
		defer log.Close()
		lines := 0
		r.hook = func(op, _ string) error {
			if lines++; op == "GetAttr" || lines > 100 {
				return nil // the file is not open yet, or the put no longer checks its end
			}
			_, err := log.WriteString("one line more\n")
			return err
		}
		r.ok("put", path, "/log")
		if got, _ := r.content("/log"); got != bytesOf(n) {
			t.Errorf("of %d bytes %d were stored", n, len(got))
		}
		r.noLeftovers()
	}
}

// TestPutOfBusyLog puts files at the very moment at which another program appends to them.
func TestPutOfBusyLog(t *testing.T) {
	suite.Long(t)
	r := newRig(t)
	for i := range 500 {
		path := r.local(fmt.Sprintf("log%d", i), "first\n")
		log, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND, 0)
		if err != nil {
			t.Fatal(err)
		}
		var writer sync.WaitGroup
		writer.Go(func() {
			for range 20 {
				if _, err := log.WriteString("line\n"); err != nil {
					t.Error(err)
				}
			}
		})
		r.ok("put", "-f", path, "/log")
		writer.Wait()
		log.Close()
		if got, _ := r.content("/log"); !strings.HasPrefix(got, "first\n") || len(got)%5 != 1 {
			t.Fatalf("stored %q", got)
		}
	}
}

// TestPutOfFileWithoutLength stores a file whose contents the kernel generates on read.
func TestPutOfFileWithoutLength(t *testing.T) {
	want, err := os.ReadFile("/proc/version")
	if err != nil {
		t.Fatal(err)
	}
	r := newRig(t)
	r.ok("put", "/proc/version", "/version")
	if got, _ := r.content("/version"); got != string(want) {
		t.Errorf("stored %q", got)
	}
}

func TestPutFollowsLinks(t *testing.T) {
	r := newRig(t)
	r.local("tree/sub/f", "f")
	r.local("tree/-rf", "dash")
	r.local("elsewhere/g\n\xff", "g")
	tree := filepath.Join(r.dir, "tree")
	for name, to := range map[string]string{
		"file": "sub/f", "dir": "../elsewhere", "none": "nowhere", "own": ".", "sub/up": "..", "above": "../..",
		"round": "round", "pipe": "../fifo", "dir2": "sub",
	} {
		if err := os.Symlink(to, filepath.Join(tree, name)); err != nil {
			t.Fatal(err)
		}
	}
	if err := syscall.Mkfifo(filepath.Join(r.dir, "fifo"), 0o600); err != nil {
		t.Fatal(err)
	}
	line := func(name, text string) string { return "put: `" + tree + "/" + name + "': " + text }
	const back = "skipped because it links to one of its own parent directories"
	r.fails([]string{
		line("none", "No such file or directory"), line("round", "Too many levels of symbolic links"), line("own", back),
		line("sub/up", back), line("above", back),
		line("dir2/up", back), line("pipe", "is a fifo: only files, directories and symbolic links are copied"),
	}, "put", tree, "/copy")
	want := []string{"/copy", "/copy/-rf", "/copy/dir", "/copy/dir/g\n\xff", "/copy/dir2", "/copy/dir2/f", "/copy/file", "/copy/sub", "/copy/sub/f"}
	if got := r.names(); !slices.Equal(got, want) {
		t.Errorf("stored %q", got)
	}
	for _, option := range []string{"-P", "--no-dereference"} {
		r.ok("put", option, tree, "/links")
		if got := r.ok("readlink", "/links/none", "/links/dir", "/links/sub/up"); got != "nowhere\n../elsewhere\n..\n" {
			t.Errorf("with %s the links are to\n%s", option, got)
		}
		r.ok("rm", "-r", "/links")
	}
	r.ok("mkdir", "/d")
	r.ok("put", "-P", filepath.Join(tree, "dir"), "/d/link")
	r.ok("put", "-P", filepath.Join(tree, "dir")+"/", "/d")
	if got := r.ok("ls", "-C", "-R", "/d"); got != "/d/dir\n/d/dir/g\n\xff\n/d/link\n" {
		t.Errorf("a link, and a link with a slash, are stored as %q", got)
	}
}

// TestPutContinuesAfterErrors puts a tree with unreadable directories and files.
func TestPutContinuesAfterErrors(t *testing.T) {
	if os.Geteuid() == 0 {
		if os.Getenv("DFS_TEST_AS_NOBODY") != "" {
			t.Fatal("still root")
		}
		self, err := os.Executable()
		if err != nil {
			t.Fatal(err)
		}
		dir, err := os.MkdirTemp("", "dfs-nobody-")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { os.RemoveAll(dir) })
		copied := filepath.Join(dir, "test")
		data, err := os.ReadFile(self)
		if err == nil {
			err = os.WriteFile(copied, data, 0o755) //nolint:gosec // to be run by another user
		}
		if err == nil {
			err = os.Chmod(dir, 0o777) //nolint:gosec // the same
		}
		if err != nil {
			t.Fatal(err)
		}
		cmd := exec.CommandContext(t.Context(), copied, "-test.run=^TestPutContinuesAfterErrors$", "-test.v")
		cmd.Dir, cmd.Env = dir, append(os.Environ(), "DFS_TEST_AS_NOBODY=1", "TMPDIR="+dir, "HOME="+dir)
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 65534, Gid: 65534}}
		if out, err := cmd.CombinedOutput(); err != nil || !bytes.Contains(out, []byte("--- PASS")) {
			t.Errorf("%v\n%s", err, out)
		}
		return
	}
	r := newRig(t)
	r.local("tree/a", "a")
	r.local("tree/closed/x", "x")
	secret := r.local("tree/m/secret", "s")
	r.local("tree/z/z", "z")
	for path, mode := range map[string]fs.FileMode{filepath.Join(r.dir, "tree/closed"): 0, secret: 0} {
		if err := os.Chmod(path, mode); err != nil {
			t.Fatal(err)
		}
		defer os.Chmod(path, 0o700) //nolint:errcheck // so that it can be removed
	}
	r.fails([]string{
		"put: `" + r.dir + "/tree/closed': Permission denied", "put: `" + secret + "': Permission denied",
	}, "put", filepath.Join(r.dir, "tree"), "/t")
	if got := r.names(); !slices.Contains(got, "/t/a") || !slices.Contains(got, "/t/z/z") {
		t.Errorf("stored only %q", got)
	}
}

// TestIntoItself copies and moves directories to where links lead back into them.
func TestIntoItself(t *testing.T) {
	r, _ := newClusterRig(t)
	r.ok("mkdir", "-p", "/a/b/c", "/z", "/m/a")
	r.ok("put", r.local("f", "f"), "/a/f")
	r.ok("ln", "-s", "/a/b", "/link")
	r.ok("ln", "-s", "/link/c", "/m/a/b")
	in := func(verb, from, to string) string {
		return verb + ": `" + from + "' to `" + to + "': is a subdirectory of itself"
	}
	r.fails([]string{in("cp", "/a", "/link/x")}, "cp", "/a", "/link/x")
	r.fails([]string{in("cp", "/a", "/link/a")}, "cp", "/a", "/link")
	r.fails([]string{in("cp", "/a", "/a/b/../b/x")}, "cp", "/a", "/a/b/../b/x")
	r.fails([]string{in("cp", "/link", "/a/b/c/link")}, "cp", "/link", "/a/b/c")
	r.fails([]string{in("cp", "/a", "/link/a")}, "cp", "/a", "/z", "/link")
	r.ok("rm", "-r", "/a/b/z")
	r.fails([]string{in("mv", "/a", "/link/a")}, "mv", "/a", "/z", "/link")
	r.ok("rm", "-r", "/a/b/z")
	r.fails([]string{in("mv", "/a", "/link/x")}, "mv", "/a", "/link/x")
	// Below the target a link leads into the source: /m/a/b is /a/b/c.
	r.fails([]string{"cp: `/m/a/b': is a symbolic link, which is not followed; use -f to replace it"}, "cp", "/a", "/m")
	if got := r.ok("ls", "-C", "-R", "/a"); got != "/a/b\n/a/b/c\n/a/f\n" {
		t.Errorf("/a holds\n%s", got)
	}
}

// TestHolesThereAndBack copies a file of ten TiB with a MiB in it into the cluster, within it, and
// back.
func TestHolesThereAndBack(t *testing.T) {
	r, _ := newClusterRig(t)
	const length = 10 << 40
	data := bytesOf(dfs.MiB)
	path := filepath.Join(r.dir, "sparse")
	f, err := os.Create(path)
	if err == nil {
		_, err = f.WriteAt([]byte(data), length/2+12_288)
	}
	if err == nil {
		err = f.Truncate(length)
	}
	if err != nil {
		t.Fatal(err)
	}
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
	all := filepath.Join(r.dir, "hole")
	if err := os.WriteFile(all, nil, 0o644); err != nil {
		t.Fatal(err)
	}
	if err := os.Truncate(all, length); err != nil {
		t.Fatal(err)
	}
	r.ok("mkdir", "/d")
	r.ok("put", path, all, "/d")
	r.ok("cp", "/d", "/e")
	r.ok("get", "/e", filepath.Join(r.dir, "back"))
	for name, want := range map[string]int64{"sparse": dfs.MiB, "hole": 0} {
		s, err := cli.Dial(t.Context(), cli.Target{Masters: r.masters()})
		if err != nil {
			t.Fatal(err)
		}
		for _, dir := range []string{"/d/", "/e/"} {
			if i, err := s.Stat(t.Context(), dir+name); err != nil || i.Size() != length || i.Size()-i.Attr.Holes != want {
				t.Errorf("%s%s: %+v %v", dir, name, i, err)
			}
		}
		s.Close()
		i, err := os.Stat(filepath.Join(r.dir, "back", name))
		if err != nil {
			t.Fatal(err)
		}
		if blocks := i.Sys().(*syscall.Stat_t).Blocks * 512; i.Size() != length || blocks < want || blocks > want+dfs.MiB {
			t.Errorf("%s came back with %d bytes, of which %d take space", name, i.Size(), blocks)
		}
	}
	back, err := os.Open(filepath.Join(r.dir, "back/sparse"))
	if err != nil {
		t.Fatal(err)
	}
	defer back.Close()
	got := make([]byte, len(data)+2)
	if _, err := back.ReadAt(got, length/2+12_287); err != nil || string(got) != "\x00"+data+"\x00" {
		t.Errorf("the data is not where it was: %v", err)
	}
}

// masters reads which cluster is current.
func (r *rig) masters() []string {
	r.t.Helper()
	recorded, err := r.env.RecordedClusters()
	if err != nil {
		r.t.Fatal(err)
	}
	return recorded[:1]
}

// TestLinksKeepAttributes stores links as links and fetches them, with owner and times.
func TestLinksKeepAttributes(t *testing.T) {
	suite.Need(t, suite.Root)
	r, _ := newClusterRig(t)
	r.local("tree/f", "f")
	link := filepath.Join(r.dir, "tree/link")
	at := []unix.Timespec{{Sec: 1_000_000, Nsec: 5}, {Sec: 2_000_000, Nsec: 6}}
	err := os.Symlink("f", link)
	if err == nil {
		err = os.Lchown(link, 12, 34)
	}
	if err == nil {
		err = unix.UtimesNanoAt(unix.AT_FDCWD, link, at, unix.AT_SYMLINK_NOFOLLOW)
	}
	if err != nil {
		t.Fatal(err)
	}
	r.ok("put", "-p", "-P", filepath.Join(r.dir, "tree"), "/t")
	r.ok("cp", "-p", "/t", "/u")
	r.ok("get", "-p", "/u", filepath.Join(r.dir, "back"))
	var got, target unix.Stat_t
	if err := unix.Lstat(filepath.Join(r.dir, "back/link"), &got); err != nil {
		t.Fatal(err)
	}
	if err := unix.Stat(filepath.Join(r.dir, "back/link"), &target); err != nil {
		t.Fatal(err)
	}
	if got.Uid != 12 || got.Gid != 34 || got.Mtim != at[1] {
		t.Errorf("the link came back with owner %d:%d, times %v %v", got.Uid, got.Gid, got.Atim, got.Mtim)
	}
	if target.Mtim == at[1] || target.Uid == 12 {
		t.Error("what the link leads to got its attributes")
	}
}

// corruptReplicas overwrites the start of mark in the logs of the given number of replicas. The
// cluster must use real directories.
func corruptReplicas(t *testing.T, clusterDir, mark string, replicas int) {
	t.Helper()
	err := filepath.WalkDir(clusterDir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || !e.Type().IsRegular() || !strings.Contains(path, "/chunks/") || replicas == 0 {
			return err
		}
		log, err := os.ReadFile(path)
		at := bytes.Index(log, []byte(mark))
		if err != nil || at < 0 {
			return err
		}
		f, err := os.OpenFile(path, os.O_WRONLY, 0)
		if err != nil {
			return err
		}
		_, err = f.WriteAt([]byte("spoiled"), int64(at))
		replicas--
		return errors.Join(err, f.Close())
	})
	if err != nil || replicas > 0 {
		t.Fatalf("%d more replicas were to be spoiled: %v", replicas, err)
	}
}

// TestDamagedReplicas reads a file with two corrupt replicas, which must be complete. For a file
// that is corrupt on all replicas, the output must reach the bad block, and the error must name it.
func TestDamagedReplicas(t *testing.T) {
	r, dir := newClusterRig(t)
	const at = 5*dfs.MiB + 3*dfs.BlockSize
	whole, data := bytesOf(7*dfs.MiB+1), bytesOf(8*dfs.MiB+2)
	r.ok("put", r.local("whole", whole), "/whole")
	r.ok("put", r.local("f", data), "/f")
	r.ok("put", r.local("g", "good"), "/g")
	corruptReplicas(t, dir, whole[at:at+64], 2)
	corruptReplicas(t, dir, data[at:at+64], 3)
	if got := r.ok("cat", "/whole"); got != whole {
		t.Errorf("%d bytes were printed", len(got))
	}
	named := fmt.Sprintf("`/f': Bytes %d to %d of the file are corrupt in every replica", at, at+dfs.BlockSize)
	code, out, errOut := r.run("cat", "/f", "/g", "/none")
	if code != cli.ExitFailed || out != data[:at]+"good" {
		t.Errorf("cat: exit %d, %d bytes", code, len(out))
	}
	if lines := strings.Split(errOut, "\n"); len(lines) != 3 || !strings.HasPrefix(lines[1], "cat: "+named) {
		t.Errorf("cat said\n%s", errOut)
	}
	r.ok("mkdir", "/d")
	r.ok("mv", "/f", "/g", "/d")
	back := filepath.Join(r.dir, "back")
	if code, _, errOut := r.run("get", "/d", back); code != cli.ExitFailed || !strings.HasPrefix(errOut, "get: "+strings.Replace(named, "/f", "/d/f", 1)) {
		t.Errorf("get: exit %d: %s", code, errOut)
	}
	left, err := os.ReadDir(back)
	if err != nil || len(left) != 1 || left[0].Name() != "g" {
		t.Errorf("get left %v: %v", left, err)
	}
}

// TestMoveFromLocalKeepsWhatIsNew lets files change and appear after they, or their directory, were
// stored.
func TestMoveFromLocalKeepsWhatIsNew(t *testing.T) {
	r := newRig(t)
	log, other := r.local("tree/a.log", "line\n"), r.local("else/f", "f")
	r.local("tree/b", bytesOf(2*transfer.BufferSize))
	link := filepath.Join(r.dir, "tree/link")
	if err := os.Symlink("../else", link); err != nil {
		t.Fatal(err)
	}
	r.hook = func(op, path string) error {
		if op != "CommitLength" {
			return nil
		}
		r.local("tree/new", "new")
		f, err := os.OpenFile(log, os.O_WRONLY|os.O_APPEND, 0)
		if err != nil {
			return err
		}
		_, err = f.WriteString("more\n")
		return errors.Join(err, f.Close())
	}
	code, _, errOut := r.run("moveFromLocal", "-t", "1", filepath.Join(r.dir, "tree"), "/t")
	if code != cli.ExitFailed || !strings.Contains(errOut, "`"+log+"': not removed, because it has changed since it was stored") {
		t.Errorf("exit %d: %s", code, errOut)
	}
	for path, there := range map[string]bool{
		log: true, filepath.Join(r.dir, "tree/new"): true, filepath.Join(r.dir, "tree/b"): false, link: false, other: true,
	} {
		if _, err := os.Lstat(path); (err == nil) != there {
			t.Errorf("%s: %v", path, err)
		}
	}
}

// terminal is a pseudo-terminal from which the test reads a program's output.
type terminal struct {
	*os.File // the program's end
	mu       sync.Mutex
	shown    []byte // guarded by mu
	news     chan struct{}
}

func newTerminal(t *testing.T) *terminal {
	t.Helper()
	suite.Need(t, "/dev/ptmx")
	ours, err := os.OpenFile("/dev/ptmx", os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	if err := unix.IoctlSetPointerInt(int(ours.Fd()), unix.TIOCSPTLCK, 0); err != nil {
		t.Fatal(err)
	}
	number, err := unix.IoctlGetInt(int(ours.Fd()), unix.TIOCGPTN)
	if err != nil {
		t.Fatal(err)
	}
	theirs, err := os.OpenFile(fmt.Sprintf("/dev/pts/%d", number), os.O_RDWR|syscall.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	if err := unix.IoctlSetWinsize(int(theirs.Fd()), unix.TIOCSWINSZ, &unix.Winsize{Row: 24, Col: 120}); err != nil {
		t.Fatal(err)
	}
	p := &terminal{File: theirs, news: make(chan struct{}, 1)}
	var reader sync.WaitGroup
	reader.Go(func() {
		buf := make([]byte, 4096)
		for {
			n, err := ours.Read(buf)
			p.mu.Lock()
			p.shown = append(p.shown, buf[:n]...)
			p.mu.Unlock()
			select {
			case p.news <- struct{}{}:
			default:
			}
			if err != nil {
				return
			}
		}
	})
	t.Cleanup(func() {
		theirs.Close()
		reader.Wait()
		ours.Close()
	})
	return p
}

var barPattern = regexp.MustCompile(`\[(=*)>?(-*)\]`)

// awaitBars waits until the fill levels of the bars drawn so far are as wanted.
func (p *terminal) awaitBars(wanted func(fills []int) bool) error {
	for !wanted(p.fills()) {
		select {
		case <-p.news:
		case <-time.After(time.Minute):
			return errors.New("the bar is not drawn")
		}
	}
	return nil
}

// fills returns the fill level of each bar drawn so far, in thousandths.
func (p *terminal) fills() []int {
	p.mu.Lock()
	defer p.mu.Unlock()
	var fills []int
	for _, m := range barPattern.FindAllSubmatch(p.shown, -1) {
		fills = append(fills, 1000*len(m[1])/(len(m[1])+len(m[2])+1))
	}
	return fills
}

// TestProgressNeverGoesBack copies a tree in which ever larger files are found, and waits for the
// bar to be drawn before each is written.
func TestProgressNeverGoesBack(t *testing.T) {
	suite.Long(t)
	r := newRig(t)
	for i := range 4 {
		r.local(fmt.Sprintf("tree/%d/f", i), bytesOf((i+1)*transfer.BufferSize))
		r.place(fmt.Sprintf("/tree/%d/", i), "", recordedAt)
		r.place(fmt.Sprintf("/tree/%d/f", i), bytesOf((i+1)*transfer.BufferSize), recordedAt)
	}
	for _, args := range [][]string{
		{"put", "-t", "1", filepath.Join(r.dir, "tree"), "/put"},
		{"cp", "-t", "1", "/tree", "/cp"},
		{"get", "-t", "1", "/tree", filepath.Join(r.dir, "get")},
	} {
		p := newTerminal(t)
		r.hook = func(op, path string) error {
			if op != "data" {
				return nil
			}
			seen := len(p.fills())
			return p.awaitBars(func(fills []int) bool { return len(fills) != seen })
		}
		env := *r.env
		env.Out, env.Err, env.ErrIsTerminal = &bytes.Buffer{}, p.File, true
		if code := run(context.Background(), &env, args); code != 0 {
			t.Errorf("dfs %s: exit %d", args[0], code)
		}
		r.hook = nil
		if fills := p.fills(); !slices.IsSorted(fills) || len(fills) < 8 || fills[len(fills)-1] < 500 {
			t.Errorf("dfs %s: the bar went %v", args[0], fills)
		}
	}
}

// TestPreservedModeLocksOut copies directories whose mode denies their new owner all access. The
// copy sets the mode of a parent first, and must still reach the subdirectories.
func TestPreservedModeLocksOut(t *testing.T) {
	r := newRig(t)
	r.ok("mkdir", "-p", "/src/a/b")
	r.ok("chmod", "-R", "055", "/src")
	r.ok("chmod", "777", "/")
	r.env.IDs = cli.Identity{UID: 1002, GID: 2002}
	r.ok("cp", "-ptp", "/src", "/dst")
	r.env.IDs = cli.Identity{}
	if got := r.ok("stat", "%a %u", "/dst", "/dst/a", "/dst/a/b"); got != strings.Repeat("55 bob\n", 3) {
		t.Errorf("the copies have\n%s", got)
	}
}
