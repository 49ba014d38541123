package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"dfs/internal/suite"
)

// This file boots Debian with systemd on a host of hosts_rig_test.go. The container has no network
// but the test's bridge, and its disks are loop devices.

// container is a machine with its own root file system, which outlasts its reboots.
type container struct {
	*host
	base    string            // the shared, read-only part of its root
	root    string            // that with its changes on top
	cgroups []string          // its directory in each hierarchy that systemd uses
	binds   []string          // arguments of systemd-nspawn
	disks   map[string]string // the loop devices that the next boot finds, by their names in /disks
	nspawn  *hostDaemon
	init    int // the pid of its systemd
}

func newContainer(h *host, binds ...string) *container {
	c := &container{host: h, base: suite.Make(h.t, "out/systemd/root"), root: h.path("root"), binds: binds, disks: map[string]string{}}
	for _, dir := range []string{c.root, h.path("upper"), h.path("work")} {
		c.check(os.Mkdir(dir, 0o755))
	}
	c.check(unix.Mount("overlay", c.root, "overlay", 0, fmt.Sprintf("lowerdir=%s,upperdir=%s,workdir=%s", c.base, h.path("upper"), h.path("work"))))
	h.t.Cleanup(func() { c.check(unix.Unmount(c.root, unix.MNT_DETACH)) })
	c.makeCgroups()
	c.write("/etc/fstab", "")
	c.write("/etc/hostname", c.port)
	c.write("/etc/machine-id", "") // Each boot then picks one.
	c.write("/etc/systemd/system/link.service", `[Unit]
Before=network.target network-online.target
Wants=network.target
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=ip link set eth0 up
ExecStop=ip link set eth0 down
`)
	c.write("/etc/systemd/system/multi-user.target.d/link.conf", "[Unit]\nWants=link.service\n")
	return c
}

