package main

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// This file has the machines of TestPowerFailure, whose disks lose what they have not synced.

// loopDisk is an ext4 file system on a loop device.
type loopDisk struct {
	t                   *testing.T
	image, dir, options string
}

func newLoopDisk(t *testing.T, dir, options string) *loopDisk {
	d := &loopDisk{t, filepath.Join(t.TempDir(), "disk"), dir, options}
	d.run("mkfs.ext4", "-q", "-E", "lazy_journal_init", d.image, "8G")
	d.mount()
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) }) // a test may fail while it is not mounted
	return d
}

func (d *loopDisk) run(name string, args ...string) string {
	d.t.Helper()
	out, err := output(name, exec.Command(name, args...))
	if err != nil {
		d.t.Fatal(err)
	}
	return strings.TrimSpace(out)
}

// mount avoids the option loop, with which mount(8) examines the files of all loop devices. One of
// those may be on a client's mount, which waits for this disk.
func (d *loopDisk) mount() {
	device := d.run("losetup", "--find", "--show", d.image)
	defer d.run("losetup", "--detach", device) // takes effect when the disk is unmounted
	d.run("mount", "-t", "ext4", "-o", "noinit_itable,X-mount.mkdir,"+d.options, device, d.dir)
}

func (d *loopDisk) sync() { d.run("sync", "--file-system", d.dir) }

// remount replays the journal. A surviving program has a copy of the mount in its namespace, which
// would keep the old file system alive. Removing the mount point detaches all such copies.
func (d *loopDisk) remount() {
	d.run("umount", d.dir)
	d.run("rmdir", d.dir)
	d.mount()
}

// cutPower stops all writes to the device, including those of the journal.
func (d *loopDisk) cutPower() {
	const shutdown, noLogFlush = 0x8004587d, 2 // EXT4_IOC_SHUTDOWN, EXT4_GOING_FLAGS_NOLOGFLUSH
	root, err := os.Open(d.dir)
	if err == nil {
		err = errors.Join(unix.IoctlSetPointerInt(int(root.Fd()), shutdown, noLogFlush), root.Close())
	}
	if err != nil {
		d.t.Fatal(err)
	}
}

// powerSite is a file system whose disks all lose power together: a cluster with a mount, or just
// one ext4 disk. The mount is on the cluster's first machine, or on a client that keeps its power.
type powerSite struct {
	t      *testing.T
	dir    string // where the programs work
	disks  []*loopDisk
	hosts  []*host    // none for ext4
	mount  *hostMount // nil for ext4
	client *host      // nil unless the mount keeps its power
}

// smallChunked are the programs' files that have chunks of 1 MiB, so that they have several.
var smallChunked = []string{"/log/open.log", "/log/reopened.log", "/image/image"}

// newExt4Site returns the reference. With the default, dioread_nolock, ext4 can commit a length
// just before the data is readable, and the checks do not excuse those zeros.
func newExt4Site(t *testing.T) *powerSite {
	d := newLoopDisk(t, filepath.Join(openDir(t), "mnt"), "dioread_lock")
	return &powerSite{t: t, dir: d.dir, disks: []*loopDisk{d}}
}

// newClusterSite returns a cluster whose mount loses power with it.
func newClusterSite(t *testing.T, machines int, mountOptions ...string) *powerSite {
	s := newPowerCluster(t, newHosts(t, machines, ipv4))
	s.mount = s.hosts[0].mount(append(mountOptions, "-o", "bg")...) // as in fstab, because it boots beside the masters
	s.dir = s.mount.dir
	return s
}

// newClientSite returns a cluster of three machines, whose mount is on a fourth.
func newClientSite(t *testing.T) *powerSite {
	hosts := newHosts(t, 4, ipv4)
	s := newPowerCluster(t, hosts[:3])
	s.client = hosts[3]
	s.client.must(lineOf(t, hosts[0].must("dfs admin token client --root "+s.client.ns), "dfs login"))
	s.mount = s.client.mount()
	s.dir = s.mount.dir
	return s
}

