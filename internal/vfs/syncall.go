package vfs

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"sync"
	"sync/atomic"

	"dfs/internal/dfserr"
	"dfs/internal/kernel"

	"golang.org/x/sys/unix"
)

// TrustsSyncfs reports whether syncfs(2) is known to sync the file system of an open directory, and
// to report lost writes. The caller must still follow it with an fsync, as Disk.SyncAll explains.
// Elsewhere only the fsync of each file counts (docs/design/storage.md).
func TrustsSyncfs(dir *os.File) bool { return trustsSyncfs(typeOf(dir), kernel.Running()) }

func trustsSyncfs(fsType uint32, linux kernel.Version) bool {
	if linux < kernel.Parse("5.8") { // its syncfs reports no writeback errors
		return false
	}
	// ZFS is missing on purpose. Many of its releases skip a suspended pool without an error, and
	// an fsync that waits for the pool covers only its own file.
	return fsType == unix.EXT4_SUPER_MAGIC || fsType == unix.XFS_SUPER_MAGIC || fsType == unix.BTRFS_SUPER_MAGIC
}

// typeOf returns the magic number of a directory's file system, or 0 if it is in doubt.
func typeOf(dir *os.File) uint32 {
	var st unix.Statfs_t
	err := control(dir, func(fd int) error {
		// 9p passes on the number of its server's file system, but it has no inode flags.
		if _, err := unix.IoctlGetUint32(fd, unix.FS_IOC_GETFLAGS); err != nil {
			return err
		}
		return unix.Fstatfs(fd, &st)
	})
	if err != nil {
		return 0
	}
	return uint32(st.Type)
}

// errUntrusted is the error of SyncAll where TrustsSyncfs is false.
var errUntrusted = fmt.Errorf("%w: it counts only on ext4, XFS and Btrfs, from Linux 5.8 on", errors.ErrUnsupported)

// SyncAll implements FS with syncfs, and then overwrites and syncs barrierFile. Alone, syncfs can
// succeed too early:
//
//   - XFS flushes the disk's cache only if its journal has something to commit.
//   - It skips a file system that an error has made read-only.
//   - Before Linux 5.17, it hides the errors of the journal.
func (d *Disk) SyncAll() error {
	if !d.trustsSyncfs {
		return &fs.PathError{Op: "syncfs", Path: d.Dir(), Err: errUntrusted}
	}
	if err := d.all.sync(); err != nil {
		return &fs.PathError{Op: "syncfs", Path: d.Dir(), Err: err}
	}
	err := d.writeBarrier()
	if IsNoSpace(err) || dfserr.IsShortage(err) { // nothing is lost, and the caller can sync its open files
		return fmt.Errorf("%w: %v", errors.ErrUnsupported, err)
	}
	return err
}

// barrierFile is the file that SyncAll writes. Its contents are unused; it may be removed.
const barrierFile = "flushed"

func (d *Disk) writeBarrier() error {
	f, err := d.OpenFile(barrierFile, os.O_WRONLY|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	// The kernel would have to read the rest of a partial page first.
	if _, err = f.WriteAt(make([]byte, os.Getpagesize()), 0); err == nil {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

// syncer makes a whole disk durable with syncfs.
//
// The kernel reports a writeback error once per open file. Each concurrent call therefore uses its
// own descriptor, which has been open from the start; otherwise only one of two calls would see the
// error. After an error all later calls return it too, because it is unknown which data was lost.
type syncer struct {
	files  [syncers]syncFile
	failed atomic.Pointer[error]
	syncfs func(*os.File) error
}

// syncers bounds the concurrent calls. Further calls wait.
const syncers = 4

type syncFile struct {
	mu sync.Mutex
	f  *os.File // guarded by mu; nil once closed
}

// newSyncer opens the root's directory.
func newSyncer(root *os.Root) (*syncer, error) {
	s := &syncer{syncfs: func(f *os.File) error { return control(f, unix.Syncfs) }}
	for i := range s.files {
		f, err := root.Open(".")
		if err != nil {
			return nil, errors.Join(err, s.close())
		}
		s.files[i].f = f
	}
	return s, nil
}

func (s *syncer) sync() error {
	for i := range s.files {
		if own := &s.files[i]; own.mu.TryLock() {
			defer own.mu.Unlock()
			return s.syncBy(own.f)
		}
	}
	own := &s.files[0]
	own.mu.Lock()
	defer own.mu.Unlock()
	return s.syncBy(own.f)
}

func (s *syncer) syncBy(f *os.File) error {
	if f == nil {
		return os.ErrClosed
	}
	if err := s.syncfs(f); err != nil {
		s.failed.CompareAndSwap(nil, &err)
	}
	if first := s.failed.Load(); first != nil {
		return *first
	}
	return nil
}

func (s *syncer) close() error {
	var errs []error
	for i := range s.files {
		own := &s.files[i]
		own.mu.Lock()
		if own.f != nil {
			errs = append(errs, own.f.Close())
			own.f = nil
		}
		own.mu.Unlock()
	}
	return errors.Join(errs...)
}
