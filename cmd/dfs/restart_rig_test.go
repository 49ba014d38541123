package main

import (
	"bufio"
	"cmp"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"dfs/cmd/dfs/internal/local"
	"dfs/internal/mountguard"
	"dfs/internal/suite"
)

// restartCluster is the cluster of a test of restarts.
type restartCluster struct {
	env       []string // with the login of an administrator
	local     string   // the directory of `dfs local`
	masters   string
	self, dfs string        // the test binary and the dfs binary, where every user can run them
	other     *guardedMount // a second client, which nothing disturbs
}

// withBinaries returns a restartCluster for a cluster that the caller runs.
func withBinaries(w *world) *restartCluster {
	dir := openDir(w.t)
	publish := func(from, name string) string {
		to := filepath.Join(dir, name)
		if os.Link(from, to) != nil { // Only another process may write it, or a concurrent fork could keep it busy.
			must(output("cp", exec.Command("cp", from, to)))
		}
		return to
	}
	c := &restartCluster{env: w.env, self: publish(must(os.Executable()), "test")}
	if c.dfs = c.self; suite.Soaking() {
		c.dfs = publish(suite.Program(w.t), "dfs")
	}
	return c
}

// newRestartCluster starts three masters and three chunkservers with TLS.
func newRestartCluster(t *testing.T) *restartCluster {
	suite.Need(t, suite.FUSE, "Linux 6.9")
	w := newWorld(t)
	t.Parallel()
	w.env = append(w.env, "DFS_MASTER_HTTP_LISTEN=127.0.0.1:0")
	c := withBinaries(w)
	c.local = filepath.Join(w.dir, "cluster")
	t.Cleanup(func() { w.dfs("local", "down", "--dir", c.local) })
	w.ok("local", "up", "--encrypted", "--masters", "3", "--chunkservers", "3", "--no-gateway", "--dir", c.local)
	nodes := w.cluster(c.local)
	c.masters = nodes["master1"].Address + "," + nodes["master2"].Address + "," + nodes["master3"].Address
	c.other = c.mount(t, "")
	return c
}

// admin returns a world in which a test runs the commands of the administrator.
func (c *restartCluster) admin(t *testing.T) *world { return &world{t: t, dir: "/", env: c.env} }

// freeze stops all servers with a role, until thaw is called or the test ends.
func (c *restartCluster) freeze(t *testing.T, role string) (thaw func()) {
	var pids []int
	for _, n := range c.admin(t).cluster(c.local) {
		if n.Role == role && n.Alive() {
			pids = append(pids, n.Pid)
		}
	}
	return freezeProcesses(t, pids...)
}

func freezeProcesses(t *testing.T, pids ...int) (thaw func()) {
	signal := func(s syscall.Signal) {
		for _, pid := range pids {
			_ = syscall.Kill(pid, s) // See superviseMasters.
		}
	}
	thaw = sync.OnceFunc(func() { signal(syscall.SIGCONT) })
	t.Cleanup(thaw)
	signal(syscall.SIGSTOP)
	for _, pid := range pids { // The threads stop one by one.
		eventually(t, func() error {
			for _, thread := range must(filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", pid))) {
				if stat, err := os.ReadFile(thread); err == nil && !strings.Contains(string(stat), ") T ") && !strings.Contains(string(stat), ") Z ") {
					return fmt.Errorf("a thread still runs: %s", stat)
				}
			}
			return nil
		})
	}
	return thaw
}

// superviseMasters starts each master again that exits, as a service manager does. A master that
// was frozen while it wrote its log takes its disk for failed.
func (c *restartCluster) superviseMasters(t *testing.T) {
	w := c.admin(t)
	var wg sync.WaitGroup
	t.Cleanup(wg.Wait)
	wg.Go(func() {
		for t.Context().Err() == nil {
			for name, n := range w.cluster(c.local) {
				if n.Role == "master" && !n.Alive() {
					_ = w.command(t.Context(), "local", "start", name, "--dir", c.local).Run() // The next round tries again.
				}
			}
			holdFault(loadPause)
		}
	})
}

// leader returns the master that leads.
func (c *restartCluster) leader(t *testing.T) (leader local.Node) {
	w := c.admin(t)
	eventually(t, func() error {
		_, out, errOut := w.dfs("admin", "masters", "--json")
		for line := range strings.Lines(out) {
			var row masterRow
			for _, n := range w.cluster(c.local) {
				if json.Unmarshal([]byte(line), &row) == nil && row.Leads && row.Address == n.Address {
					leader = n
					return nil
				}
			}
		}
		return fmt.Errorf("no master leads: %s%s", out, errOut)
	})
	return leader
}

