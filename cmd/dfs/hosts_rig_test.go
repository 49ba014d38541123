package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"dfs/internal/suite"

	"golang.org/x/sys/unix"
)

// This file provides simulated hosts for network tests, and builds clusters on them with the
// commands that an operator types.

// host is a network namespace with its own address, and a directory that stands for its disk. All
// hosts are on one bridge.
type host struct {
	*world
	ns, addr string
	bridge   string // the bridge's namespace
	port     string // of the bridge, where this host's cable is plugged in
	names    string // the file that serves as its /etc/hosts; "" for the machine's
	getent   string // the program that serves as its getent; "" for the machine's
	bootID   string // the file that has the boot id of its chunkserver; "" for the machine's
	program  string // the dfs binary; "" for the test binary itself
	servers  []*hostDaemon
}

const (
	ipv4 = "10.77.0.0/24"
	ipv6 = "fd77::/64"
)

// ip runs ip(8).
func ip(t *testing.T, args ...string) {
	t.Helper()
	if out, err := exec.Command("ip", args...).CombinedOutput(); err != nil {
		t.Fatalf("ip %s: %v %s", strings.Join(args, " "), err, out)
	}
}

// networks counts the networks that newHosts has created, so that tests can run in parallel.
var networks atomic.Int32

// newHosts creates n hosts on an isolated bridge, with the first addresses of a network.
func newHosts(t *testing.T, n int, network string) []*host {
	suite.Long(t)
	suite.Need(t, suite.FUSE, "ip")
	name := fmt.Sprintf("dfs-%d-%d-", os.Getpid(), networks.Add(1))
	add := func(ns string) string {
		ip(t, "netns", "add", ns)
		t.Cleanup(func() { ip(t, "netns", "del", ns) })
		return ns
	}
	bridge := add(name + "bridge")
	ip(t, "-n", bridge, "link", "add", "br0", "type", "bridge")
	ip(t, "-n", bridge, "link", "set", "br0", "up")
	hosts := make([]*host, n)
	addresses := netip.MustParsePrefix(network)
	addr := addresses.Addr()
	for i := range hosts {
		addr = addr.Next()
		h := &host{world: newWorld(t), ns: add(fmt.Sprint(name, i+1)), addr: addr.String(), bridge: bridge, port: fmt.Sprint("port", i+1)}
		h.env = append(h.env, "DFS_CHUNKSERVER_LOCAL_READS=off") // the hosts share a disk: they would read one another's replicas there
		h.env = append(h.env, "DFS_CHUNKSERVER_MACHINE="+h.ns)   // and a kernel
		ip(t, "-n", bridge, "link", "add", h.port, "type", "veth", "peer", "name", "eth0", "netns", h.ns)
		ip(t, "-n", bridge, "link", "set", h.port, "master", "br0", "up")
		h.addAddress(netip.PrefixFrom(addr, addresses.Bits()))
		ip(t, "-n", h.ns, "link", "set", "eth0", "up")
		ip(t, "-n", h.ns, "link", "set", "lo", "up")
		hosts[i] = h
	}
	return hosts
}

// addAddress adds an address to the host.
func (h *host) addAddress(a netip.Prefix) {
	h.t.Helper()
	args := []string{"-n", h.ns, "addr", "add", a.String(), "dev", "eth0"}
	if a.Addr().Is6() {
		args = append(args, "nodad") // the address is unique, and duplicate detection takes a second
	}
	ip(h.t, args...)
}

// unplug pulls the host's cable, and plug puts it in again.
func (h *host) unplug() { ip(h.t, "-n", h.bridge, "link", "set", h.port, "down") }
func (h *host) plug()   { ip(h.t, "-n", h.bridge, "link", "set", h.port, "up") }

// typed runs a command line on this host as an operator would type it, with the extra options in
// more.
func (h *host) typed(line string, more ...string) (string, error) {
	h.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	return output(line, h.on(ctx, append(strings.Fields(line)[1:], more...)...))
}

// output runs a command to completion. Its error includes the command's messages.
func output(line string, cmd *exec.Cmd) (string, error) {
	out, err := cmd.Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		err = fmt.Errorf("%s: %w: %s", line, err, exit.Stderr)
	}
	return string(out), err
}

// must is like typed, but fails the test on an error.
func (h *host) must(line string, more ...string) string {
	h.t.Helper()
	out, err := h.typed(line, more...)
	if err != nil {
		h.t.Fatal(err)
	}
	return out
}

