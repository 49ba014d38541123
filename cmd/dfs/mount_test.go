package main

import (
	"context"
	"errors"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"dfs/cmd/dfs/internal/local"
	"dfs/cmd/dfs/internal/mount"
	"dfs/fusefs"
	"dfs/internal/auth"
	"dfs/internal/join"
	"dfs/internal/suite"
)

func TestMountOptions(t *testing.T) {
	m := &mount.Args{Opts: fusefs.Options{AllowOther: true}}
	if err := m.SetOptions("ro,_netdev,x-systemd.requires=network-online.target,noallow_other,umask=027,uid=12,local_locks,direct_io,sync,attr_timeout=200ms,max_readahead=1m,nosuid,subdir=/a/b"); err != nil {
		t.Fatal(err)
	}
	o := m.Opts
	if !o.ReadOnly || !o.LocalLocks || !o.DirectIO || !o.Sync || o.AllowOther || o.Show.Umask != 0o027 || *o.Show.UID != 12 ||
		o.AttrTimeout != 200*time.Millisecond || o.MaxReadahead != 1<<20 || !o.NoSetuid || m.Subdir != "/a/b" {
		t.Errorf("%+v", m)
	}
	if err := m.SetOptions("attr_timeout=1.5"); err != nil || m.Opts.AttrTimeout != 1500*time.Millisecond {
		t.Error(err, m.Opts.AttrTimeout)
	}
	for option, want := range map[string]string{
		"alow_other": "allow_other", "read_ahead=1": "unknown option", "rro": "did you mean ro", "uid=x": "not a number", "umask=9": "not a number",
		"remount": "--take-over", "attr_timeout=soon": "not a duration", "max_readahead=1": "4k to 1g", "subdir=": "needs a value",
	} {
		if err := m.SetOptions(option); err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), option) {
			t.Errorf("-o %s: %v, want %q", option, err, want)
		}
	}
}

func TestMountSource(t *testing.T) {
	for source, want := range map[string][2]string{
		"m1:7400,m2:7400":      {"m1:7400,m2:7400", ""},
		"m1,m2,m3:/":           {"m1,m2,m3", ""},
		"m1:7400:/data/x":      {"m1:7400", "/data/x"},
		"dfs://m1:7400/data/x": {"m1:7400", "/data/x"},
		"dfs://m1:7400":        {"m1:7400", ""},
		"none":                 {"", ""},
	} {
		m := &mount.Args{}
		if m.SetSource(source); m.Masters != want[0] || m.Subdir != want[1] {
			t.Errorf("%s: masters %q, directory %q, want %q", source, m.Masters, m.Subdir, want)
		}
	}
}

func TestMountHelperArguments(t *testing.T) {
	m, err := mount.ParseMountHelper([]string{"m1:7400:/sub", "/mnt/x", "-sv", "-t", "fuse.dfs", "-o", "rw,noexec"})
	if err != nil {
		t.Fatal(err)
	}
	if m.Masters != "m1:7400" || m.Subdir != "/sub" || m.Dir != "/mnt/x" || !m.Background || !m.Opts.NoExec {
		t.Errorf("%+v", m)
	}
	if _, err := mount.ParseMountHelper([]string{"only-one"}); err == nil {
		t.Error("a missing directory was accepted")
	}
	if _, err := mount.ParseMountHelper([]string{"m1", "/mnt/x", "-o", "of_another_system"}); err == nil {
		t.Error("an unknown option was accepted")
	}
	if _, err := mount.ParseMountHelper([]string{"m1", "/mnt/x", "-o", "of_another_system", "-s"}); err != nil {
		t.Errorf("-s: %v", err)
	}
	if m, err := mount.ParseMountHelper([]string{"m1", "/mnt/x", "-fv"}); err != nil || m != nil {
		t.Errorf("-f: %+v, %v", m, err)
	}
	fstab := "rw,_netdev,nofail,noauto,user,auto,users,noatime,x-systemd.automount,x-systemd.requires=network-online.target,allow_other,exec,suid,dev"
	if _, err := mount.ParseMountHelper([]string{"m1", "/mnt/x", "-o", fstab}); err != nil {
		t.Error(err)
	}
}

