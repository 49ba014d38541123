package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// These workloads stream large files. Parallel streams share the stream's bytes equally.

// freeMemory touches n bytes of memory and frees them, so that the next writes get these pages.
// Some virtual machines return idle memory to their host, and the first touch of such a page costs
// several times as much as copying data into it.
func freeMemory(n int64) error {
	var info unix.Sysinfo_t
	if err := unix.Sysinfo(&info); err != nil {
		return err
	}
	n = min(n, int64(info.Freeram)*int64(info.Unit)/2)
	pages, err := unix.Mmap(-1, 0, int(n), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE)
	if err != nil {
		return fmt.Errorf("mapping %d bytes: %w", n, err)
	}
	// The page cache takes large blocks, so freeing scattered small pages would not help. A kernel
	// without huge pages refuses the advice.
	_ = unix.Madvise(pages, unix.MADV_HUGEPAGE)
	for i, step := 0, os.Getpagesize(); i < len(pages); i += step {
		pages[i] = 1
	}
	return unix.Munmap(pages)
}

// streamedWrite is like streamed, and first frees memory for the page cache of all replicas.
func (e *env) streamedWrite(transfer func() error) (float64, error) {
	if err := freeMemory(replicas * e.streamBytes); err != nil {
		return 0, err
	}
	return e.streamed(transfer)
}

// eachStream calls do concurrently with the name and the size of each of n files in dir.
func (e *env) eachStream(dir string, n int, do func(name string, size int64) error) error {
	return forAll(n, func(i int) error {
		return do(filepath.Join(dir, fmt.Sprintf("stream-%d-of-%d", i+1, n)), e.streamBytes/int64(n))
	})
}

// writeStreams writes and fsyncs n files at once. MiB/s.
func writeStreams(n int) work {
	return func(_ context.Context, e *env, dir string) (float64, error) {
		return e.streamedWrite(func() error { return e.eachStream(dir, n, writeLocal) })
	}
}

// cacheState says which caches hold a file when its read begins.
type cacheState int

const (
	uncached        cacheState = iota
	cachedOnServers            // but not in the page cache of the mount
	cachedEverywhere
)

// readStreams reads n files at once. It keeps cached ones beside dir for later rounds. MiB/s.
func readStreams(n int, state cacheState) work {
	return func(ctx context.Context, e *env, dir string) (float64, error) {
		if state != uncached { // A cold scan needs new files, because a server caches what is read again.
			dir = filepath.Dir(dir)
		}
		all := func(do func(name string, size int64) error) error { return e.eachStream(dir, n, do) }
		if err := all(writeIfMissing); err != nil {
			return 0, err
		}
		var err error
		switch state {
		case uncached:
			err = e.makeCold(ctx, dir)
		case cachedOnServers:
			err = errors.Join(all(evictFromMount), all(readFileWhole), all(evictFromMount))
		case cachedEverywhere:
			err = all(readFileWhole)
		}
		if err != nil {
			return 0, err
		}
		return e.streamed(func() error { return all(readFileWhole) })
	}
}

func writeIfMissing(name string, size int64) error {
	if _, err := os.Stat(name); err == nil {
		return nil
	}
	return writeLocal(name, size)
}

// evictFromMount drops a file from the page cache of a FUSE mount. It leaves a local file cached.
func evictFromMount(name string, _ int64) error {
	if !onFUSE(name) {
		return nil
	}
	f, err := os.Open(name)
	if err != nil {
		return err
	}
	return errors.Join(unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED), f.Close())
}

func onFUSE(name string) bool {
	var fs unix.Statfs_t
	return unix.Statfs(name, &fs) == nil && fs.Type == unix.FUSE_SUPER_MAGIC
}