// on returns a dfs command that runs on this host. It shares the machine's mount namespace: ip(8)
// would give it private copies of the mounts, which outlive umount.
func (h *host) on(ctx context.Context, args ...string) *exec.Cmd {
	cmd := h.command(ctx, args...)
	enter := []string{"nsenter", "--net=/run/netns/" + h.ns}
	bind := func(file, over string) {
		enter = append(enter, "unshare", "--mount", "sh", "-euc", `mount --bind "$0" `+over+`; exec "$@"`, file)
	}
	if h.names != "" {
		bind(h.names, "/etc/hosts")
	}
	if h.getent != "" {
		bind(h.getent, "/usr/bin/getent")
	}
	if h.bootID != "" && args[0] == "chunkserver" {
		bind(h.bootID, "/proc/sys/kernel/random/boot_id")
	}
	cmd.Args = append(append(enter, cmp.Or(h.program, cmd.Path)), args...)
	cmd.Path, cmd.Err = exec.LookPath(enter[0])
	return cmd
}

// setHostsFile writes the host's own /etc/hosts, one address and name per line. A host that needs
// one must get it before anything runs there.
func (h *host) setHostsFile(lines ...string) {
	h.t.Helper()
	h.names = h.file("hosts", strings.Join(lines, "\n")+"\n")
}

// changeAddress replaces one of the host's addresses.
func (h *host) changeAddress(from, to netip.Prefix) {
	h.t.Helper()
	ip(h.t, "-n", h.ns, "addr", "del", from.String(), "dev", "eth0")
	h.addAddress(to)
	h.addr = to.Addr().String()
}

// dirs are the options that keep a host's files apart from others'.
func (h *host) dirs() []string {
	return []string{"--config-dir", filepath.Join(h.dir, "etc"), "--data-dir", filepath.Join(h.dir, "var")}
}

// hostDaemon is a server of a host, or a mount.
type hostDaemon struct {
	host *host
	line string
	log  string // a file
	make func() *exec.Cmd
	cmd  *exec.Cmd // nil: it does not run
}

// daemon starts a server, which runs until the test ends.
func (h *host) daemon(line string) *hostDaemon {
	h.t.Helper()
	d := h.start(line, func() *exec.Cmd { return h.on(context.Background(), strings.Fields(line)[1:]...) })
	h.servers = append(h.servers, d)
	return d
}

func (h *host) start(line string, command func() *exec.Cmd) *hostDaemon {
	h.t.Helper()
	log, err := os.CreateTemp(h.dir, "log")
	if err == nil {
		err = log.Close()
	}
	if err != nil {
		h.t.Fatal(err)
	}
	d := &hostDaemon{host: h, line: line, log: log.Name(), make: command}
	d.start()
	h.t.Cleanup(func() {
		if err := d.end(syscall.SIGTERM); err != nil || h.t.Failed() {
			h.t.Logf("%s on %s: %v\n%s", line, h.addr, err, d.logText())
		}
	})
	return d
}

func (d *hostDaemon) start() {
	d.host.t.Helper()
	log, err := os.OpenFile(d.log, os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		d.host.t.Fatal(err)
	}
	defer log.Close() // the process has its own descriptor
	cmd := d.make()
	cmd.Stderr = log
	if err := cmd.Start(); err != nil {
		d.host.t.Fatal(err)
	}
	d.cmd = cmd
}

// end ends the process, if it runs, and returns how it ended.
func (d *hostDaemon) end(with syscall.Signal) error {
	if d.cmd == nil {
		return nil
	}
	_ = d.cmd.Process.Signal(with)            // it may have ended
	_ = d.cmd.Process.Signal(syscall.SIGCONT) // or be frozen
	err := d.cmd.Wait()
	d.cmd = nil
	return err
}

// logText returns the log.
func (d *hostDaemon) logText() string {
	text, err := os.ReadFile(d.log)
	if err != nil {
		return err.Error()
	}
	return string(text)
}

// powerOff kills every process on the hosts without warning, and powerOn restarts them.
func powerOff(hosts ...*host) {
	for _, h := range hosts {
		h.unplug()
	}
	for _, h := range hosts {
		for _, d := range h.servers {
			_ = d.end(syscall.SIGKILL) // the error only reports the kill
		}
	}
}

func powerOn(hosts ...*host) {
	for _, h := range hosts {
		h.plug()
		for _, d := range h.servers {
			if d.cmd == nil {
				d.start()
			}
		}
	}
}

// lineOf returns the line of a command's output that begins with prefix, as an operator would copy
// it.
func lineOf(t *testing.T, output, prefix string) (found string) {
	t.Helper()
	for l := range strings.Lines(output) {
		if l = strings.TrimSpace(l); strings.HasPrefix(l, prefix) {
			found = l
		}
	}
	if found == "" {
		t.Fatalf("nothing is said of %q:\n%s", prefix, output)
	}
	return found
}