func (c *container) check(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

// makeCgroups gives the container a cgroup below that of the test.
func (c *container) makeCgroups() {
	for line := range strings.Lines(string(must(os.ReadFile("/proc/self/cgroup")))) {
		fields := strings.SplitN(strings.TrimSpace(line), ":", 3)
		hierarchy, used := map[string]string{"": "/sys/fs/cgroup/unified", "name=systemd": "/sys/fs/cgroup/systemd"}[fields[1]]
		if !used {
			continue
		}
		if _, err := os.Stat(hierarchy); err != nil {
			hierarchy = "/sys/fs/cgroup"
		}
		dir := filepath.Join(hierarchy, fields[2], "dfs-"+rand.Text()) // Tests in other PID namespaces can have the same c.ns.
		c.check(os.Mkdir(dir, 0o755))
		c.cgroups = append(c.cgroups, dir)
		c.t.Cleanup(func() { eventually(c.t, func() error { return removeCgroup(dir) }) })
	}
}

func removeCgroup(top string) error {
	var dirs []string
	err := filepath.WalkDir(top, func(path string, e fs.DirEntry, err error) error {
		if err == nil && e.IsDir() {
			dirs = append(dirs, path)
		}
		return err
	})
	for _, dir := range slices.Backward(dirs) {
		err = errors.Join(err, os.Remove(dir))
	}
	return err
}

// write writes a file of the container's root file system.
func (c *container) write(path, text string) {
	c.t.Helper()
	c.check(os.MkdirAll(filepath.Dir(c.root+path), 0o755))
	c.check(os.WriteFile(c.root+path, []byte(text), 0o644))
}

// addDisk makes an ext4 file system, which the next boot finds in /disks. systemd in a container
// would ignore a line of fstab for a device in /dev.
func (c *container) addDisk(name string) {
	c.t.Helper()
	const script = `truncate --size 4G "$0" && mkfs.ext4 -q -E lazy_journal_init "$0" && losetup --find --show "$0"`
	out, err := output("making a disk", exec.Command("sh", "-c", script, c.path(name+".image")))
	c.check(err)
	device := strings.TrimSpace(out)
	c.disks[name] = device
	c.t.Cleanup(func() { c.check(exec.Command("losetup", "--detach", device).Run()) })
}

// boot starts the machine, and waits until its boot has ended.
func (c *container) boot() {
	c.t.Helper()
	c.powerOn()
	eventually(c.t, func() error {
		state, err := c.try("systemctl is-system-running --wait")
		if state == "degraded\n" { // An absent disk's unit has failed.
			return nil
		}
		return err
	})
}

// powerOn starts the machine, and waits until it runs systemd.
func (c *container) powerOn() {
	c.t.Helper()
	libraries := c.base + "/usr/lib/x86_64-linux-gnu"
	args := []string{ // The container's own systemd-nspawn spares this machine an installation.
		"-euc", `for dir in $0; do echo $$ >"$dir/cgroup.procs"; done; exec "$@" >&2`, strings.Join(c.cgroups, " "),
		libraries + "/ld-linux-x86-64.so.2", "--library-path", libraries + ":" + libraries + "/systemd", c.base + "/usr/bin/systemd-nspawn",
		"--boot", "--directory", c.root, "--register=no", "--keep-unit", "--console=pipe", "--link-journal=no", "--resolv-conf=off", "--timezone=off",
		"--network-namespace-path=/run/netns/" + c.ns, "--bind=/dev/fuse", "--capability=CAP_NET_ADMIN",
	}
	for name, device := range c.disks {
		args = append(args, "--bind="+device+":/disks/"+name)
	}
	c.nspawn = c.start("systemd-nspawn", func() *exec.Cmd { return exec.Command("sh", append(args, c.binds...)...) })
	c.t.Cleanup(c.cutPower)
	eventually(c.t, func() (err error) {
		pid := c.nspawn.cmd.Process.Pid
		children, _ := os.ReadFile(fmt.Sprintf("/proc/%d/task/%[1]d/children", pid)) // It may not have forked yet.
		if c.init, err = strconv.Atoi(strings.TrimSpace(string(children))); err != nil {
			return fmt.Errorf("the container has no init:\n%s", c.nspawn.logText())
		}
		if root, _ := os.Readlink(fmt.Sprintf("/proc/%d/exe", c.init)); root != "/usr/lib/systemd/systemd" {
			return fmt.Errorf("the container still runs %s", root) // No command may run outside it.
		}
		return nil
	})
}

// cutPower ends the container at once, if it runs. After a failure it first prints the journal.
func (c *container) cutPower() {
	if c.nspawn.cmd == nil {
		return
	}
	if c.t.Failed() {
		out, _ := c.try("journalctl --no-pager --no-hostname -n 150")
		c.t.Logf("the journal of %s:\n%s", c.addr, out)
	}
	if c.init != 0 {
		_ = syscall.Kill(c.init, syscall.SIGKILL) // It may be shutting down.
	}
	_ = c.nspawn.end(syscall.SIGKILL) // The error only reports the kill.
}

// shutDown powers the machine off in order. It fails the test if that takes longer than limit.
func (c *container) shutDown(limit time.Duration) {
	c.t.Helper()
	const powerOff = syscall.Signal(38) // SIGRTMIN+4, see systemd(1)
	begun, ended := time.Now(), make(chan error, 1)
	c.check(syscall.Kill(c.init, powerOff))
	go func() { ended <- c.nspawn.cmd.Wait() }()
	var err error
	select {
	case err = <-ended:
	case <-time.After(limit):
		state, _ := c.try("systemctl list-jobs; systemctl status --no-pager; journalctl --no-pager --no-hostname -n 150")
		_ = syscall.Kill(c.init, syscall.SIGKILL) // It may have ended just now.
		<-ended
		err = fmt.Errorf("it was still running:\n%s", state)
	}
	c.nspawn.cmd, c.init = nil, 0
	if err != nil {
		c.t.Fatalf("%s has not shut down within %v: %v", c.addr, limit, err)
	}
	c.t.Logf("%s has shut down in %v", c.addr, time.Since(begun).Round(time.Second))
}

// try runs a script in the container, as root.
func (c *container) try(script string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "nsenter", "--all", "--target", strconv.Itoa(c.init), "sh", "-euc", script)
	cmd.Env, cmd.WaitDelay = []string{"PATH=/usr/sbin:/usr/bin", "HOME=/root", "USER=root"}, time.Second
	return output(script, cmd)
}

// sh is like try, but fails the test on an error.
func (c *container) sh(script string) string {
	c.t.Helper()
	out, err := c.try(script)
	if err != nil {
		c.t.Fatalf("on %s: %v\n%s", c.addr, err, out)
	}
	return out
}

// await repeats a script until it prints a text, whatever its exit status.
func (c *container) await(script, text string) {
	c.t.Helper()
	eventually(c.t, func() error {
		if out, err := c.try(script); !strings.Contains(out, text) {
			return fmt.Errorf("on %s, %s does not say %q: %v\n%s", c.addr, script, text, err, out)
		}
		return nil
	})
}
