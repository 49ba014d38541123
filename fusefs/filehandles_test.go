package fusefs_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"dfs/internal/suite"
)

func handleFor(t *testing.T, name string) unix.FileHandle {
	t.Helper()
	h, _, err := unix.NameToHandleAt(unix.AT_FDCWD, name, 0)
	must(t, err)
	return h
}

// openHandle opens a file handle on a mount until the test ends.
func openHandle(t *testing.T, mount string, h unix.FileHandle, flags int) (int, error) {
	t.Helper()
	root, err := unix.Open(mount, unix.O_RDONLY|unix.O_CLOEXEC, 0)
	must(t, err)
	defer unix.Close(root)
	fd, err := unix.OpenByHandleAt(root, h, flags|unix.O_CLOEXEC)
	if err == nil {
		t.Cleanup(func() { unix.Close(fd) })
	}
	return fd, err
}

// File handles gave ESTALE as soon as the kernel did not have the inode in its cache.
func TestFileHandles(t *testing.T) {
	suite.Long(t)
	first, _ := mountCluster(t)
	base := filepath.Base(freshDir(t, first))
	in := func(name string) string { return filepath.Join(first, base, name) }
	must(t, errors.Join(os.MkdirAll(in("a/b/c"), 0o700), os.Mkdir(in("jail"), 0o755), os.Mkdir(in("gone-dir"), 0o755)))
	handles := map[string]unix.FileHandle{}
	for _, name := range []string{"a/b/c/file", "gone", "unlinked", "jail/inside"} {
		must(t, os.WriteFile(in(name), []byte(name), 0o644))
		handles[name] = handleFor(t, in(name))
	}
	for _, name := range []string{"a/b/c", "gone-dir", "."} {
		handles[name] = handleFor(t, in(name))
	}
	stillOpen, err := os.Open(in("unlinked"))
	must(t, err)
	defer stillOpen.Close()
	must(t, errors.Join(os.Rename(in("a/b"), in("a/moved")), os.Remove(in("gone")), os.Remove(in("gone-dir")), os.Remove(in("unlinked"))))
	wantStale := func(t *testing.T, mount string, names ...string) {
		for _, name := range names {
			if _, err := openHandle(t, mount, handles[name], unix.O_RDONLY); !errors.Is(err, unix.ESTALE) {
				t.Errorf("the handle of %s: %v, want ESTALE", name, err)
			}
		}
	}

	t.Run("on another mount", func(t *testing.T) {
		mount, _ := mountCluster(t)
		fd, err := openHandle(t, mount, handles["a/b/c/file"], unix.O_RDWR)
		must(t, err)
		wantAt(t, fd, 0, 100, []byte("a/b/c/file"))
		_, err = unix.Pwrite(fd, []byte("A"), 0)
		must(t, err)
		if got, err := os.ReadFile(in("a/moved/c/file")); string(got) != "A/b/c/file" {
			t.Errorf("after a write through the handle the file holds %q, %v", got, err)
		}
		dir, err := openHandle(t, mount, handles["a/b/c"], unix.O_RDONLY)
		must(t, err)
		if got, err := os.Readlink(fmt.Sprint("/proc/self/fd/", dir)); got != filepath.Join(mount, base, "a/moved/c") {
			t.Errorf("the kernel has connected the directory as %q, %v", got, err)
		}
		wantStale(t, mount, "gone", "gone-dir", "unlinked")
	})
	t.Run("on a mount of a subdirectory", func(t *testing.T) {
		mount, _ := mountOf(t, masters(t), "subdir=/"+base+"/jail")
		wantStale(t, mount, "a/b/c/file", "a/b/c", ".", "jail/inside")
	})
}
