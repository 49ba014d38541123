package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"dfs/fusefs"
	"dfs/internal/statefile"
	"dfs/internal/suite"
)

// TestRestart has the cases that leave the cluster's servers alone.
func TestRestart(t *testing.T) {
	suite.Later(t)
	c := newRestartCluster(t)
	withOptions := func(options string) func(*testing.T) {
		return func(t *testing.T) {
			m := c.mount(t, options)
			everythingContinues(m, m.program)
		}
	}
	withLogin := func(uid int, limits func(m *guardedMount) []string) func(*testing.T) {
		return func(t *testing.T) {
			m := c.unmounted(t)
			m.logIn(limits(m)...)
			m.start("")
			everythingContinues(m, func() *scriptedProgram { return c.script(t, m.here(), asUser(uid)...) })
		}
	}
	concurrently(t, map[string]func(*testing.T){
		"default options": withOptions(""),
		"close=async":     withOptions("close=async,attr_timeout=1s"),
		"one directory":   withLogin(0, func(m *guardedMount) []string { return []string{"--root", "--path", m.name} }),
		"some users":      withLogin(ordinaryUID, func(*guardedMount) []string { return []string{"--uids", "4000-4999"} }),
		"mount of a user": c.mountOfUser,
	})
	// Some of these leave a dead session, for which the snapshots above would wait.
	concurrently(t, map[string]func(*testing.T){
		"subdirectory":   c.renamedSubdirectory,
		"bad binary":     c.badBinary,
		"other user":     c.otherUser,
		"background":     c.inBackground,
		"guard killed":   c.guardKilled,
		"detached":       c.guardKilledWhileDetached,
		"changes in gap": c.changesInGap,
		"two at once":    c.twoRestarts,
		"unmount":        c.unmountDuringRestart,
		"path reused":    c.pathReused,
		"on the mount":   c.takeOverFromInside,
		"root in gap":    c.rootInGap,
		"no resend":      c.kernelCannotResend,
	})
}

// everythingContinues keeps each kind of state across a restart, a kill and a takeover.
func everythingContinues(m *guardedMount, newProgram func() *scriptedProgram) {
	const listing = "300 names, 300 different"
	other := m.otherProgram()
	other.ok("put old o", "mkdir many", "fill many 300")
	m.cluster.other.ok("flush", m.elsewhere())
	m.cluster.admin(m.t).ok("snapshot", "create", m.name, "s")
	other.ok("put old n")

	p := newProgram()
	p.ok("open flocked", "flock flocked", "open ranged", "lockf ranged", "open unlinked", "unlink unlinked", "open unnamed unnamed",
		"open protected", "protect protected", "put mapped m", "open mapped", "map mapped",
		"open many readonly", "open .snapshot/s readonly", "open .snapshot/s/old readonly")
	written := []string{"flocked", "ranged", "unlinked", "unnamed", "protected"}
	other.ok("open flocked", "open ranged")
	near, far := newProgram(), m.otherProgram()
	near.ok("open flocked")
	near.begin("flock flocked")
	far.ok("open ranged")
	far.begin("lockf ranged")
	m.awaitRequest()

	for _, event := range []struct {
		letter  string
		crash   bool
		replace func()
	}{{"r", false, m.restart}, {"k", true, m.kill}, {"t", false, func() { m.takeOver() }}} {
		m.t.Log("round", event.letter)
		for _, name := range written {
			p.ok("write " + name + " " + event.letter)
		}
		if p.ok("put closed-"+event.letter+" "+event.letter, "rewind many"); event.crash {
			m.ok("flush", m.dir)
		}
		p.ok("store mapped " + event.letter)
		event.replace()

		p.want(listing, "count many")
		for _, name := range written {
			p.want(event.letter, "read "+name)
			p.ok("sync " + name)
		}
		p.want(event.letter, "load mapped")
		p.ok("sync mapped")
		p.want("o", "read .snapshot/s/old", "below .snapshot/s old")
		p.want("n", "cat old")
		other.want(event.letter, "read flocked", "read ranged", "cat protected", "cat mapped", "cat closed-"+event.letter)
		other.want("EAGAIN", "flock flocked now", "lockf ranged now")
		near.waits()
		far.waits()
	}
	p.ok("link unnamed named", "close unnamed", "close flocked", "close ranged")
	other.want("t", "cat named")
	near.gets("ok")
	far.gets("ok")
	if restarts, recoveries := m.metric("restarts_total"), m.metric("recoveries_total"); restarts != 2 || recoveries != 1 {
		m.t.Errorf("the mount counts %d restarts and %d recoveries", restarts, recoveries)
	}
}