// concurrently runs subtests that mostly wait, all at once.
func concurrently(t *testing.T, tests map[string]func(*testing.T)) {
	var wg sync.WaitGroup
	for name, test := range tests {
		wg.Go(func() { t.Run(name, test) })
	}
	wg.Wait()
}

func commandOf(line, env []string) *exec.Cmd {
	cmd := exec.Command(line[0], line[1:]...)
	cmd.Dir, cmd.Env = "/", env
	return cmd
}

// asUser is a command that runs its arguments as a user without groups.
func asUser(uid int) []string {
	return []string{"setpriv", fmt.Sprint("--reuid=", uid), fmt.Sprint("--regid=", uid), "--clear-groups"}
}

// inMountNamespace is a command that runs a script in a new mount namespace, and then its
// arguments. The namespace has no FUSE mount but the one on $0, because its copies would keep those
// of other tests alive. flags are for unshare(1).
func inMountNamespace(keep, script string, flags ...string) []string {
	const dropOthers = `while read -r _ dir type _; do
	case $type in fuse.*) [ "$dir" = "$0" ] || umount -lic "$dir" 2>/dev/null || :;; esac
done <<END
$(cat /proc/self/mounts)
END
`
	return slices.Concat([]string{"unshare", "--mount", "--propagation", "private"}, flags, []string{"sh", "-euc", dropOthers + script + "\nexec \"$@\"", keep})
}

// keepNamespace keeps the namespace of inMountNamespace until the test ends, and returns a command
// that runs its arguments there.
func keepNamespace(t *testing.T, keep, script string) (enter []string) {
	cmd := commandOf(append(inMountNamespace(keep, script), "sh", "-c", "echo; exec cat"), os.Environ())
	in, out := must(cmd.StdinPipe()), must(cmd.StdoutPipe())
	cmd.Stderr = os.Stderr
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		in.Close()
		_ = cmd.Wait() // The next line has reported a failure.
	})
	if _, err := bufio.NewReader(out).ReadString('\n'); err != nil {
		t.Fatalf("creating a mount namespace: %v", err)
	}
	return []string{"nsenter", "--mount", "--target", strconv.Itoa(cmd.Process.Pid)}
}

// guardedMount is a mount whose guard runs in the foreground.
type guardedMount struct {
	t         *testing.T
	rng       *rand.Rand
	cluster   *restartCluster
	env       []string
	enter     []string // a command that runs its arguments as the mount's user
	dir, log  string
	installed string // a symbolic link, by which the guard is started
	name      string // a directory of the cluster for this mount's test
	guard     *runningCommand
}

// runningCommand is a process that a test has started.
type runningCommand struct {
	pid    int
	exited chan struct{}
	err    error // valid after exited is closed
}

func startCommand(t *testing.T, cmd *exec.Cmd) *runningCommand {
	t.Helper()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	r := &runningCommand{pid: cmd.Process.Pid, exited: make(chan struct{})}
	go func() {
		defer close(r.exited)
		r.err = cmd.Wait()
	}()
	return r
}

func (r *runningCommand) running() bool {
	select {
	case <-r.exited:
		return false
	default:
		return true
	}
}

func (r *runningCommand) signal(s syscall.Signal) {
	if r.running() {
		_ = syscall.Kill(r.pid, s) // It may have exited since.
	}
}

func (r *runningCommand) wait(t *testing.T) error {
	t.Helper()
	select {
	case <-r.exited:
	case <-time.After(eventuallyTimeout):
		r.signal(syscall.SIGKILL)
		t.Fatalf("process %d does not exit", r.pid)
	}
	return r.err
}

// unmounted returns a guardedMount that the caller may change before it calls start.
func (c *restartCluster) unmounted(t *testing.T) *guardedMount {
	home := openDir(t)
	m := &guardedMount{t: t, rng: suite.Rand(t), cluster: c, env: c.env, dir: home + "/mnt", log: home + "/log", installed: home + "/dfs", name: "/" + filepath.Base(home)}
	if err := os.Mkdir(m.dir, 0o755); err != nil {
		t.Fatal(err)
	}
	m.install(c.dfs)
	unmountAfter(t, m.dir)
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("the log of the mount on %s:\n%s", m.dir, m.logText())
		}
	})
	if c.other != nil {
		if err := cmp.Or(os.Mkdir(m.elsewhere(), 0o777), os.Chmod(m.elsewhere(), 0o777)); err != nil {
			t.Fatal(err)
		}
	}
	return m
}

