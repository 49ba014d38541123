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

func (d *loopDisk) run(name string, args ...string) {
	d.t.Helper()
	if _, err := output(name, exec.Command(name, args...)); err != nil {
		d.t.Fatal(err)
	}
}

func (d *loopDisk) mount() {
	d.run("mount", "-t", "ext4", "-o", "loop,noinit_itable,X-mount.mkdir,"+d.options, d.image, d.dir)
}

func (d *loopDisk) sync() { d.run("sync", "--file-system", d.dir) }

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

// powerSite is a file system whose machines all lose power together: a cluster with a mount on its
// first machine, or just one ext4 disk.
type powerSite struct {
	t     *testing.T
	dir   string // where the programs work
	disks []*loopDisk
	hosts []*host    // none for ext4
	mount *hostMount // nil for ext4
}

// smallChunked are the programs' files that have chunks of 1 MiB, so that they have several.
var smallChunked = []string{"/log/open.log", "/log/reopened.log", "/image/image"}

// newExt4Site returns the reference. With the default, dioread_nolock, ext4 can commit a length
// just before the data is readable, and the checks do not excuse those zeros.
func newExt4Site(t *testing.T) *powerSite {
	d := newLoopDisk(t, filepath.Join(openDir(t), "mnt"), "dioread_lock")
	return &powerSite{t: t, dir: d.dir, disks: []*loopDisk{d}}
}

// newClusterSite returns a cluster with TLS, whose machines each run a master and a chunkserver.
func newClusterSite(t *testing.T, machines int, mountOptions ...string) *powerSite {
	s := &powerSite{t: t, hosts: newHosts(t, machines, ipv4)}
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
	first.awaitChunkservers(machines)
	if machines == 1 {
		first.must("dfs admin settings set min_replicas=1")
	}
	first.must("dfs mkdir /log /image")
	first.must("dfs touchz -D dfs.blocksize=1m", smallChunked...)
	s.mount = first.mount(append(mountOptions, "-o", "bg")...) // as in fstab, because it boots beside the masters
	s.dir = s.mount.dir
	return s
}

// flush makes all that the programs have written durable.
func (s *powerSite) flush() {
	if s.mount == nil {
		s.disks[0].sync()
		return
	}
	s.hosts[0].must("dfs flush " + s.dir)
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
	for _, d := range s.disks {
		d.cutPower()
	}
	signalAll(syscall.SIGKILL)
	powerOff(s.hosts...)
	if s.mount != nil {
		s.abortMount()
		_ = s.mount.end(syscall.SIGKILL) // the error only reports the kill
	}
}

// processes returns the servers and the processes of the mount.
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

// boot starts the machines, and waits only for the mount. The programs must have ended.
func (s *powerSite) boot() {
	for _, d := range s.disks {
		d.run("umount", d.dir)
		d.mount()
	}
	for _, h := range s.hosts {
		h.remove("run")
		h.file("boot_id", rand.Text())
	}
	powerOn(s.hosts...)
	if s.mount != nil {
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
