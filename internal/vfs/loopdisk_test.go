package vfs

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"dfs/internal/suite/loopdisk"
)

// The kernel answers syncfs on a FUSE file system by itself, so SyncAll succeeded without a sync.
func TestSyncAllRefusesFUSE(t *testing.T) {
	if err := diskAt(t, loopdisk.Mergerfs(t).Dir).SyncAll(); !errors.Is(err, errors.ErrUnsupported) {
		t.Errorf("SyncAll returns %v", err)
	}
}

// The syncfs of XFS leaves an overwrite in the disk's cache if the journal has nothing to commit.
func TestSyncAllFlushesTheCache(t *testing.T) {
	for name, format := range map[string]func(testing.TB) *loopdisk.Disk{"ext4": loopdisk.Ext4, "XFS": loopdisk.XFS} {
		t.Run(name, func(t *testing.T) {
			device := format(t)
			d, block := diskAt(t, device.Dir), make([]byte, 4096)
			must(t, WriteFile(d, "log", block, 0o644))
			f, err := d.OpenFile("log", os.O_RDWR, 0)
			must(t, err)
			defer f.Close()
			for range 3 {
				_, err := f.WriteAt(block, 0)
				must(t, err)
				must(t, WriteFile(d, "other", block, 0o644)) // this commits the new modification time
				before := device.Flushes()
				must(t, d.SyncAll())
				if device.Flushes() == before {
					t.Error("SyncAll has not flushed the disk's cache")
				}
			}
		})
	}
}

// syncfs succeeds on a file system that is read-only, as it is after an error of its journal.
func TestSyncAllFailsOnAReadOnlyDisk(t *testing.T) {
	device := loopdisk.Ext4(t)
	d := diskAt(t, device.Dir)
	must(t, unix.Mount("", filepath.Dir(device.Dir), "", unix.MS_REMOUNT|unix.MS_RDONLY, ""))
	if err := d.SyncAll(); !IsReadOnly(err) {
		t.Errorf("SyncAll returns %v", err)
	}
}