func (c *restartCluster) mountOfUser(t *testing.T) {
	const nobody = 65534 // fusermount3 needs a user with a name
	m := c.unmounted(t)
	if err := os.Chown(m.dir, nobody, nobody); err != nil {
		t.Fatal(err)
	}
	m.enter = append(keepNamespace(t, m.dir, `mknod -m 666 "$0.fuse" c 10 229; mount --bind "$0.fuse" /dev/fuse`), asUser(nobody)...)
	m.logIn()
	m.start("")
	everythingContinues(m, m.program)
}

// A mount of a subdirectory stays with that directory, whatever has its name now.
func (c *restartCluster) renamedSubdirectory(t *testing.T) {
	m := c.unmounted(t)
	other := m.otherProgram()
	other.ok("mkdir sub", "put sub/f a")
	m.start("subdir=" + m.name + "/sub")
	other.ok("rename sub moved", "mkdir sub", "put sub/f b")
	p := c.script(t, m.dir)
	m.restart()
	p.want("a", "cat f")
	m.kill()
	p.want("a", "cat f")
}

// stateFile opens the state file through the guard's descriptor.
func (m *guardedMount) stateFile() *os.File {
	for _, fd := range must(filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", m.guard.pid))) {
		if target, _ := os.Readlink(fd); strings.Contains(target, "dfs-mount-state") {
			file := must(os.OpenFile(fd, os.O_RDWR, 0))
			m.t.Cleanup(func() { file.Close() })
			return file
		}
	}
	m.t.Fatal("the guard has no state file")
	return nil
}

const restartRefused = "the mount continues unchanged"

func (c *restartCluster) badBinary(t *testing.T) {
	m := c.mount(t, "dirsync")
	p := m.program()
	p.ok("open f", "write f a")

	state, version := m.stateFile(), make([]byte, 8)
	must(state.ReadAt(version, 8))
	must(state.WriteAt([]byte("99999999"), 8))
	m.refuses(m.restartCommand(), "state file has version", restartRefused)
	must(state.WriteAt(version, 8))

	for binary, want := range map[string]string{"/bin/true": "exit status 0", m.log: "permission denied", m.log + ".missing": "install dfs there"} {
		m.install(binary)
		m.refuses(m.restartCommand(), want, restartRefused)
	}
	m.install("/bin/false")
	p.ok("sync f")
	m.kill() // A recovery uses the binary that has served.
	p.want("a", "read f")
	m.install(c.dfs)
	m.restart()
	p.want("a", "read f")
}

func (c *restartCluster) otherUser(t *testing.T) {
	m := c.mount(t, "")
	stranger := *m
	stranger.enter = asUser(ordinaryUID)
	m.refuses(stranger.restartCommand(), "permission denied", "uid 0")
	m.refuses(stranger.command("mount", "--take-over", m.dir), "permission denied", "uid 0")
	m.refuses(m.command("mount", "--take-over", "-o", "ro", m.dir), "cannot change the option ro", restartRefused)
	m.refuses(m.command("mount", "--restart", m.here()), "not the mount point")

	stranger.enter = nil
	stranger.logIn("--root")
	stranger.env = append(stranger.env, "DFS_RUN_DIR="+openDir(t))
	m.refuses(stranger.command("mount", "--take-over", m.dir), "another login", restartRefused)
	m.restart()
}