// mounted reports whether something is mounted on dir.
func mounted(dir string) bool {
	_, _, ok := fusefs.MountedOn(dir)
	return ok
}

// unmountAfter unmounts whatever is still mounted on dir at the end of the test.
func unmountAfter(t *testing.T, dir string) {
	t.Cleanup(func() {
		if mounted(dir) {
			if err := fusefs.Unmount(dir, true); err != nil {
				t.Error(err)
			}
		}
	})
}

// mountPoint makes a directory to mount on, until the test ends.
func (w *world) mountPoint() string {
	w.t.Helper()
	dir := filepath.Join(w.dir, "mnt")
	if err := os.Mkdir(dir, 0o755); err != nil {
		w.t.Fatal(err)
	}
	unmountAfter(w.t, dir)
	return dir
}

// TestMiniMount starts a cluster and mounts it with one command.
func TestMiniMount(t *testing.T) {
	suite.Need(t, suite.FUSE)
	w := newWorld(t)
	dir := filepath.Join(w.dir, "new", "mnt")
	unmountAfter(t, dir)
	m := w.startMini("--mount", "new/mnt")
	if m.banner.Mount != dir {
		t.Errorf("banner: %+v", m.banner)
	}
	if err := os.WriteFile(filepath.Join(dir, "hello"), []byte("through the mount"), 0o644); err != nil {
		t.Fatal(err)
	}
	if got := w.ok("cat", "/hello"); got != "through the mount" {
		t.Errorf("cat printed %q", got)
	}
	for range 2 { // as timeout(1) does
		if err := m.cmd.Process.Signal(syscall.SIGTERM); err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Millisecond)
	}
	if err := m.cmd.Wait(); err != nil {
		t.Errorf("mini: %v\n%s", err, m.errOut.String())
	}
	if mounted(dir) {
		t.Error("still mounted after the end")
	}
	// With an invalid mount point, nothing is left running.
	file := w.file("file", "x")
	if code, _, errOut := w.dfs("mini", "--mount", file); code != 1 || !strings.Contains(errOut, "not a directory") {
		t.Errorf("mini --mount on a file: exit %d %s", code, errOut)
	}
}

// TestLocalMount has a mount among the processes of a local cluster: killed, started again,
// unmounted by down.
func TestLocalMount(t *testing.T) {
	suite.Need(t, suite.FUSE)
	w := newWorld(t)
	dir, mnt := filepath.Join(w.dir, "cluster"), filepath.Join(w.dir, "mnt")
	t.Cleanup(func() { w.dfs("local", "down", "--dir", dir) })
	unmountAfter(t, mnt)
	up := []string{"local", "up", "--dir", dir, "--chunkservers", "3", "--mount", "mnt"}
	w.ok(up...)
	n := w.cluster(dir)["mount1"]
	if !n.Alive() || n.Role != local.RoleMount || n.DataDir != mnt {
		t.Fatalf("%+v", n)
	}
	if got := w.ok("local", "status", "--dir", dir); !strings.Contains(got, mnt) {
		t.Errorf("status printed\n%s", got)
	}
	name := filepath.Join(mnt, "f")
	if err := os.WriteFile(name, []byte("one"), 0o644); err != nil {
		t.Fatal(err)
	}
	w.ok(up...)
	if again := w.cluster(dir)["mount1"]; again != n {
		t.Errorf("up started the mount again")
	}
	w.ok("local", "kill", "mount1", "--dir", dir)
	if _, err := os.Stat(name); !fusefs.IsDead(err) {
		t.Errorf("after the kill the mount point answers %v", err)
	}
	w.ok("local", "start", "mount1", "--dir", dir)
	if got, err := os.ReadFile(name); err != nil || string(got) != "one" {
		t.Errorf("%q, %v", got, err)
	}
	w.ok("local", "kill", "mount1", "--dir", dir)
	w.ok("local", "down", "--dir", dir)
	if mounted(mnt) {
		t.Error("a dead mount is left after down")
	}
	w.ok(up...)
	w.ok("local", "down", "--dir", dir)
	if mounted(mnt) {
		t.Error("still mounted after down")
	}
}

