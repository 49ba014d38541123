package vfs

import (
	"fmt"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// Device names the file system that a directory is on, so that two processes on one machine can
// tell whether they share it; "" when that is not known.
func Device(dir string) string {
	var st unix.Stat_t
	boot := BootID()
	if err := unix.Stat(dir, &st); err != nil || boot == "" {
		return ""
	}
	return fmt.Sprintf("%s:%x", boot, st.Dev)
}

// Boot implements FS.
func (*Disk) Boot() string { return BootID() }

// BootID returns the id of the running kernel, or "" if it is unknown.
func BootID() string {
	id, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return ""
	}
	return strings.TrimSpace(string(id))
}
