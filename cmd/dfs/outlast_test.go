package main

import (
	"encoding/json"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"dfs/internal/suite"
)

// TestMountOutlasts has events on a mount's machine that must not end the mount.
func TestMountOutlasts(t *testing.T) {
	suite.Later(t)
	c := newRestartCluster(t)
	concurrently(t, map[string]func(*testing.T){
		"a shortage":    c.shortage,
		"SIGHUP":        c.hangup,
		"another login": c.anotherLogin,
		"idle guard":    c.idleGuard,
	})
	t.Run("its pods", c.pairedGuards)
}

// servers waits until the mount serves, and returns its processes.
func (m *guardedMount) servers() (guard, worker int) {
	m.t.Helper()
	var status struct {
		Guard  int `json:"guard_pid"`
		Worker int `json:"worker_pid"`
	}
	eventually(m.t, func() error {
		out, err := m.begin(m.command("mount", "--status", "--json", m.dir))()
		if err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return json.Unmarshal([]byte(out), &status)
	})
	return status.Guard, status.Worker
}

func (m *guardedMount) awaitLog(text string) {
	m.t.Helper()
	eventually(m.t, func() error {
		if !strings.Contains(m.logText(), text) {
			return fmt.Errorf("the log lacks %q", text)
		}
		return nil
	})
}

// The guard gave up when it could not start a worker at once.
func (c *restartCluster) shortage(t *testing.T) {
	m := c.mount(t, "dirsync")
	p := m.program()
	p.ok("open f", "write f a", "sync f")
	var usual unix.Rlimit
	limit := func(to, was *unix.Rlimit) {
		if err := unix.Prlimit(m.guard.pid, unix.RLIMIT_NOFILE, to, was); err != nil {
			t.Fatal(err)
		}
	}
	limit(nil, &usual)
	limit(&unix.Rlimit{Cur: 3, Max: usual.Max}, nil)
	m.kill()
	holdFault(gapLength)
	limit(&usual, nil)
	p.want("a", "read f")
}

// SIGHUP unmounted, and the mount went on writing to a rotated log.
func (c *restartCluster) hangup(t *testing.T) {
	m := c.unmounted(t)
	m.ok("mount", "-d", "--log-file", m.log, c.masters, m.dir)
	guard, worker := m.servers()
	if err := os.Rename(m.log, m.log+".1"); err != nil {
		t.Fatal(err)
	}
	for _, pid := range []int{worker, guard} {
		if err := syscall.Kill(pid, syscall.SIGHUP); err != nil {
			t.Fatal(err)
		}
	}
	m.awaitLog("has reopened its log")
	m.ok("mount", "--restart", m.dir)
	m.ok("umount", m.dir)
	awaitExit(t, guard)
}

// After a crash, the new worker had the other login, and programs got EACCES.
func (c *restartCluster) anotherLogin(t *testing.T) {
	m := c.unmounted(t)
	m.logIn("--root")
	m.start("dirsync")
	p, other := m.program(), m.otherProgram()
	p.ok("open f", "flock f", "write f a", "sync f")
	renamed := *m
	renamed.name += "-2"
	renamed.logIn("--root")
	m.kill()
	p.ok("write f b", "sync f")
	m.restart()
	other.ok("open f")
	other.want("EAGAIN", "flock f now")
	other.want("b", "read f")

	// A container with a login directory of its own got the mount's login from the state file.
	if err := os.RemoveAll(filepath.Dir(m.dir) + "/config"); err != nil {
		t.Fatal(err)
	}
	renamed.name += "-3"
	renamed.logIn("--root")
	m.refuses(m.command("mount", "-d", "--take-over", m.dir), "another login")
}

// A guard stayed idle after its successor had unmounted, so its service never mounted again.
func (c *restartCluster) idleGuard(t *testing.T) {
	m := c.mount(t, "")
	first := m.guard
	m.launch(nil, "--take-over", m.dir)
	m.guard.signal(syscall.SIGTERM)
	if err := first.wait(t); err != nil {
		t.Error(err)
	}
}