// mount mounts the cluster as root, with the administrator's login.
func (c *restartCluster) mount(t *testing.T, options string) *guardedMount {
	m := c.unmounted(t)
	m.start(options)
	return m
}

// here returns the test's directory on this mount, and elsewhere the same on the second client's.
func (m *guardedMount) here() string      { return m.dir + m.name }
func (m *guardedMount) elsewhere() string { return m.cluster.other.dir + m.name }

// program starts a program on this mount, and otherProgram one on the second client's.
func (m *guardedMount) program() *scriptedProgram { return m.cluster.script(m.t, m.here(), m.enter...) }

func (m *guardedMount) otherProgram() *scriptedProgram { return m.cluster.script(m.t, m.elsewhere()) }

func (m *guardedMount) logText() string {
	text, _ := os.ReadFile(m.log) // A missing log is empty.
	return string(text)
}

// install makes a file the installed binary.
func (m *guardedMount) install(binary string) {
	if err := cmp.Or(os.Symlink(binary, m.installed+".new"), os.Rename(m.installed+".new", m.installed)); err != nil {
		m.t.Fatal(err)
	}
}

// logIn gives the mount a login of its own, with the limits of `dfs admin token client`.
func (m *guardedMount) logIn(limits ...string) {
	token := m.cluster.admin(m.t).ok(append([]string{"admin", "token", "client", m.name[1:]}, limits...)...)
	home := filepath.Dir(m.dir)
	m.env = append(slices.Clone(m.env), "XDG_CONFIG_HOME="+home+"/config", "DFS_RUN_DIR="+home+"/run", "DFS_CONFIG_DIR="+home+"/etc")
	m.ok(strings.Fields(lineOf(m.t, token, "dfs login"))[1:]...)
}

// command returns a dfs command of the mount's user.
func (m *guardedMount) command(args ...string) *exec.Cmd {
	return commandOf(slices.Concat(m.enter, []string{m.cluster.dfs}, args), m.env)
}

// begin starts a command, and returns a function that waits for its output and its error.
func (m *guardedMount) begin(cmd *exec.Cmd) (result func() (string, error)) {
	var out strings.Builder
	cmd.Stdout, cmd.Stderr = &out, &out
	r := startCommand(m.t, cmd)
	return func() (string, error) {
		m.t.Helper()
		err := r.wait(m.t)
		return strings.Join(strings.Fields(out.String()), " "), err
	}
}

func (m *guardedMount) ok(args ...string) string {
	m.t.Helper()
	out, err := m.begin(m.command(args...))()
	if err != nil {
		m.t.Fatalf("dfs %s: %v: %s", strings.Join(args, " "), err, out)
	}
	return out
}

// refuses checks that a command fails with each of the texts, and leaves the worker alone.
func (m *guardedMount) refuses(cmd *exec.Cmd, texts ...string) {
	m.t.Helper()
	before := m.worker()
	out, err := m.begin(cmd)()
	for _, text := range texts {
		if err == nil || !strings.Contains(out, text) {
			m.t.Errorf("%v: %v: %s; want %q", cmd.Args, err, out, text)
		}
	}
	if now := m.worker(); now != before {
		m.t.Fatalf("%v has replaced the worker", cmd.Args)
	}
}

func (m *guardedMount) start(options string) {
	m.t.Helper()
	m.launch(m.enter, "-o", options, m.cluster.masters, m.dir)
}

// launch starts a guard with the arguments of `dfs mount`, and waits until its worker serves.
func (m *guardedMount) launch(enter []string, args ...string) {
	m.t.Helper()
	const ready = "is mounted; press Ctrl-C"
	before := strings.Count(m.logText(), ready)
	log := must(os.OpenFile(m.log, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644))
	defer log.Close()
	cmd := commandOf(slices.Concat(enter, []string{m.installed, "mount"}, args), m.env)
	cmd.Stderr = log
	guard := startCommand(m.t, cmd)
	m.guard = guard
	m.t.Cleanup(func() {
		guard.signal(syscall.SIGTERM)
		_ = guard.wait(m.t) // A test that cares has checked the result.
	})
	eventually(m.t, func() error {
		if !guard.running() {
			m.t.Fatalf("the guard has exited: %v", guard.err)
		}
		if strings.Count(m.logText(), ready) == before {
			return fmt.Errorf("nothing is mounted on %s", m.dir)
		}
		return nil
	})
}

