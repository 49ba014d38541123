// Package loopdisk gives tests real file systems on loop devices, which lose in a crash what they
// have not synced. Each constructor declares its needs, and the test's end removes the disk.
package loopdisk

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"dfs/internal/suite"
)

// Disk is a mounted file system.
type Disk struct {
	// Dir is the empty directory in which the test works.
	Dir string

	t     testing.TB
	image string
	base  string // where the image is mounted; Dir shows its subdirectory dataDir
}

const dataDir = "data"

// Ext4 returns an ext4 file system, whose journal commits only when it is asked to.
func Ext4(t testing.TB) *Disk { return format(t, "mkfs.ext4", "commit=3600") }

// Fscrypt returns an ext4 file system whose directories can be encrypted.
func Fscrypt(t testing.TB) *Disk { return format(t, "mkfs.ext4", "defaults", "-O", "encrypt") }

// Btrfs returns a Btrfs file system that compresses.
func Btrfs(t testing.TB) *Disk { return format(t, "mkfs.btrfs", "compress=zstd") }

// XFS returns an XFS file system.
func XFS(t testing.TB) *Disk { return format(t, "mkfs.xfs", "defaults") }

// Mergerfs returns a FUSE file system that stores its files on Ext4. It passes on the fsync of a
// file, but neither that of a directory nor syncfs.
func Mergerfs(t testing.TB) *Disk {
	suite.Need(t, suite.FUSE, "mergerfs")
	d := Ext4(t)
	branch := d.Dir
	d.Dir = d.mountPoint()
	d.run("mergerfs", "-o", "minfreespace=1M", branch, d.Dir) // its daemon ends with the mount
	return d
}

// ExFAT returns an exFAT file system, which ignores the case of names, and has neither modes nor
// attributes. All files belong to root, and anyone may change them.
func ExFAT(t testing.TB) *Disk {
	suite.Long(t)
	suite.Need(t, suite.Namespaces, suite.FUSE, "/dev/loop-control", "mkfs.exfat", "mount.exfat-fuse")
	d := &Disk{t: t, image: filepath.Join(t.TempDir(), "image")}
	d.run("truncate", "--size", "64M", d.image)
	d.run("mkfs.exfat", d.image)
	d.Dir = d.mountPoint()
	d.run("mount", "-t", "exfat-fuse", "-o", "loop,umask=0", d.image, d.Dir)
	return d
}

// Thin returns an ext4 file system of 32 MiB on a thinly provisioned device. After exhaust, the
// device fails the writes to new blocks, until extend is called.
func Thin(t testing.TB) (d *Disk, exhaust, extend func()) {
	suite.Long(t)
	suite.Need(t, suite.Namespaces, "/dev/loop-control", "mkfs.ext4", "fstrim")
	d = &Disk{t: t}
	pool := d.mountPoint()
	d.run("mount", "-t", "tmpfs", "-o", "size=40M", "pool", pool)
	d.image, d.base = filepath.Join(pool, "image"), d.mountPoint()
	d.run("mkfs.ext4", "-q", d.image, "32M")
	d.run("fallocate", "--length", "32M", d.image)
	d.run("mount", "-o", "loop,commit=3600,noinit_itable", d.image, d.base)
	d.Dir = filepath.Join(d.base, dataDir)
	d.run("mkdir", d.Dir)
	d.Sync()
	d.run("fstrim", d.base)
	filler := filepath.Join(pool, "filler")
	exhaust = func() { _ = os.WriteFile(filler, make([]byte, 40<<20), 0o600) } // it fails when the pool is full
	return d, exhaust, func() { d.run("rm", filler) }
}

func format(t testing.TB, mkfs, options string, args ...string) *Disk {
	suite.Long(t)
	suite.Need(t, suite.Namespaces, "/dev/loop-control", mkfs)
	d := &Disk{t: t, image: filepath.Join(t.TempDir(), "image")}
	d.run("truncate", "--size", "512M", d.image)
	d.run(mkfs, append(args, "-q", d.image)...)
	d.base = d.mountPoint()
	d.run("mount", "-o", "loop,"+options, d.image, d.base)
	d.Dir = filepath.Join(d.base, dataDir)
	d.run("mkdir", d.Dir)
	d.Sync()
	return d
}

func (d *Disk) mountPoint() string {
	dir := d.t.TempDir()
	d.t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) }) // the mount may have failed
	return dir
}

func (d *Disk) run(name string, args ...string) {
	d.t.Helper()
	if out, err := exec.Command(name, args...).CombinedOutput(); err != nil {
		d.t.Fatalf("%s: %v\n%s", name, err, out)
	}
}

// Sync makes all that was written durable.
func (d *Disk) Sync() { d.run("sync", "--file-system", d.base) }

// Crash stops all writes to the device, including those of the journal. It returns a directory
// with what a reboot would find in Dir.
func (d *Disk) Crash() string {
	d.t.Helper()
	const shutdown, noLogFlush = 0x8004587d, 2 // EXT4_IOC_SHUTDOWN and its flag, which XFS shares
	root, err := os.Open(d.base)
	if err == nil {
		err = errors.Join(unix.IoctlSetPointerInt(int(root.Fd()), shutdown, noLogFlush), root.Close())
	}
	if err != nil {
		d.t.Fatal(err)
	}
	// Mounting a copy saves waiting until all users of the old mount have gone.
	image, dir := filepath.Join(d.t.TempDir(), "image"), d.mountPoint()
	d.run("cp", "--sparse=always", d.image, image)
	d.run("mount", "-o", "loop", image, dir)
	return filepath.Join(dir, dataDir)
}

// Flushes returns how often the device has been told to flush its cache.
func (d *Disk) Flushes() int {
	d.t.Helper()
	const field = 15 // see Documentation/block/stat.rst of Linux
	var st unix.Stat_t
	if err := unix.Stat(d.base, &st); err != nil {
		d.t.Fatal(err)
	}
	text, err := os.ReadFile(fmt.Sprintf("/sys/dev/block/%d:%d/stat", unix.Major(st.Dev), unix.Minor(st.Dev)))
	fields := strings.Fields(string(text))
	if len(fields) <= field {
		d.t.Fatalf("the device's counters are %q: %v", text, err)
	}
	n, err := strconv.Atoi(fields[field])
	if err != nil {
		d.t.Fatal(err)
	}
	return n
}
