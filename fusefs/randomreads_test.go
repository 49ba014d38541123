package fusefs_test

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"dfs/internal/dfs"
	"dfs/internal/suite"
)

// bytesRead returns what a process has read from sockets and files. For a mount that includes the
// client's own read-ahead, which its metrics do not show.
func (p *part) bytesRead(t *testing.T) (n int) {
	t.Helper()
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", p.cmd.Process.Pid))
	must(t, err)
	_, err = fmt.Sscanf(string(text), "rchar: %d", &n)
	must(t, err)
	return n
}

// With the default max_readahead, a random read fetches only its page, and a page fault at most
// 4 MiB. The budgets leave room for headers and for some hedged reads.
func TestRandomReadsFetchLittle(t *testing.T) {
	suite.Long(t)
	const size = 48 * dfs.MiB
	page := os.Getpagesize()
	writer, _ := mountCluster(t)
	dir := freshDir(t, writer)
	must(t, os.WriteFile(filepath.Join(dir, "f"), bytes.Repeat([]byte{1}, size), 0o644))
	for name, tc := range map[string]struct {
		mapped              bool
		advice, reads, most int
	}{
		"pread":                 {reads: 96, most: 3 * page},
		"mmap":                  {mapped: true, advice: unix.MADV_NORMAL, reads: 4, most: 7 * dfs.MiB},
		"mmap with MADV_RANDOM": {mapped: true, advice: unix.MADV_RANDOM, reads: 96, most: 3 * page},
	} {
		t.Run(name, func(t *testing.T) {
			mount, process := mountCluster(t)
			fd, err := unix.Open(filepath.Join(mount, filepath.Base(dir), "f"), unix.O_RDONLY|unix.O_CLOEXEC, 0)
			must(t, err)
			defer unix.Close(fd)
			mapping, err := unix.Mmap(fd, 0, size, unix.PROT_READ, unix.MAP_SHARED)
			must(t, err)
			defer func() { must(t, unix.Munmap(mapping)) }()
			must(t, unix.Madvise(mapping, tc.advice))
			before, step := process.bytesRead(t), size/tc.reads
			for i := range tc.reads {
				off, got := i*35%tc.reads*step+step/2, make([]byte, page)
				if tc.mapped {
					copy(got, mapping[off:])
				} else {
					_, err = unix.Pread(fd, got, int64(off))
				}
				if must(t, err); got[0] != 1 {
					t.Fatalf("the byte at %d is %d", off, got[0])
				}
			}
			each := (process.bytesRead(t) - before) / tc.reads
			if t.Logf("each read has fetched %d bytes", each); each < page || each > tc.most {
				t.Errorf("want %d to %d", page, tc.most)
			}
		})
	}
}
