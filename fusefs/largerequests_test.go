package fusefs_test

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"dfs/internal/dfs"
	"dfs/internal/suite"
)

// TestLargeRequests checks that a write of the documented size reaches the mount as one request,
// which is what keeps an append in one piece, and that a direct read does too.
func TestLargeRequests(t *testing.T) {
	page := os.Getpagesize()
	suite.Need(t, suite.LargeFUSE)
	mount, _ := mountCluster(t)
	dir := freshDir(t, mount)
	aligned, err := unix.Mmap(-1, 0, dfs.MiB, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANONYMOUS)
	must(t, err)
	defer func() { must(t, unix.Munmap(aligned)) }()
	for _, c := range []struct {
		name  string
		flags int
		data  []byte
	}{
		{"cached", 0, aligned},
		{"append", unix.O_APPEND, aligned},
		{"unaligned append", unix.O_APPEND, aligned[page-1:]},
	} {
		_, _ = rand.NewChaCha8([32]byte{byte(len(c.name))}).Read(c.data) // It never fails.
		name := filepath.Join(dir, c.name)
		writer, err := unix.Open(name, unix.O_CREAT|unix.O_WRONLY|unix.O_CLOEXEC|c.flags, 0o644)
		must(t, err)
		var st unix.Stat_t
		if must(t, unix.Fstat(writer, &st)); st.Blksize != dfs.MiB {
			t.Errorf("a new file has the block size %d", st.Blksize)
		}
		wantOneRequest(t, mount, "write", func() {
			_, err := unix.Write(writer, c.data)
			must(t, err)
		})
		must(t, unix.Close(writer))
		want := bytes.Clone(c.data)
		clear(c.data)
		reader, err := unix.Open(name, unix.O_RDONLY|unix.O_DIRECT|unix.O_CLOEXEC, 0)
		must(t, err)
		wantOneRequest(t, mount, "read", func() {
			_, err := unix.Read(reader, c.data)
			must(t, err)
		})
		if must(t, unix.Close(reader)); !bytes.Equal(c.data, want) {
			t.Errorf("%s: other bytes were read than written", c.name)
		}
	}
}

// wantOneRequest checks that call causes one request of a kind.
func wantOneRequest(t *testing.T, mount, kind string, call func()) {
	t.Helper()
	before := answered(t, mount, kind)
	call()
	eventually(t, "the mount counts one "+kind, func() error { // It counts a request after the reply.
		if n := answered(t, mount, kind) - before; n != 1 {
			return fmt.Errorf("%d requests", n)
		}
		return nil
	})
}