// Background guards keep the options http_listen and log_file, and exit after a takeover.
func (c *restartCluster) inBackground(t *testing.T) {
	m := c.unmounted(t)
	port := must((&net.ListenConfig{}).Listen(context.Background(), "tcp", "127.0.0.1:0"))
	port.Close()
	var status struct {
		Guard  int `json:"guard_pid"`
		Worker int `json:"worker_pid"`
	}
	counts := func(restarts, recoveries int) {
		t.Helper()
		eventually(t, func() error {
			r, err := http.Get("http://" + port.Addr().String() + "/metrics")
			if err != nil {
				return err
			}
			defer r.Body.Close()
			text, err := io.ReadAll(r.Body)
			for _, want := range []string{"serving 1", fmt.Sprint("restarts_total ", restarts), fmt.Sprint("recoveries_total ", recoveries)} {
				if !strings.Contains(string(text), "\ndfs_fuse_"+want+"\n") {
					err = errors.Join(err, fmt.Errorf("the metrics lack %s", want))
				}
			}
			return err
		})
		if err := json.Unmarshal([]byte(m.ok("mount", "--status", "--json", m.dir)), &status); err != nil {
			t.Fatal(err)
		}
	}
	m.ok("mount", "-d", "--take-over", "-o", "log_file="+m.log+",http_listen="+port.Addr().String(), c.masters, m.dir) // mounts
	m.ok("mount", "--restart", m.dir)
	counts(1, 0)
	first := status.Guard
	m.ok("mount", "-d", "--take-over", m.dir)
	counts(2, 0)
	awaitExit(t, first)
	killProcess(t, status.Worker)
	counts(2, 1)
	m.ok("umount", m.dir)
	awaitExit(t, status.Guard)
	for _, want := range []string{"worker has died", "has recovered"} {
		if !strings.Contains(m.logText(), want) {
			t.Errorf("the log lacks %q", want)
		}
	}
}

// Without its guard, the worker sends what it has, frees its locks, and leaves a dead mount.
func (c *restartCluster) guardKilled(t *testing.T) {
	m := c.mount(t, "close=async")
	p, other, worker := m.program(), m.otherProgram(), m.worker()
	p.ok("mkdir d", "open d/open", "flock d/open", "write d/open a", "put d/closed b")
	m.guard.signal(syscall.SIGKILL)
	awaitExit(t, worker)
	p.want("ENOTCONN", "write d/open c", "put "+m.dir+"/below c")
	other.want("a", "cat d/open")
	other.want("b", "cat d/closed")
	other.ok("open d/open", "flock d/open now")
	if out, err := m.begin(m.restartCommand())(); err == nil || !strings.Contains(out, "mount it with") {
		t.Errorf("a restart of the dead mount: %v: %s", err, out)
	}
	m.start("")
	m.program().want("a", "cat d/open")
}

// A stopped mount ends even if another namespace has it, and its guard is killed meanwhile.
func (c *restartCluster) guardKilledWhileDetached(t *testing.T) {
	m := c.mount(t, "")
	p, worker := c.script(t, m.here(), keepNamespace(t, m.dir, ":")...), m.worker()
	p.ok("open f", "write f a")
	m.guard.signal(syscall.SIGTERM)
	eventually(t, func() error {
		if mounted(m.dir) {
			return errors.New("the mount has not stopped")
		}
		return nil
	})
	m.guard.signal(syscall.SIGKILL)
	awaitExit(t, worker)
	p.want("ENOTCONN", "write f b")
	m.otherProgram().want("a", "cat f")
}

// A stopped mount leaves alone what is mounted on its directory by then.
func (c *restartCluster) pathReused(t *testing.T) {
	m := c.mount(t, "")
	p := m.program()
	p.ok("open f", "write f a")
	if err := errors.Join(unix.Unmount(m.dir, unix.MNT_DETACH), unix.Mount("other", m.dir, "tmpfs", 0, "")); err != nil {
		t.Fatal(err)
	}
	defer unix.Unmount(m.dir, unix.MNT_DETACH)
	m.guard.signal(syscall.SIGTERM)
	if err := m.guard.wait(t); err != nil {
		t.Errorf("the guard: %v", err)
	}
	if source, _, _ := fusefs.MountedOn(m.dir); source != "other" {
		t.Errorf("%q is mounted", source)
	}
	m.otherProgram().want("a", "cat f")
}