// The processes of a Kubernetes node's two pods are stopped and killed in turn.
func (c *restartCluster) pairedGuards(t *testing.T) {
	m := c.unmounted(t)
	m.logIn("--root", "--path", m.name)
	log := must(os.OpenFile(m.log, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644))
	defer log.Close()
	// start returns once the process has the connection. Without an API server it uses its login.
	start := func(args ...string) *runningCommand {
		cmd := m.command(append(args, "--linger=1h", m.dir)...)
		cmd.Stderr, cmd.Env = log, append(cmd.Environ(), "KUBERNETES_SERVICE_HOST=")
		r := startCommand(t, cmd)
		t.Cleanup(func() { r.signal(syscall.SIGKILL) })
		eventually(t, func() error {
			fds := fmt.Sprintf("/proc/%d/fd/", r.pid)
			entries, err := os.ReadDir(fds)
			if err != nil {
				t.Fatal(err)
			}
			for _, e := range entries {
				if target, _ := os.Readlink(fds + e.Name()); target == "/dev/fuse" {
					return nil
				}
			}
			return fmt.Errorf("%v has no connection", args)
		})
		return r
	}
	mountPod := []string{"csi", "mount", "--masters", c.masters, "--node-id=a", "--node-secret=a"}
	guard := start(mountPod...)
	p, other := c.script(t, m.dir), m.otherProgram()
	p.ok("open f", "flock f", "write f a")
	replace := func(args ...string) {
		t.Helper()
		old := guard
		old.signal(syscall.SIGTERM)
		guard = start(args...)
		if err := old.wait(t); err != nil {
			t.Fatal(err)
		}
		p.want("a", "read f")
	}
	replace("csi", "spare")
	replace(mountPod...)
	if suite.Soaking() { // A worker that has lost its masters stays while it has unsent writes.
		c.superviseMasters(t)
		p.ok("open unsent", "write unsent a", "sync unsent")
		thawChunkservers := c.freeze(t, "chunkserver")
		p.ok("write unsent b")
		thawMasters := c.freeze(t, "master")
		time.AfterFunc(23*time.Second, func() { // within the session's life
			thawMasters()
			thawChunkservers()
		})
		replace("csi", "spare")
		p.ok("sync unsent")
		replace(mountPod...)
	}
	start("csi", "spare")
	_, worker := m.servers()
	guard.signal(syscall.SIGKILL)
	awaitExit(t, worker)
	p.ok("write f b", "sync f")
	other.ok("open f")
	other.want("EAGAIN", "flock f now")
	other.want("b", "read f")
}

// Without TLS, a new worker knew only the masters of the command line.
func TestMountRemembersMasters(t *testing.T) {
	suite.Need(t, suite.FUSE, "Linux 6.9")
	w := newWorld(t)
	t.Parallel()
	c := withBinaries(w)
	c.local = w.dir + "/cluster"
	t.Cleanup(func() { w.dfs("local", "down", "--dir", c.local) })
	w.ok("local", "up", "--masters", "3", "--chunkservers", "1", "--no-gateway", "--dir", c.local)
	nodes := w.cluster(c.local)
	follower := nodes["master1"]
	if c.leader(t).Name == follower.Name {
		follower = nodes["master2"]
	}
	c.masters = follower.Address
	m := c.mount(t, "dirsync")
	p := c.script(t, m.dir)
	freezeProcesses(t, follower.Pid)
	m.restart()
	m.kill()
	p.ok("mkdir d")
}

// A takeover needed the master at its old address.
func TestMountFollowsMovedMaster(t *testing.T) {
	suite.Need(t, suite.FUSE, "Linux 6.9")
	w := newWorld(t)
	t.Parallel()
	c := withBinaries(w)
	startMaster := func(host string) *runningCommand {
		port := must((&net.ListenConfig{}).Listen(t.Context(), "tcp", host+":0"))
		port.Close()
		c.masters = port.Addr().String()
		r := startCommand(t, commandOf([]string{c.dfs, "master", "--dir", w.dir + "/master", "--listen", c.masters, "--http-listen", host + ":0"}, w.env))
		eventually(t, func() error { return w.command(t.Context(), "ls", "dfs://"+c.masters+"/").Run() })
		return r
	}
	master := startMaster("127.0.0.2")
	t.Cleanup(func() { killProcess(t, master.pid) })
	idle, connecting := c.mount(t, "dirsync"), c.mount(t, "dirsync")
	follows := func(m *guardedMount) func() {
		p := c.script(t, m.dir)
		p.ok("mkdir ."+m.name, "cd ."+m.name)
		return func() {
			m.launch(nil, "--take-over", c.masters, m.dir)
			p.ok("mkdir d")
		}
	}
	first, second := follows(connecting), follows(idle)
	killProcess(t, master.pid)
	connecting.kill()
	master = startMaster("127.0.0.3")
	first()
	second()
}
