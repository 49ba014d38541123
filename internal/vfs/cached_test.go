package vfs

import (
	"os"
	"path/filepath"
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
