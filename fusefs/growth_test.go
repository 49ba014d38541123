package fusefs_test

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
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