// TestMountCommand mounts from the command line and as fstab does, and tries invalid mounts.
func TestMountCommand(t *testing.T) {
	suite.Need(t, suite.FUSE)
	w := newWorld(t)
	w.startMini()
	masters := strings.TrimSpace(string(must(os.ReadFile(filepath.Join(w.dir, "config", "dfs", "current")))))
	mnt := w.mountPoint()

	w.ok("mount", "-d", mnt)
	if code, _, errOut := w.dfs("mount", "-d", mnt); code != 1 || !strings.Contains(errOut, "already mounted") {
		t.Errorf("a second mount: exit %d %s", code, errOut)
	}
	if err := os.Mkdir(filepath.Join(mnt, "sub"), 0o755); err != nil {
		t.Fatal(err)
	}
	busy := must(os.Open(filepath.Join(mnt, "sub")))
	if code, _, errOut := w.dfs("umount", mnt); code != 1 || !strings.Contains(errOut, "programs are using the mount") {
		t.Errorf("umount of a busy mount: exit %d %s", code, errOut)
	}
	if err := busy.Close(); err != nil {
		t.Fatal(err)
	}
	w.ok("umount", mnt)
	if code, _, errOut := w.dfs("umount", mnt); code != 1 || !strings.Contains(errOut, "nothing is mounted") {
		t.Errorf("umount of nothing: exit %d %s", code, errOut)
	}

	// As mount(8) starts it for a line of fstab: under another name, in the background.
	helper := filepath.Join(w.dir, "mount.dfs")
	if err := os.Symlink(must(os.Executable()), helper); err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(helper, masters+":/sub", mnt, "-o", "ro,_netdev,nofail,x-systemd.automount,uid=12")
	cmd.Env = w.env
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("mount.dfs: %v %s", err, out)
	}
	if source, fstype, _ := fusefs.MountedOn(mnt); source != masters+":/sub" || fstype != "fuse.dfs" {
		t.Errorf("mounted as %q, %q", source, fstype)
	}
	if err := os.WriteFile(filepath.Join(mnt, "x"), nil, 0o644); !errors.Is(err, syscall.EROFS) {
		t.Errorf("writing on a read-only mount: %v", err)
	}
	if st := must(os.Stat(mnt)).Sys().(*syscall.Stat_t); st.Uid != 12 {
		t.Errorf("with uid=12 the owner is %d", st.Uid)
	}
	w.ok("umount", mnt)

	full := filepath.Dir(w.file("full/file", "x"))
	for _, c := range []struct {
		args []string
		code int
		want string
	}{
		{[]string{"mount", "-d", filepath.Join(w.dir, "none")}, 1, "mkdir -p"},
		{[]string{"mount", "-d", filepath.Join(full, "file")}, 1, "not a directory"},
		{[]string{"mount", "-d", full}, 1, "nonempty"},
		{[]string{"mount", "-o", "alow_other", mnt}, 2, "did you mean allow_other"},
		{[]string{"mount", "-o", "subdir=/none", mnt}, 1, "/none"},
		{[]string{"mount", "-o", "subdir=/sub/../sub/f", mnt}, 1, "subdir"},
	} {
		if code, _, errOut := w.dfs(c.args...); code != c.code || !strings.Contains(errOut, c.want) {
			t.Errorf("dfs %s: exit %d %s; want %d, %q", strings.Join(c.args, " "), code, errOut, c.code, c.want)
		}
	}
	w.ok("mount", "-d", "-o", "nonempty", full)
	unmountAfter(t, full)
	w.ok("umount", full)
	if mounted(mnt) {
		t.Error("a refused mount was left")
	}
}

// Mounting must fail within five seconds, which includes MountDialTimeout and starting a process.
const _ = uint(5*time.Second - mount.MountDialTimeout - time.Second/2)

// TestMountWithoutMaster checks that mounting fails within five seconds, both when connections are
// refused and when the peer accepts them and stays silent.
func TestMountWithoutMaster(t *testing.T) {
	suite.Need(t, suite.FUSE)
	w := newWorld(t)
	mnt := w.mountPoint()
	silent := must((&net.ListenConfig{}).Listen(context.Background(), "tcp", "127.0.0.1:0"))
	defer silent.Close()
	for _, masters := range []string{"127.0.0.1:9", silent.Addr().String()} {
		begin := time.Now()
		code, _, errOut := w.dfs("mount", "-d", masters, mnt)
		t.Logf("%s: after %v", masters, time.Since(begin))
		if code != 1 || !strings.Contains(errOut, "cannot reach the cluster at "+masters) {
			t.Errorf("exit %d %s", code, errOut)
		}
		if mounted(mnt) {
			t.Fatal("a mount was left")
		}
	}
}