// childrenNamed returns the children of a process that have a name.
func childrenNamed(pid int, name string) (pids []int) {
	parent, _ := local.Identify(pid) // A process that has exited has no children.
	for _, child := range parent.Children() {
		if comm, _ := os.ReadFile(fmt.Sprintf("/proc/%d/comm", child.Pid)); string(comm) == name+"\n" && child.Alive() {
			pids = append(pids, child.Pid)
		}
	}
	return pids
}

// workers returns the guard's workers. It has two during a restart.
func (m *guardedMount) workers() []int { return childrenNamed(m.guard.pid, mountguard.WorkerName) }

// worker waits until the guard has exactly one worker, and returns it.
func (m *guardedMount) worker() (pid int) {
	m.t.Helper()
	eventually(m.t, func() error {
		if !m.guard.running() {
			m.t.Fatalf("the guard has exited: %v", m.guard.err)
		}
		all := m.workers()
		if len(all) != 1 {
			return fmt.Errorf("the guard has the workers %v", all)
		}
		pid = all[0]
		return nil
	})
	return pid
}

func awaitExit(t *testing.T, pid int) {
	t.Helper()
	id, _ := local.Identify(pid) // It may have exited already.
	eventually(t, func() error {
		if id.Alive() {
			return fmt.Errorf("process %d still runs", pid)
		}
		return nil
	})
}

func killProcess(t *testing.T, pid int) {
	t.Helper()
	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	awaitExit(t, pid)
}

// kill kills the worker. It does not wait for the next one.
func (m *guardedMount) kill() {
	m.t.Helper()
	killProcess(m.t, m.worker())
}

// killAndHold kills the worker, and keeps the guard from replacing it until release is called.
func (m *guardedMount) killAndHold() (release func()) {
	m.t.Helper()
	pid := m.worker()
	release = freezeProcesses(m.t, m.guard.pid)
	killProcess(m.t, pid)
	return release
}

func (m *guardedMount) restartCommand() *exec.Cmd { return m.command("mount", "--restart", m.dir) }

func (m *guardedMount) restart() {
	m.t.Helper()
	before := m.worker()
	if m.ok("mount", "--restart", m.dir); m.worker() == before {
		m.t.Fatal("the restart has kept the worker")
	}
}

// takeOver starts a new guard, and then stops the old one.
func (m *guardedMount) takeOver(enter ...string) {
	m.t.Helper()
	old, worker := m.guard, m.worker()
	m.launch(slices.Concat(m.enter, enter), "--take-over", m.dir)
	awaitExit(m.t, worker)
	if !old.running() {
		m.t.Errorf("the old guard has exited by itself: %v", old.err)
	}
	old.signal(syscall.SIGTERM)
	if err := old.wait(m.t); err != nil {
		m.t.Errorf("the old guard: %v", err)
	}
}

// serves waits until the mount serves, or has ended.
func (m *guardedMount) serves() bool {
	m.t.Helper()
	eventually(m.t, func() error {
		if out, err := m.begin(m.command("mount", "--status", m.dir))(); err != nil && m.guard.running() {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})
	return m.guard.running()
}

// ends checks that the guard gives up, and that its log has each of the texts.
func (m *guardedMount) ends(texts ...string) {
	m.t.Helper()
	if m.guard.wait(m.t) == nil {
		m.t.Error("the guard reports success")
	}
	log := strings.Join(strings.Fields(m.logText()), " ")
	for _, text := range texts {
		if !strings.Contains(log, text) {
			m.t.Errorf("the log lacks %q", text)
		}
	}
}

// metric returns a value from .dfs/stats.
func (m *guardedMount) metric(name string) int {
	m.t.Helper()
	stats, err := m.begin(commandOf(slices.Concat(m.enter, []string{"grep", "^dfs_fuse_" + name + " ", m.dir + "/.dfs/stats"}), m.env))()
	if err != nil {
		m.t.Fatalf("reading the metric %s: %v: %s", name, err, stats)
	}
	return must(strconv.Atoi(strings.Fields(stats)[1]))
}

// awaitRequest waits until the worker runs a request besides the one that reads its metrics.
func (m *guardedMount) awaitRequest() {
	m.t.Helper()
	eventually(m.t, func() error {
		if n := m.metric("requests_in_flight"); n < 2 {
			return fmt.Errorf("%d requests are running", n)
		}
		return nil
	})
}