// newPowerCluster returns a cluster with TLS, whose machines each run a master and a chunkserver.
// It has no mount yet.
func newPowerCluster(t *testing.T, hosts []*host) *powerSite {
	s := &powerSite{t: t, hosts: hosts}
	for _, h := range s.hosts {
		h.bootID = h.file("boot_id", rand.Text())
		s.disks = append(s.disks, newLoopDisk(t, h.path("var"), "defaults"))
	}
	first := s.hosts[0]
	first.initCluster()
	first.awaitMasters(first)
	for _, h := range s.hosts[1:] {
		h.joinAs("master", first)
	}
	first.awaitMasters(s.hosts...)
	first.awaitChunkservers(len(hosts))
	if len(hosts) == 1 {
		first.must("dfs admin settings set min_replicas=1")
	}
	first.must("dfs mkdir /log /image")
	first.must("dfs touchz -D dfs.blocksize=1m", smallChunked...)
	return s
}

// flush makes all that the programs have written durable.
func (s *powerSite) flush() {
	if s.mount == nil {
		s.disks[0].sync()
		return
	}
	s.mount.host.must("dfs flush " + s.dir)
}

// cutPower stops the machines' processes before their disks, so that none of them can react.
// Listing them takes so long that the programs would be idle, so the caller does that earlier.
func (s *powerSite) cutPower(pids []int) {
	signalAll := func(signal syscall.Signal) {
		for _, pid := range pids {
			_ = syscall.Kill(pid, signal) // a process may have ended with its parent
		}
	}
	signalAll(syscall.SIGSTOP)
	for _, pid := range pids {
		awaitStop(s.t, pid)
	}
	for _, d := range s.disks {
		d.cutPower()
	}
	signalAll(syscall.SIGKILL)
	powerOff(s.hosts...)
	if s.client != nil {
		s.client.unplug() // The switch loses power too.
	} else if s.mount != nil {
		s.abortMount()
		_ = s.mount.end(syscall.SIGKILL) // the error only reports the kill
	}
}

// awaitStop waits until a process has taken its SIGSTOP. Until then, its other threads run on. It
// does not wait for their system calls, so that the power can still fail in the middle of a sync.
func awaitStop(t *testing.T, pid int) {
	eventually(t, func() error {
		status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
		if err != nil || strings.Contains(string(status), "(zombie)") {
			return nil // it has ended
		}
		var pending uint64
		_, err = fmt.Sscanf(lineOf(t, string(status), "ShdPnd:"), "ShdPnd: %x", &pending)
		if err == nil && pending&(1<<(syscall.SIGSTOP-1)) != 0 {
			err = fmt.Errorf("process %d has not stopped", pid)
		}
		return err
	})
}

// processes returns those that lose power: the servers, and a mount on their machines.
func (s *powerSite) processes() (pids []int) {
	for _, h := range s.hosts {
		out, err := output("ip netns pids", exec.Command("ip", "netns", "pids", h.ns))
		if err != nil {
			s.t.Fatal(err)
		}
		for word := range strings.FieldsSeq(out) {
			if pid, err := strconv.Atoi(word); err == nil {
				pids = append(pids, pid)
			}
		}
	}
	return pids
}

// abortMount fails all calls that wait for the mount, and removes it.
func (s *powerSite) abortMount() {
	if err := unix.Unmount(s.dir, unix.MNT_FORCE|unix.MNT_DETACH); err != nil {
		s.t.Errorf("unmounting %s: %v", s.dir, err)
	}
}

// boot starts the machines, and waits only for a mount on them. The programs must have ended,
// unless they run on the client, which stays unplugged.
func (s *powerSite) boot() {
	for _, d := range s.disks {
		d.remount()
	}
	for _, h := range s.hosts {
		h.remove("run")
		h.file("boot_id", rand.Text())
	}
	powerOn(s.hosts...)
	if s.mount != nil && s.client == nil {
		s.mount.start()
		s.mount.await()
	}
}

// checkHealth demands that a cluster stops being CRITICAL within a minute, and that fsck agrees.
func (s *powerSite) checkHealth() error {
	if s.mount == nil {
		return nil
	}
	deadline := time.Now().Add(time.Minute)
	for poll := time.Tick(time.Second); ; <-poll {
		var health struct {
			Status    string
			Live      int
			Uncounted bool
		}
		out, _ := s.hosts[0].typed("dfs admin health --json") // a warning is an error too
		err := json.Unmarshal([]byte(out), &health)
		if err == nil && (health.Status == "OK" || health.Status == "WARNING") && health.Live == len(s.hosts) && !health.Uncounted {
			break
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("health still says %s", out)
		}
	}
	if out, err := s.hosts[0].typed("dfs fsck / -openforwrite"); err != nil {
		return fmt.Errorf("%w\n%s", err, out)
	}
	return nil
}
