package vfs

import (
	"errors"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"dfs/internal/bubble"
)

func TestInodesCountAsSpace(t *testing.T) {
	for _, c := range []struct {
		inodes, freeInodes uint64
		want               int64
	}{{100, 90, 5000}, {100, 10, 1000}, {100, 0, 0}, {0, 0, 5000}} {
		capacity, free := Space(&unix.Statfs_t{Bsize: 10, Blocks: 1000, Bavail: 500, Files: c.inodes, Ffree: c.freeInodes})
		if capacity != 10_000 || free != c.want {
			t.Errorf("%+v: %d of %d bytes are free", c, free, capacity)
		}
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func tempDisk(t *testing.T) *Disk { return diskAt(t, t.TempDir()) }

func diskAt(t *testing.T, dir string) *Disk {
	d, err := OS(dir)
	must(t, err)
	t.Cleanup(func() { d.Close() })
	return d
}

// useUpDescriptors lets no file be opened until free is called or the test ends.
func useUpDescriptors(t *testing.T) (free func()) {
	var limit unix.Rlimit
	must(t, unix.Getrlimit(unix.RLIMIT_NOFILE, &limit))
	must(t, unix.Setrlimit(unix.RLIMIT_NOFILE, &unix.Rlimit{Max: limit.Max}))
	free = func() { must(t, unix.Setrlimit(unix.RLIMIT_NOFILE, &limit)) }
	t.Cleanup(free)
	return free
}

func TestSyncDirWithoutDescriptors(t *testing.T) {
	d, synced := tempDisk(t), false
	d.trustsSyncfs = true
	d.all.syncfs = func(*os.File) error { synced = true; return nil }
	useUpDescriptors(t)
	if err := d.SyncDir("."); err != nil || !synced {
		t.Errorf("synced: %v, error: %v", synced, err)
	}
}

// A syncfs stood in for the directory's fsync, also where it does nothing.
func TestSyncDirWaitsForADescriptor(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		d := tempDisk(t)
		d.trustsSyncfs = false
		free := useUpDescriptors(t)
		done := make(chan error, 1)
		go func() { done <- d.SyncDir(".") }()
		if synctest.Wait(); len(done) > 0 {
			t.Error("SyncDir has returned without a descriptor")
		}
		free()
		must(t, <-done)
	})
}

// Any other error would fail the disk.
func TestSyncAllWithoutDescriptors(t *testing.T) {
	d := tempDisk(t)
	d.trustsSyncfs = true
	useUpDescriptors(t)
	if err := d.SyncAll(); !errors.Is(err, errors.ErrUnsupported) {
		t.Errorf("SyncAll returns %v", err)
	}
}

func TestCallsWaitForTheLimit(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		d := tempDisk(t)
		d.LimitCalls(1)
		d.calls.enter()
		done := make(chan error, 1)
		go func() { done <- WriteFile(d, "f", []byte("x"), 0o644) }()
		if synctest.Wait(); len(done) > 0 {
			t.Error("a second call has run")
		}
		d.calls.leave()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

func TestPatiently(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		for _, c := range []struct {
			lasts     time.Duration
			err, want error
		}{{time.Second, unix.EMFILE, nil}, {time.Hour, unix.EMFILE, unix.EMFILE}, {time.Second, unix.EIO, unix.EIO}} {
			began := time.Now()
			_, err := Patiently(func() (any, error) {
				if time.Since(began) < c.lasts {
					return nil, c.err
				}
				return nil, nil
			})
			if !errors.Is(err, c.want) {
				t.Errorf("%v: %v", c, err)
			}
		}
	})
}
