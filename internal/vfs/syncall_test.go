package vfs

import (
	"errors"
	"os"
	"sync"
	"testing"
)

func TestReportsAll(t *testing.T) {
	for release, want := range map[string]bool{
		"5.4.0-216-generic": false, "5.8.0": false, "5.15.0-1084-aws": false, "5.16.20": false,
		"5.17.0": true, "5.17-rc1": true, "6.1.0-18-amd64": true, "10.0": true, "4.18.0-553.el8": false, "": false,
	} {
		if got := reportsAll(release); got != want {
			t.Errorf("Linux %q: %v", release, got)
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
