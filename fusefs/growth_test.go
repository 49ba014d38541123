package fusefs_test

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"dfs/internal/suite"
)

// The kernel caches an append at the end that it last saw. If another mount had appended since, a
// concurrent reader got the bytes at that wrong place.
func TestAppendsBypassThePageCache(t *testing.T) {
	suite.Long(t)
	suite.Need(t, "Linux 6.7")
	mount, _ := mountCluster(t)
	path, page := filepath.Join(freshDir(t, mount), "log"), bytes.Repeat([]byte("a"), os.Getpagesize())
	for i, request := range []string{"CREATE", "OPEN"} {
		fd, err := unix.Open(path, unix.O_CREAT|unix.O_RDWR|unix.O_APPEND|unix.O_CLOEXEC, 0o644)
		must(t, err)
		_, err = unix.Write(fd, page)
		must(t, err)
		at := int64(i * len(page))
		if hasPagesFrom(t, fd, at) {
			t.Errorf("after %s, an append has passed through the page cache", request)
		}
		wantAt(t, fd, at, len(page)+1, page)
		mapped, err := unix.Mmap(fd, at, len(page), unix.PROT_READ, unix.MAP_SHARED)
		must(t, err)
		must(t, errors.Join(unix.Munmap(mapped), unix.Close(fd)))
	}
}

// The kernel raises a file's length before it drops the last page, so tail -f read that page's
// padding while another program called stat.
func TestFollowersBypassThePageCache(t *testing.T) {
	suite.Long(t)
	suite.Need(t, "Linux 6.7")
	other, _ := mountCluster(t)
	mount, _ := mountCluster(t)
	const length = 20_000
	w, early := sharedFile(t, other, mount, length)
	if !hasPagesFrom(t, early, 0) {
		t.Error("a reader that came before the writer has bypassed the page cache")
	}
	fd, err := unix.Open(filepath.Join(mount, filepath.Base(filepath.Dir(w.Name())), "f"), unix.O_RDONLY|unix.O_CLOEXEC, 0)
	must(t, err)
	defer unix.Close(fd)
	wantAt(t, fd, length-1, 100, []byte("o"))
	_, err = w.WriteString("added")
	must(t, err)
	wantAt(t, fd, length, 100, []byte("added"))
	if hasPagesFrom(t, fd, length) {
		t.Error("the last page of a growing file is cached")
	}
}

// A cached write stored zeros if the kernel learned of another mount's write at the same moment.
func TestDirectIOBypassesThePageCache(t *testing.T) {
	suite.Long(t)
	suite.Need(t, "Linux 6.7")
	mount, _ := mountOf(t, masters(t), "direct_io")
	path, data := filepath.Join(freshDir(t, mount), "f"), []byte("data")
	for _, request := range []string{"CREATE", "OPEN"} {
		fd, err := unix.Open(path, unix.O_CREAT|unix.O_RDWR|unix.O_CLOEXEC, 0o644)
		must(t, err)
		_, err = unix.Write(fd, data)
		must(t, err)
		wantAt(t, fd, 0, 100, data)
		if hasPagesFrom(t, fd, 0) {
			t.Errorf("after %s, the file has cached pages", request)
		}
		must(t, unix.Close(fd))
	}
}

// The mount used to store what the kernel had zeroed. To the mount, real zeros look the same. Only
// another mount's truncation makes the kernel zero a page.
func TestZeroedWriteIsRefused(t *testing.T) {
	suite.Long(t)
	other, _ := mountCluster(t)
	mount, _ := mountCluster(t)
	page := int64(os.Getpagesize())
	for _, flags := range []int{0, unix.O_DSYNC} { // on the fast path, and on the slow one
		w, _ := sharedFile(t, other, mount, 20_000)
		path := filepath.Join(mount, filepath.Base(filepath.Dir(w.Name())), "f")
		fd, err := unix.Open(path, unix.O_WRONLY|unix.O_CLOEXEC|flags, 0)
		must(t, err)
		write := func(length int64, results ...error) {
			must(t, w.Truncate(length))
			must(t, exec.Command("stat", path).Run())
			for _, want := range results {
				if _, err := unix.Pwrite(fd, make([]byte, page), length/page*page); !errors.Is(err, want) {
					t.Errorf("with the flags %#o and the length %d, a write of zeros returns %v, want %v", flags, length, err, want)
				}
			}
		}
		write(21_000, nil)
		write(19_000, unix.EINTR, nil)
		must(t, unix.Close(fd))
	}
}

// hasPagesFrom reports whether the kernel has cached any page of a file from an offset on.
func hasPagesFrom(t *testing.T, fd int, off int64) bool {
	t.Helper()
	var cached unix.Cachestat_t
	must(t, unix.Cachestat(uint(fd), &unix.CachestatRange{Off: uint64(off)}, &cached, 0))
	return cached.Cache != 0
}

// Before Linux 6.6, a third of these lines were torn.
func TestWholeAppends(t *testing.T) {
	suite.Long(t)
	const lines, length = 150, 1000
	plain, _ := mountCluster(t)
	name := filepath.Join(filepath.Base(freshDir(t, plain)), "log")
	open := func(mount string) *os.File {
		f, err := os.OpenFile(filepath.Join(mount, name), os.O_CREATE|os.O_RDWR|os.O_APPEND, 0o644)
		must(t, err)
		t.Cleanup(func() { f.Close() })
		return f
	}
	writers := map[string]*os.File{}
	for _, letter := range []string{"a", "b"} {
		mount, _ := mountOf(t, masters(t), "whole_appends")
		writers[strings.Repeat(letter, length-1)+"\n"] = open(mount)
	}
	var wg sync.WaitGroup
	for line, f := range writers {
		wg.Go(func() {
			for range lines {
				if _, err := f.WriteString(line); err != nil {
					t.Error(err)
				}
			}
		})
	}
	wg.Wait()
	// Without the option, every kernel can map an appending descriptor.
	log, err := unix.Mmap(int(open(plain).Fd()), 0, 2*lines*length, unix.PROT_READ, unix.MAP_SHARED)
	must(t, err)
	defer unix.Munmap(log)
	for line := range writers {
		if whole := bytes.Count(log, []byte(line)); whole != lines {
			t.Errorf("%d of a mount's %d lines are whole", whole, lines)
		}
	}
}
