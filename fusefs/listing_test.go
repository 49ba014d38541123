package fusefs_test

import (
	"io"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"dfs/internal/suite"
)

// A program that removes each name as it reads it empties the directory. The buffer is musl's, so
// the kernel passes on only a part of each reply.
func TestListingWhileRemoving(t *testing.T) {
	suite.Long(t)
	suite.Need(t, suite.FUSE)
	dir := mountPoint(t)
	p, err := start(roleFake, dir, "5000")
	must(t, err)
	defer p.stop()
	fd, err := unix.Open(dir, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	must(t, err)
	defer unix.Close(fd)
	removed := 0
	for b := make([]byte, 2048); ; {
		n, err := unix.Getdents(fd, b)
		if must(t, err); n == 0 {
			break
		}
		for _, e := range (&posix{TB: t}).parse(b[:n]) {
			if e.name[0] != '.' {
				must(t, unix.Unlink(filepath.Join(dir, e.name)))
				removed++
			}
		}
	}
	if removed != 5000 {
		t.Errorf("the listing has returned %d names of 5000", removed)
	}
}

// An NFS server opens a directory anew for each reply, and seeks to its client's cookie. A client
// that removed the names of each reply missed half of them, because the cookie became a position.
func TestExportedListingWhileRemoving(t *testing.T) {
	suite.Long(t)
	suite.Need(t, suite.FUSE)
	dir := mountPoint(t)
	p, err := start(roleFake, dir, "10000", "export")
	must(t, err)
	defer p.stop()
	removed, cookie := 0, int64(0)
	for b := make([]byte, 1024); ; {
		fd, err := unix.Open(dir, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
		must(t, err)
		_, err = unix.Seek(fd, cookie, io.SeekStart)
		must(t, err)
		n, err := unix.Getdents(fd, b)
		must(t, err)
		cookie, err = unix.Seek(fd, 0, io.SeekCurrent)
		must(t, err)
		if must(t, unix.Close(fd)); n == 0 {
			break
		}
		for _, e := range (&posix{TB: t}).parse(b[:n]) {
			if e.name[0] != '.' {
				must(t, unix.Unlink(filepath.Join(dir, e.name)))
				removed++
			}
		}
	}
	if removed != 10000 {
		t.Errorf("the listing has returned %d names of 10000", removed)
	}
}
