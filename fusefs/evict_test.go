package fusefs_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"dfs/internal/suite"
)

// fewInodes is MaxInodes of a mount with the argument few_inodes.
const fewInodes = 1000

func cachedInodes(t *testing.T, mount string) (n int) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(mount, ".dfs", "stats"))
	must(t, err)
	_, value, _ := strings.Cut(string(text), "\ndfs_fuse_inodes ")
	_, err = fmt.Sscan(value, &n)
	must(t, err)
	return n
}

// The mount kept a record of every inode that a find had passed, until the machine ran out of
// memory.
func TestInodesAreBounded(t *testing.T) {
	suite.Long(t)
	suite.Need(t, suite.FUSE)
	for _, kernel := range []string{"this_kernel", "old_kernel"} {
		t.Run(kernel, func(t *testing.T) {
			dir := mountPoint(t)
			mount, err := start(roleFake, dir, "1000000", "few_inodes", kernel)
			must(t, err)
			defer mount.stop()
			inUse, err := unix.Open(filepath.Join(dir, fakeName(0)), unix.O_PATH|unix.O_CLOEXEC, 0)
			must(t, err)
			defer unix.Close(inUse)
			next := 0
			lookUp := func(n int) {
				for range n {
					next++
					must(t, unix.Access(filepath.Join(dir, fakeName(next)), unix.F_OK))
				}
			}
			lookUp(fewInodes / 2)
			if n := cachedInodes(t, dir); n < fewInodes/2 {
				t.Errorf("%d inodes are cached below the limit, want %d", n, fewInodes/2)
			}
			lookUp(4 * fewInodes)
			eventually(t, "the kernel has evicted inodes", func() error {
				if n := cachedInodes(t, dir); n > fewInodes+fewInodes/10 {
					lookUp(fewInodes / 10) // A round that was overtaken is repeated only after more lookups.
					return fmt.Errorf("it caches %d", n)
				}
				return nil
			})
			must(t, unix.Fstat(inUse, &unix.Stat_t{}))
		})
	}
}
