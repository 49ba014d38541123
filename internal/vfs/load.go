package vfs

import (
	"fmt"
	"io/fs"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// Load counts the reads and writes that a device has completed, for all of its users.
type Load struct{ Requests, Bytes int64 }

// LoadOf returns the counts of a file system's device. It returns false if they are unknown, as for
// Btrfs, ZFS, LVM and RAID, or if the kernel keeps none, as for multipath NVMe in older releases.
// It does not wait for the device.
func LoadOf(fsys FS) (Load, bool) {
	if counted, ok := fsys.(interface{ Load() (Load, bool) }); ok {
		return counted.Load()
	}
	return Load{}, false
}

// sysDirOf returns the kernel's directory for the block device of a file.
func sysDirOf(info fs.FileInfo) string {
	dev := info.Sys().(*syscall.Stat_t).Dev
	return fmt.Sprintf("/sys/dev/block/%d:%d", unix.Major(dev), unix.Minor(dev))
}

// Load implements LoadOf.
func (d *Disk) Load() (Load, bool) {
	const sectorSize = 512
	if d.stacked() {
		return Load{}, false
	}
	for _, name := range []string{"/../stat", "/stat"} { // the parent of a partition is its disk
		if text, err := os.ReadFile(d.sysDir + name); err == nil {
			var reads, readSectors, writes, writtenSectors, unused int64
			_, err = fmt.Sscan(string(text), &reads, &unused, &readSectors, &unused, &writes, &unused, &writtenSectors)
			return Load{reads + writes, (readSectors + writtenSectors) * sectorSize}, err == nil && reads > 0 // Mounting has read something.
		}
	}
	return Load{}, false
}

// stacked reports whether the device lies on others, as with LVM, LUKS and RAID. Its counters then
// lack the requests of its neighbors and of the array's checks.
func (d *Disk) stacked() bool {
	for _, name := range []string{"/../slaves", "/slaves"} {
		if lower, _ := os.ReadDir(d.sysDir + name); len(lower) > 0 {
			return true
		}
	}
	return false
}
