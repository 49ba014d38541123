package vfs

import (
	"errors"
	"os"
	"sync"
	"sync/atomic"

	"dfs/internal/kernel"

	"golang.org/x/sys/unix"
)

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

// syncfsReports reports whether syncfs returns all errors on this kernel. Linux reports page
// writeback errors since 5.8, and the file system's own, from its journal or the disk's cache,
// since 5.17.
var syncfsReports = sync.OnceValue(func() bool { return kernel.Running() >= kernel.Parse("5.17") })
