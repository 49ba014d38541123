package kv

import (
	"crypto/rand"
	"errors"
	"io"
	"io/fs"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// allocate makes a file occupy size bytes of its disk. On ZFS, fallocate only sets the length, or
// fails. The file then gets random bytes, which no file system can compress.
func (s *Space) allocate(f *os.File, size int64) error {
	if err := s.opts.fallocate(f, size); err != nil && !errors.Is(err, errors.ErrUnsupported) {
		return err
	}
	info, err := f.Stat()
	if err != nil {
		return err
	}
	if have := allocated(info); have < size {
		_, err = io.CopyN(io.NewOffsetWriter(f, have), rand.Reader, size-have)
	}
	return err
}

func fallocate(f *os.File, size int64) error { return unix.Fallocate(int(f.Fd()), 0, 0, size) }

// allocated returns how many bytes of a file have blocks, in whole MiB if the file has a hole,
// because the count of blocks includes the file system's own.
func allocated(info fs.FileInfo) int64 {
	if used := info.Sys().(*syscall.Stat_t).Blocks * 512; used < info.Size() {
		return used &^ (1<<20 - 1)
	}
	return info.Size()
}