// A guard must not depend on its own mount.
func (c *restartCluster) takeOverFromInside(t *testing.T) {
	m := c.mount(t, "")
	m.refuses(m.command("mount", "-d", "--take-over", "--log-file", m.here()+"/log", m.dir), "log file is below the mount point")
	link := m.dir + ".link"
	if err := os.Symlink(m.dir, link); err != nil {
		t.Fatal(err)
	}
	inside := m.command("mount", "-d", "--take-over", link)
	inside.Dir = m.here()
	if out, err := m.begin(inside)(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	m.ok("umount", m.dir)
}

// A worker that cannot reach the cluster shows the root as it was, because chmod g+r and rsync
// would make a placeholder permanent. It also says why it cannot serve.
func (c *restartCluster) rootInGap(t *testing.T) {
	m := c.unmounted(t)
	m.logIn("--root")
	if err := os.Chmod(m.elsewhere(), 0o710); err != nil {
		t.Fatal(err)
	}
	m.start("subdir=" + m.name)
	worker := m.worker()
	m.ok("logout")
	killProcess(t, worker)
	if info, err := os.Stat(m.dir); err != nil || info.Mode().Perm() != 0o710 {
		t.Errorf("the root is %v, %v", info, err)
	}
	eventually(t, func() error {
		if out, err := m.begin(m.command("mount", "--status", m.dir))(); err == nil || !strings.Contains(out, "no access") {
			return fmt.Errorf("the status is %q (%v)", out, err)
		}
		return nil
	})
}

// Another client acts while the mount has no worker.
func (c *restartCluster) changesInGap(t *testing.T) {
	m := c.mount(t, "dirsync")
	p, remover, renamer, locker := m.program(), m.otherProgram(), m.otherProgram(), m.otherProgram()
	remover.ok("mkdir d", "put d/f a", "put gone g", "put locked l")
	p.ok("open gone", "open locked", "flock locked", "cd d")
	locker.ok("open locked")
	release := m.killAndHold()
	locker.want("EAGAIN", "flock locked now")
	locker.begin("flock locked")
	remover.begin("unlink gone")
	renamer.begin("rename d moved")
	holdFault(gapLength)
	release()
	remover.gets("ok")
	renamer.gets("ok")
	p.want("g", "read gone")
	p.ok("write gone h", "sync gone", "put new n")
	p.want("h", "read gone")
	p.want("a", "cat f", "cat ../moved/f")
	p.want("ENOENT", "cat ../gone", "cat ../d/f")
	renamer.want("n", "cat moved/new")
	locker.waits()
	p.ok("close locked")
	locker.gets("ok")
}

func (c *restartCluster) twoRestarts(t *testing.T) {
	m := c.mount(t, "")
	p := m.program()
	p.ok("open f", "write f a")
	succeeded := 0
	for _, result := range []func() (string, error){m.begin(m.restartCommand()), m.begin(m.restartCommand())} {
		if out, err := result(); err == nil {
			succeeded++
		} else if !strings.Contains(out, "in progress; try again") {
			t.Errorf("%v: %s", err, out)
		}
	}
	if counted := m.metric("restarts_total"); succeeded == 0 || counted != succeeded {
		t.Errorf("%d restarts have succeeded, and the mount counts %d", succeeded, counted)
	}
	p.want("a", "read f")
}

// beginRestart returns once a restart has started its new worker, or has finished.
func (m *guardedMount) beginRestart() (result func() (string, error)) {
	old := m.worker()
	result = m.begin(m.restartCommand())
	eventually(m.t, func() error {
		if !slices.ContainsFunc(m.workers(), func(pid int) bool { return pid != old }) {
			return errors.New("the guard has no new worker")
		}
		return nil
	})
	return result
}

func (c *restartCluster) unmountDuringRestart(t *testing.T) {
	m := c.mount(t, "close=async")
	p := m.program()
	p.ok("put f a", "cd /")
	result := m.beginRestart()
	if err := unix.Unmount(m.dir, unix.MNT_DETACH); err != nil {
		t.Fatal(err)
	}
	if out, err := result(); err != nil && !strings.Contains(out, "being unmounted") {
		t.Errorf("the restart: %v: %s", err, out)
	}
	if err := m.guard.wait(t); err != nil {
		t.Errorf("the guard: %v", err)
	}
	m.otherProgram().want("a", "cat f")
}

// withoutResend makes a mount believe that its kernel is older than Linux 6.9, by changing the
// flags of FUSE_INIT in the state file (docs/format/mount-state.md).
func (m *guardedMount) withoutResend() {
	const flags, hasResend = 1, 1 << 39
	state := must(statefile.Open(m.stateFile()))
	header := state.Table(statefile.Header).Records()[0]
	header.Set(flags, header.Get(flags)&^hasResend)
	state.Unmap()
	m.restart()
}

func (c *restartCluster) kernelCannotResend(t *testing.T) {
	m := c.mount(t, "dirsync")
	m.withoutResend()
	p := m.program()
	p.ok("open f", "flock f", "write f a")
	m.restart()
	p.want("a", "read f")
	if suite.Soaking() {
		waiter := m.program()
		waiter.ok("open f")
		waiter.begin("flock f")
		m.awaitRequest()
		m.refuses(m.restartCommand(), "waiting for a lock", "Linux 6.9", restartRefused)
		waiter.waits()
	}
	m.kill()
	m.ends("Linux 6.9", "mount it again")
	if p.begin("read f"); !slices.Contains([]string{"ENOTCONN", "ECONNABORTED"}, p.answer()) {
		t.Error("the mount has not ended")
	}
}

// TestRestartInContainers has a program in a container, which reaches the mount through a bind
// mount. The guard that takes over has its own namespaces for mounts, processes and the network.
func TestRestartInContainers(t *testing.T) {
	suite.Need(t, suite.FUSE)
	hosts := newHosts(t, 4, ipv4)
	t.Parallel()
	newCluster(t, hosts[:3])
	user := hosts[3]
	user.must(lineOf(t, hosts[0].must("dfs admin token client user --root"), "dfs login"))
	c := withBinaries(user.world)
	m := c.unmounted(t)
	m.launch([]string{"nsenter", "--net=/run/netns/" + user.ns}, "-o", "dirsync", m.dir)

	const group = 5000
	shared := m.dir + "/volume/shared"
	if err := errors.Join(os.MkdirAll(shared, 0o755), os.Chown(shared, 0, group), os.Chmod(shared, 0o770)); err != nil {
		t.Fatal(err)
	}
	p := c.script(t, m.dir+".bind", inMountNamespace(m.dir, `mkdir "$0.bind"; mount --bind "$0/volume" "$0.bind"; umount -l "$0"`)...)
	p.ok("open f", "flock f", "write f a")
	continues := func(was, next string) {
		t.Helper()
		p.want(was, "read f", "cat "+m.dir+".bind/f")
		p.ok("write f "+next, "sync f")
	}
	m.restart()
	continues("a", "b")
	m.kill()
	continues("b", "c")

	// The kernel goes on naming processes as the first guard saw them. The new worker took the
	// groups of whichever process had such a number in its own namespace.
	member := commandOf([]string{
		"setpriv", fmt.Sprint("--reuid=", ordinaryUID), fmt.Sprint("--regid=", ordinaryUID), fmt.Sprint("--groups=", group),
		"sh", "-ec", `read -r _; echo text >"$0/f"`, shared,
	}, nil)
	proceed := must(member.StdinPipe())
	defer proceed.Close()
	result := m.begin(member)
	namesake := "echo " + strconv.Itoa(member.Process.Pid-1) + " >/proc/sys/kernel/ns_last_pid; sleep 1d &"
	m.takeOver(append([]string{"nsenter", "--net=/run/netns/" + hosts[1].ns}, inMountNamespace(m.dir, namesake, "--pid", "--fork", "--kill-child", "--mount-proc")...)...)
	unshare := m.guard
	m.guard = &runningCommand{pid: childrenNamed(unshare.pid, "dfs")[0], exited: unshare.exited}
	t.Cleanup(func() { // The guard exits when no namespace has the mount.
		p.orders.Close()
		_ = fusefs.Unmount(m.dir, true) // unmountAfter reports a failure.
		m.guard.signal(syscall.SIGTERM)
	})
	continues("c", "d")
	fmt.Fprintln(proceed)
	if out, err := result(); err != nil {
		t.Errorf("a member of the directory's group: %v: %s", err, out)
	}
	m.restart()
	continues("d", "e")
	m.kill()
	continues("e", "f")
	c.script(t, m.dir+"/volume").want("f", "cat f")
}
