package fusefs_test

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"dfs/fusefs"
	"dfs/internal/dfs"
	"dfs/internal/suite"
)

// kernelStat returns the attributes that the kernel has, without asking the mount.
func kernelStat(t *testing.T, fd int) (st unix.Statx_t) {
	t.Helper()
	must(t, unix.Statx(fd, "", unix.AT_EMPTY_PATH|unix.AT_STATX_DONT_SYNC, unix.STATX_BASIC_STATS, &st))
	return st
}

// The kernel raised a file's length before it dropped the last page, so tail -f read the padding
// while another program called stat. A stalled READ of an earlier page keeps the kernel between
// these two steps.
func TestGrowthExposesNoZeros(t *testing.T) {
	suite.Long(t)
	other, _ := mountCluster(t)
	for name, ask := range map[string]func(fd int, path string) error{
		"fstat":  func(fd int, _ string) error { return unix.Fstat(fd, &unix.Stat_t{}) },
		"lookup": func(_ int, path string) error { return unix.Access(path, unix.F_OK) },
		"read":   func(fd int, _ string) error { _, err := unix.Pread(fd, make([]byte, 1), 0); return err },
	} {
		t.Run(name, func(t *testing.T) {
			const length, added = 2*lateOffset + 100, "added"
			mount, _ := mountOf(t, masters(t), "late")
			small := filepath.Join(freshDir(t, mount), "small")
			must(t, os.WriteFile(small, nil, 0o644))
			release, err := unix.Open(small, unix.O_RDONLY|unix.O_CLOEXEC, 0)
			must(t, err)
			defer unix.Close(release)
			var pipe [2]int
			must(t, unix.Pipe2(pipe[:], unix.O_CLOEXEC))
			defer unix.Close(pipe[0])
			defer unix.Close(pipe[1])

			w, fd := sharedFile(t, other, mount, length)
			check := func() { // sendfile sends no GETATTR, like a read that has had its reply
				got, off := make([]byte, 100), int64(length)
				n, err := unix.Sendfile(pipe[1], fd, &off, len(got))
				if n > 0 {
					_, err = unix.Read(pipe[0], got)
				}
				if got = got[:max(n, 0)]; err != nil || string(got) != added {
					t.Errorf("read %q and %v, want %q", got, err, added)
				}
			}
			wantAt(t, fd, length-1, 100, []byte("o"))
			_, err = w.WriteString(added)
			must(t, err)
			must(t, unix.Fadvise(fd, lateOffset, 1, unix.FADV_WILLNEED))
			asked := make(chan error, 1)
			go func() { asked <- ask(fd, filepath.Join(mount, filepath.Base(filepath.Dir(w.Name())), "f")) }()
			// A correct mount keeps the old length meanwhile, so the timeout cannot fail the test.
			for tick, i := time.Tick(10*time.Millisecond), 0; i < 30; i++ {
				if <-tick; kernelStat(t, fd).Size > length {
					check()
					break
				}
			}
			must(t, unix.Flock(release, unix.LOCK_SH)) // It asks for a small file's attributes, which ends the stall.
			must(t, <-asked)
			check()
		})
	}
}

// overtaken is a backend on which an invalidation overtakes the GETATTR before each read.
type overtaken struct {
	fusefs.Backend
	mount *fusefs.Mount
}

func (o overtaken) GetAttrShared(ctx context.Context, inode dfs.InodeID) (fusefs.Attr, bool, error) {
	if err := o.mount.InvalidateAttrs(inode); err != nil {
		return fusefs.Attr{}, false, err
	}
	return o.Backend.GetAttrShared(ctx, inode)
}

// If the invalidation after a misplaced append came late, the next read ended at the old length.
func TestReadAfterSharedAppendsReachesTheEnd(t *testing.T) {
	suite.Long(t)
	other, _ := mountCluster(t)
	mount, _ := mountOf(t, masters(t), "overtaken")
	name := filepath.Join(filepath.Base(freshDir(t, other)), "log")
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	var logs [2]int
	for i, dir := range []string{other, mount} {
		fd, err := unix.Open(filepath.Join(dir, name), unix.O_CREAT|unix.O_RDWR|unix.O_CLOEXEC, 0o644)
		must(t, err)
		defer unix.Close(fd)
		_, err = unix.FcntlInt(uintptr(fd), unix.F_SETFL, unix.O_APPEND) // Such appends use the page cache.
		must(t, err)
		logs[i] = fd
	}
	var want []byte
	for range 10 {
		for i, fd := range logs {
			line := bytes.Repeat([]byte{'a' + byte(i)}, 700)
			_, err := unix.Write(fd, line)
			must(t, err)
			want = append(want, line...)
		}
		wantAt(t, logs[1], 0, len(want)+1, want)
	}
}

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
		var cached unix.Cachestat_t
		must(t, unix.Cachestat(uint(fd), &unix.CachestatRange{Off: uint64(at)}, &cached, 0))
		if cached.Cache != 0 {
			t.Errorf("after %s, an append has passed through the page cache", request)
		}
		wantAt(t, fd, at, len(page)+1, page)
		mapped, err := unix.Mmap(fd, at, len(page), unix.PROT_READ, unix.MAP_SHARED)
		must(t, err)
		must(t, errors.Join(unix.Munmap(mapped), unix.Close(fd)))
	}
}

// The mount can raise the kernel's length without a reply, but nothing else.
func TestGrowthHidesNoOtherChange(t *testing.T) {
	suite.Long(t)
	other, _ := mountCluster(t)
	mount, _ := mountCluster(t)
	w, fd := sharedFile(t, other, mount, 20_000)
	local, err := unix.Open(filepath.Join(mount, filepath.Base(filepath.Dir(w.Name())), "f"), unix.O_WRONLY|unix.O_CLOEXEC, 0)
	must(t, err)
	defer unix.Close(local)
	resize := func(length int64) {
		must(t, w.Truncate(length))
		if end, err := unix.Seek(fd, 0, unix.SEEK_END); end != length {
			t.Errorf("the file ends at %d (%v), want %d", end, err, length)
		}
	}
	_, err = unix.Pwrite(local, []byte("x"), 40_000)
	must(t, err)
	resize(30_000)
	must(t, unix.Fallocate(local, 0, 0, 50_000))
	resize(40_000)
	must(t, w.Chmod(0o600))
	resize(50_000)
	if mode := kernelStat(t, fd).Mode & 0o777; mode != 0o600 {
		t.Errorf("the kernel has the mode %o", mode)
	}
}
