package store

import (
	"errors"
	"io/fs"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/vfs"
	"dfs/internal/vfs/vfstest"
)

// heldDisk keeps the first sync of a file waiting for the test.
type heldDisk struct {
	vfs.FS
	hold chan struct{}
}

type heldFile struct {
	vfs.File
	hold chan struct{}
}

func (d heldDisk) OpenFile(name string, flag int, perm fs.FileMode) (vfs.File, error) {
	f, err := d.FS.OpenFile(name, flag, perm)
	return heldFile{f, d.hold}, err
}

func (f heldFile) Sync() error {
	<-f.hold
	return f.File.Sync()
}

// syncFour calls SyncBatched on four replicas, of which the first keeps the disk busy. It returns
// the results and the disk operations.
func syncFour(t *testing.T, s *Store, disk *vfstest.Inject, hold chan struct{}) (errs []error, ops []vfstest.OpKind) {
	t.Helper()
	var replicas []*Replica
	for i := range 4 {
		r, err := s.Create(testChunk+dfs.ChunkID(i), 5)
		must(t, err)
		next(t, r, write(0, fill(byte(i), 5000)))
		replicas = append(replicas, r)
	}
	disk.Record()
	defer s.Kill()
	results := make(chan error, 4)
	for _, r := range replicas {
		go func() { results <- r.SyncBatched() }()
		synctest.Wait()
	}
	close(hold)
	for range replicas {
		errs = append(errs, <-results)
	}
	for _, op := range disk.Log() {
		if op.Kind == vfstest.OpSync || op.Kind == vfstest.OpSyncDir || op.Kind == vfstest.OpSyncAll {
			ops = append(ops, op.Kind)
		}
	}
	return errs, ops
}

// TestSyncBatched: while the disk is busy with one log, the others queue up and share one sync of
// the whole file system.
func TestSyncBatched(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		crashable := formattedDisk(t)
		disk, hold := vfstest.NewInject(crashable), make(chan struct{})
		s := openStore(t, heldDisk{disk, hold}, testOptions())
		errs, ops := syncFour(t, s, disk, hold)
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
		if want := []vfstest.OpKind{vfstest.OpSync, vfstest.OpSyncDir, vfstest.OpSyncAll}; !slices.Equal(ops, want) {
			t.Fatalf("operations %v, want %v", ops, want)
		}
		after := openStore(t, crashable.CrashKeepNothing(), testOptions())
		for i := range 4 {
			if got := readAll(t, replica(t, after, testChunk+dfs.ChunkID(i))); !slices.Equal(got, fill(byte(i), 5000)) {
				t.Fatalf("replica %d has lost data that was settled", i)
			}
		}
	})
}

// TestSyncBatchedFails: a failed sync of the whole disk marks it as failed, and every caller that
// waited for it gets the error.
func TestSyncBatchedFails(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		disk, hold := vfstest.NewInject(formattedDisk(t)), make(chan struct{})
		s := openStore(t, heldDisk{disk, hold}, testOptions())
		disk.SetFaults(func(op vfstest.Op) *vfstest.Fault {
			if op.Kind == vfstest.OpSyncAll {
				return &vfstest.Fault{}
			}
			return nil
		})
		errs, _ := syncFour(t, s, disk, hold)
		for i, err := range errs[1:] {
			if !errors.Is(err, dfserr.ErrDiskFailed) {
				t.Errorf("settling number %d: %v", i+1, err)
			}
		}
	})
}

// TestSyncBatchedOneByOne: if syncfs does not report errors, each log is synced separately.
func TestSyncBatchedOneByOne(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		disk, hold := vfstest.NewInject(formattedDisk(t)), make(chan struct{})
		s := openStore(t, heldDisk{disk, hold}, testOptions())
		disk.SetFaults(func(op vfstest.Op) *vfstest.Fault {
			if op.Kind == vfstest.OpSyncAll {
				return &vfstest.Fault{Err: errors.ErrUnsupported}
			}
			return nil
		})
		errs, ops := syncFour(t, s, disk, hold)
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
		syncs := len(slices.DeleteFunc(ops, func(k vfstest.OpKind) bool { return k != vfstest.OpSync }))
		if syncs != 4 {
			t.Fatalf("%d logs were synced, want 4", syncs)
		}
	})
}

// A snapshot syncs logs whose writers have asked for no sync, and should not notice it.
func TestAppendsGoOnDuringTheFirstSync(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := openStore(t, slowSyncs(memOf(t, dfs.GiB)), testOptions())
		r, err := s.Create(testChunk, 1)
		must(t, err)
		next(t, r, write(0, fill(1, 100)))
		synced := make(chan error, 1)
		go func() { synced <- r.Sync() }()
		for len(synced) == 0 {
			time.Sleep(time.Millisecond)
			began := time.Now()
			if next(t, r, write(0, fill(2, 100))); time.Since(began) > 0 {
				t.Errorf("an append has waited for %v", time.Since(began))
			}
		}
		must(t, <-synced)
	})
}