// initCluster creates and starts a cluster with this host as its master. It returns the join
// command for other hosts.
func (h *host) initCluster(options ...string) (join string) {
	h.t.Helper()
	specified := h.must("dfs init", append(h.dirs(), options...)...)
	h.daemon(lineOf(h.t, specified, "dfs master"))
	h.daemon(lineOf(h.t, specified, "dfs chunkserver"))
	return lineOf(h.t, specified, "dfs join")
}

// join runs a join command, which makes the host a chunkserver and possibly a master, and starts
// the servers.
func (h *host) join(line string, options ...string) {
	h.t.Helper()
	var specified string
	eventually(h.t, func() (err error) { // the master may be starting
		specified, err = h.typed(line, append(h.dirs(), options...)...)
		return err
	})
	if strings.Contains(line, "-master-") {
		h.daemon(lineOf(h.t, specified, "dfs master"))
	}
	h.daemon(lineOf(h.t, specified, "dfs chunkserver"))
}

// newCluster creates a cluster whose master is the first host, and waits until it is healthy.
func newCluster(t *testing.T, hosts []*host) {
	t.Helper()
	join := hosts[0].initCluster()
	for _, h := range hosts[1:] {
		h.join(join)
	}
	hosts[0].healthy()
}

// login logs the host in to master's cluster as a client.
func (h *host) login(master *host) {
	h.t.Helper()
	h.must(lineOf(h.t, master.must("dfs admin token client "+h.ns), "dfs login"))
}

// healthy waits until `dfs admin health` reports no problem. It first takes a backup, or health
// would warn that the backups are on the master's disk, as all directories of these tests are.
func (h *host) healthy() {
	h.t.Helper()
	eventually(h.t, func() error {
		_, err := h.typed("dfs admin backup -f " + filepath.Join(h.dir, "elsewhere"))
		return err
	})
	eventually(h.t, func() error {
		out, err := h.typed("dfs admin health")
		if err != nil {
			return fmt.Errorf("%w %s", err, out)
		}
		return nil
	})
}

// staysHealthy polls the cluster's health until over returns true. Every poll must succeed.
func (h *host) staysHealthy(over func() bool) {
	h.t.Helper()
	for begin := time.Now(); !over(); time.Sleep(200 * time.Millisecond) {
		if out, err := h.typed("dfs admin health"); err != nil {
			h.t.Errorf("after %v: %v %s", time.Since(begin), err, out)
		}
	}
}

// mount mounts the cluster on a directory that all users of the machine reach.
func (h *host) mount(options ...string) *hostMount {
	h.t.Helper()
	m := &hostMount{dir: filepath.Join(openDir(h.t), "mnt")}
	if err := os.Mkdir(m.dir, 0o755); err != nil {
		h.t.Fatal(err)
	}
	unmountAfter(h.t, m.dir)
	args := append(append([]string{"mount"}, options...), m.dir)
	m.hostDaemon = h.start("dfs mount", func() *exec.Cmd { return h.on(context.Background(), args...) })
	m.await()
	return m
}

// hostMount is a mount with its process.
type hostMount struct {
	*hostDaemon
	dir string
}

func (m *hostMount) await() {
	m.host.t.Helper()
	eventually(m.host.t, func() error {
		if !mounted(m.dir) {
			return fmt.Errorf("nothing is mounted: %s", m.logText())
		}
		return nil
	})
}

// remount unmounts and mounts again, which empties the caches.
func (m *hostMount) remount() {
	m.host.t.Helper()
	if err := m.end(syscall.SIGTERM); err != nil {
		m.host.t.Fatalf("unmounting: %v\n%s", err, m.logText())
	}
	m.start()
	m.await()
}

// openDir creates a directory that every user can read and write.
func openDir(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "dfs-hosts-")
	if err == nil {
		err = os.Chmod(dir, 0o777)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := os.RemoveAll(dir); err != nil {
			t.Error(err)
		}
	})
	return dir
}

// inside runs a function on a thread in a network namespace. The sockets and devices that it opens
// belong to that namespace.
func inside(t *testing.T, ns string, what func() error) {
	t.Helper()
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // never unlocked: the thread exits with the goroutine
		f, err := os.Open("/run/netns/" + ns)
		if err == nil {
			err = errors.Join(unix.Setns(int(f.Fd()), unix.CLONE_NEWNET), f.Close())
		}
		if err == nil {
			err = what()
		}
		done <- err
	}()
	if err := <-done; err != nil {
		t.Fatal(err)
	}
}

// eventuallyTimeout bounds a step that takes only a moment on an idle machine.
const eventuallyTimeout = 3 * time.Minute

// eventually retries what until it succeeds.
func eventually(t *testing.T, what func() error) {
	t.Helper()
	deadline := time.Now().Add(eventuallyTimeout)
	for {
		err := what()
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			t.Fatal(err)
		}
		time.Sleep(100 * time.Millisecond)
	}
}
