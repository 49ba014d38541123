package fusefs_test

import (
	"os"
	"testing"

	"dfs/internal/suite"

	"golang.org/x/sys/unix"
)

// A monitor may run df many times on a mount that still waits for its cluster. Those requests must
// not count as unanswered, or calls that wait for the kernel's queue to drain would never return.
func TestRootOpenedBeforeBegin(t *testing.T) {
	suite.Need(t, suite.FUSE)
	dir, _ := mountOf(t, masters(t), "opened_early")
	f, err := os.CreateTemp(dir, "")
	must(t, err)
	defer f.Close()
	_, err = f.Write(make([]byte, 10_000))
	must(t, err)
	mapping, err := unix.Mmap(int(f.Fd()), 0, 4096, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	must(t, err)
	defer unix.Munmap(mapping)
	mapping[0] = 1
	if end, err := f.Seek(0, unix.SEEK_HOLE); err != nil || end != 10_000 {
		t.Errorf("the first hole is at %d: %v", end, err)
	}
}