// TestMountBeforeCluster mounts with bg before there is a master, as machines do that boot first
// after a power cut. A program that uses the mount waits for the cluster, and writes nothing below
// the mount.
func TestMountBeforeCluster(t *testing.T) {
	suite.Need(t, suite.FUSE)
	w := newWorld(t)
	mnt := w.mountPoint()
	free := must((&net.ListenConfig{}).Listen(context.Background(), "tcp", "127.0.0.1:0"))
	address := free.Addr().String()
	if err := free.Close(); err != nil {
		t.Fatal(err)
	}
	if code, _, errOut := w.dfs("mount", "-d", "-o", "bg", address+":/sub", mnt); code != 0 || !strings.Contains(errOut, "will block until the cluster is reachable") {
		t.Fatalf("exit %d %s", code, errOut)
	}
	if out, err := exec.Command("df", mnt).CombinedOutput(); err != nil {
		t.Errorf("df: %v %s", err, out)
	}
	made := make(chan error, 1)
	go func() { made <- os.Mkdir(filepath.Join(mnt, "new"), 0o755) }()

	master := w.command(context.Background(), "master", "--dir", filepath.Join(w.dir, "master"), "--listen", address)
	if err := master.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := errors.Join(master.Process.Signal(syscall.SIGTERM), master.Wait()); err != nil {
			t.Error(err)
		}
	})
	w.ok("--masters", address, "mkdir", "/sub")
	if err := <-made; err != nil {
		t.Error(err)
	}
	w.ok("--masters", address, "ls", "/sub/new")
	w.ok("umount", mnt)
	if below := must(os.ReadDir(mnt)); len(below) > 0 {
		t.Errorf("below the mount is %v", below)
	}
}

