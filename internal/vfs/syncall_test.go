package vfs

import (
	"errors"
	"os"
	"sync"
	"testing"
)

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
