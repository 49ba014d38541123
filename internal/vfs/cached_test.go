package vfs

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

func TestCached(t *testing.T) {
	const size = 64 << 10
	f, err := os.Create(filepath.Join(t.TempDir(), "log"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if _, err := f.Write(make([]byte, size)); err != nil {
		t.Fatal(err)
	}
	for n, want := range map[int64]bool{1: true, size - 5000: true, 100 * size: false} {
		if got := Cached(&osFile{f: f}, 5000, n); got != want {
			t.Errorf("Cached is %v for %d bytes", got, n)
		}
	}
}

func TestDirectReadSeesUnsyncedBytesOfARemovedFile(t *testing.T) {
	f, err := os.Create(filepath.Join(t.TempDir(), "log"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if _, err := f.WriteAt([]byte("tail"), DirectAlign); err != nil || os.Remove(f.Name()) != nil {
		t.Fatal("cannot prepare the file:", err)
	}
	p := make([]byte, 1<<20)
	n, err := (&osFile{f: f}).ReadDirect(p, DirectAlign)
	if !errors.Is(err, syscall.EINVAL) && string(p[:n]) != "tail" { // The file system may lack O_DIRECT.
		t.Errorf("read %q: %v", p[:n], err)
	}
}