// TestMountBeforeAnotherCluster mounts with bg while no master answers. Then a cluster other than
// that of the login appears, and programs that use the mount get an error until there is a login
// for it.
func TestMountBeforeAnotherCluster(t *testing.T) {
	suite.Need(t, suite.FUSE)
	w := newWorld(t)
	mnt, dir := w.mountPoint(), filepath.Join(w.dir, "cluster")
	t.Cleanup(func() { w.dfs("local", "down", "--dir", dir) })
	w.ok("local", "up", "--encrypted", "--chunkservers", "1", "--dir", dir)
	address := w.cluster(dir)["master1"].Address
	logins := filepath.Join(w.dir, "config", "dfs", "login")
	own := must(join.Kept(logins, []string{address}))[0]
	w.ok("local", "down", "--dir", dir)
	ca := must(auth.NewCA(1, time.Now()))
	old := &join.Membership{
		Masters: own.Masters,
		Holder:  must(ca.Admit(auth.Identity{Cluster: 1, Role: auth.Client, ID: "ws1", Admission: 1}, time.Now(), time.Hour)),
	}
	if err := errors.Join(old.Save(join.FileIn(logins, old)), os.Remove(own.Path())); err != nil {
		t.Fatal(err)
	}
	w.ok("mount", "-d", "-o", "bg", address, mnt)
	listed := make(chan error, 1)
	go func() {
		_, err := os.ReadDir(mnt)
		listed <- err
	}()
	select {
	case err := <-listed:
		t.Errorf("while nobody answers: %v", err)
	case <-time.After(100 * time.Millisecond):
	}
	another := *w // its login does not authorize the mount
	another.env = append(slices.Clone(w.env), "XDG_CONFIG_HOME="+filepath.Join(w.dir, "another"))
	another.ok("local", "up", "--dir", dir)
	if err := <-listed; !errors.Is(err, syscall.EACCES) {
		t.Errorf("another cluster answers: %v", err)
	}
	next := must(join.Kept(filepath.Join(w.dir, "another", "dfs", "login"), []string{address}))[0]
	if err := next.Save(own.Path()); err != nil {
		t.Fatal(err)
	}
	eventually(t, func() error {
		_, err := os.ReadDir(mnt)
		return err
	})
	w.ok("umount", mnt)
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// TestMountAsUser mounts through fusermount3 as an ordinary user, who needs a world-accessible
// /dev/fuse. The test provides one in a private mount namespace, and also tries a namespace without
// /dev/fuse.
func TestMountAsUser(t *testing.T) {
	suite.Need(t, suite.FUSE)
	suite.Need(t, fusefs.HelperName)
	w := newWorld(t)
	w.startMini()
	masters := strings.TrimSpace(string(must(os.ReadFile(filepath.Join(w.dir, "config", "dfs", "current")))))
	dir := must(os.MkdirTemp("", "dfs-user-")) // other users can reach it
	t.Cleanup(func() { os.RemoveAll(dir) })    //nolint:errcheck // nothing is mounted there outside of the namespace
	for name, perm := range map[string]os.FileMode{"": 0o755, "own": 0o777, "roots": 0o755} {
		if err := errors.Join(os.MkdirAll(filepath.Join(dir, name), perm), os.Chmod(filepath.Join(dir, name), perm)); err != nil {
			t.Fatal(err)
		}
	}
	bin := filepath.Join(dir, "dfs")
	if err := os.WriteFile(bin, must(os.ReadFile(must(os.Executable()))), 0o755); err != nil {
		t.Fatal(err)
	}
	const user = 65534
	if err := os.Chown(filepath.Join(dir, "own"), user, user); err != nil {
		t.Fatal(err)
	}
	inNamespace := func(script string) (string, error) {
		cmd := exec.Command("sh", "-euc", "mount --make-rprivate /\n"+script)
		cmd.Dir = dir
		cmd.Env = append(w.env, "MASTERS="+masters, "XDG_CONFIG_HOME="+filepath.Join(dir, "own"))
		cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS}
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	out, err := inNamespace(`
mknod fuse c 10 229; chmod 666 fuse; mount --bind fuse /dev/fuse
cat > script <<'END'
./dfs mount -d -o noexec $MASTERS own
grep -q "$PWD/own fuse.dfs .*noexec" /proc/self/mounts
echo hello > own/file 2>/dev/null || { ls -ld own; ./dfs umount own; exit 7; }
[ "$(cat own/file)" = hello ]; rm own/file
[ "$(dd if=/dev/zero of=own/file bs=1M count=1 2>/dev/null; stat -c %o own/file)" = 1048576 ]; rm own/file
grep '^dfs_fuse_ops_total{op="write"}' own/.dfs/stats
if ./dfs mount -d $MASTERS own; then exit 8; fi
./dfs umount own
if ./dfs umount own; then exit 9; fi
if ./dfs mount -d $MASTERS roots; then exit 10; fi
if ./dfs mount -d -o allow_other $MASTERS own; then exit 11; fi
echo end
END
./dfs --masters $MASTERS chmod 777 /
setpriv --reuid=65534 --regid=65534 --clear-groups sh -eu script`)
	if err != nil {
		t.Errorf("as an ordinary user: %v\n%s", err, out)
	}
	for _, want := range []string{"already mounted", "own: nothing is mounted there", "user_allow_other", "no write access", `{op="write"} 2`, "end"} {
		if !strings.Contains(out, want) {
			t.Errorf("nobody said %q in\n%s", want, out)
		}
	}
	out, err = inNamespace("mount -t tmpfs none /dev; mknod -m 666 /dev/null c 1 3; ./dfs mount -d $MASTERS own")
	if err == nil || !strings.Contains(out, "/dev/fuse is missing") {
		t.Errorf("without /dev/fuse: %v\n%s", err, out)
	}
}

func TestLocalUpForgetsAFailedMount(t *testing.T) {
	w := newWorld(t)
	dir := filepath.Join(w.dir, "cluster")
	t.Cleanup(func() { w.dfs("local", "down", "--dir", dir) })
	up := []string{"local", "up", "--dir", dir, "--chunkservers", "2", "--no-gateway"}
	if code, _, errOut := w.dfs(append(up, "--mount", w.file("file", "")+"/mnt")...); code != 1 || !strings.Contains(errOut, "mount1") {
		t.Fatalf("a mount below a file: exit %d\n%s", code, errOut)
	}
	w.ok(up...)
	w.ok("ls", "/")
}
