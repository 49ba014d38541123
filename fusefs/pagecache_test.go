package fusefs_test

import (
	"bytes"
	"errors"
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

// An append that lands beyond another mount's invalidates the file's pages. A round trip to the
// guard for each would double the cost of a shared log, so it is made only while there are readers.
func TestSharedAppendsSpareTheGuard(t *testing.T) {
	suite.Long(t)
	a, process := mountOf(t, masters(t), "noatime")
	b, _ := mountCluster(t)
	name := filepath.Join(filepath.Base(freshDir(t, a)), "log")
	var logs [2]int
	for i, mount := range []string{a, b} {
		fd, err := unix.Open(filepath.Join(mount, name), unix.O_CREAT|unix.O_WRONLY|unix.O_APPEND|unix.O_CLOEXEC, 0o644)
		must(t, err)
		defer unix.Close(fd)
		logs[i] = fd
	}
	var want []byte
	appendInTurn := func() {
		for i := range 10 {
			line := fmt.Appendln(nil, len(want))
			_, err := unix.Write(logs[(i+1)%2], line)
			must(t, err)
			want = append(want, line...)
		}
	}
	if appendInTurn(); guardOf(process) != 0 {
		t.Error("appends without a reader have started the guard")
	}
	reader, err := unix.Open(filepath.Join(a, name), unix.O_RDONLY|unix.O_CLOEXEC, 0)
	must(t, err)
	defer unix.Close(reader)
	readAll := func() {
		got := make([]byte, len(want)+1000)
		n, err := unix.Pread(reader, got, 0)
		if must(t, err); !bytes.Equal(got[:n], want) {
			t.Fatalf("read %d bytes that end with %q, want %d", n, got[max(0, n-20):n], len(want))
		}
	}
	readAll()
	appendInTurn()
	eventually(t, "the appends invalidate the reader's pages", func() error {
		if guardOf(process) == 0 {
			return errors.New("no guard runs")
		}
		return nil
	})
	readAll()
	// The invalidation after an append used to make the kernel discard the length for the next
	// read.
	for range suite.Effort(30, 1000) {
		appendInTurn()
		readAll()
	}
}
