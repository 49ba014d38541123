package vfs

import (
	"errors"
	"os"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"dfs/internal/kernel"
)

func TestWhereSyncfsIsTrusted(t *testing.T) {
	const zfsMagic = 0x2fc12fc1
	for _, c := range []struct {
		fsType uint32
		linux  string
		want   bool
	}{
		{unix.EXT4_SUPER_MAGIC, "5.15", true},
		{unix.XFS_SUPER_MAGIC, "5.8", true},
		{unix.BTRFS_SUPER_MAGIC, "6.1", true},
		{unix.EXT4_SUPER_MAGIC, "5.7", false},
		{unix.EXT4_SUPER_MAGIC, "unknown", false},
		{zfsMagic, "6.12", false},
		{unix.FUSE_SUPER_MAGIC, "7.4", false},
		{unix.OVERLAYFS_SUPER_MAGIC, "6.12", false},
		{unix.NFS_SUPER_MAGIC, "6.12", false},
		{0, "6.12", false},
	} {
		if got := trustsSyncfs(c.fsType, kernel.Parse(c.linux)); got != c.want {
			t.Errorf("file system %#x on Linux %s: %v", c.fsType, c.linux, got)
		}
	}
}

// TestErrorOfSyncAll: the kernel reports a writeback error once per open file, but both of two
// concurrent calls return it, and so does every later call.
func TestErrorOfSyncAll(t *testing.T) {
	d, err := OS(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := d.Close(); err != nil {
			t.Error(err)
		}
	}()
	var mu sync.Mutex
	told := map[*os.File]bool{}
	both := make(chan struct{})
	d.all.syncfs = func(f *os.File) error {
		mu.Lock()
		first := !told[f]
		told[f] = true
		if len(told) == 2 && first {
			close(both)
		}
		mu.Unlock()
		<-both
		if first {
			return ErrIO
		}
		return nil
	}
	errs := make(chan error, 2)
	for range 2 {
		go func() { errs <- d.all.sync() }()
	}
	for range 2 {
		if err := <-errs; !errors.Is(err, ErrIO) {
			t.Errorf("one of two calls returned %v", err)
		}
	}
	for range 2 * syncers {
		if err := d.all.sync(); !errors.Is(err, ErrIO) {
			t.Errorf("a later call returned %v", err)
		}
	}
}
