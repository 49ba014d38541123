package fusefs_test

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"dfs/internal/suite"
)

// A read that the kernel made without asking for attributes did not count, so the next open dropped
// its pages. That happened on every mount whose reads did not have to update the access time.
func TestPageCacheSurvivesOpens(t *testing.T) {
	suite.Long(t)
	writer, process := mountCluster(t)
	reader, _ := mountOf(t, masters(t), "noatime")
	dir := filepath.Base(freshDir(t, writer))
	const files = 40
	name := func(mount string, i int) string { return filepath.Join(mount, dir, fmt.Sprint(i)) }
	content := func(letter string) []byte { return bytes.Repeat([]byte(letter), 3000) }
	readAll := func(want []byte, lock bool) (reads int) {
		before := answered(t, reader, "read")
		for i := range files {
			fd, err := unix.Open(name(reader, i), unix.O_RDONLY|unix.O_CLOEXEC, 0)
			must(t, err)
			if lock {
				must(t, unix.Flock(fd, unix.LOCK_SH))
			}
			wantAt(t, fd, 0, len(want), want) // A read beyond the end would ask for attributes.
			must(t, unix.Close(fd))
		}
		return answered(t, reader, "read") - before
	}
	for i := range files {
		must(t, os.WriteFile(name(writer, i), content("a"), 0o644))
	}
	must(t, process.stop()) // Now the master knows that the files are closed.
	readAll(content("a"), false)
	for _, lock := range []bool{false, true} {
		// A stall of the machine can end the leases, and so cost one pass its cache.
		if readAll(content("a"), lock) > 0 {
			if n := readAll(content("a"), lock); n > 0 {
				t.Errorf("reading %d unchanged files again (with locks: %v) took %d READ requests", files, lock, n)
			}
		}
	}

	// The new content has the same length and modification time, so only the lease reveals it.
	writer, _ = mountCluster(t)
	for i := range files {
		info, err := os.Stat(name(writer, i))
		must(t, err)
		must(t, os.WriteFile(name(writer, i), content("b"), 0o644))
		must(t, os.Chtimes(name(writer, i), info.ModTime(), info.ModTime()))
	}
	readAll(content("b"), false)
}
