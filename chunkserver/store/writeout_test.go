package store

import (
	"io/fs"
	"math/rand/v2"
	"testing"

	"dfs/internal/dfs"
	"dfs/internal/vfs"
	"dfs/internal/vfs/vfstest"
)

// recordingFS records how far writeback has been started for its files.
type recordingFS struct {
	vfs.FS
	t   *testing.T
	out *int64
}

type recordingFile struct {
	vfs.File
	d recordingFS
}

func (d recordingFS) OpenFile(name string, flag int, perm fs.FileMode) (vfs.File, error) {
	f, err := d.FS.OpenFile(name, flag, perm)
	if err != nil {
		return nil, err
	}
	return recordingFile{f, d}, nil
}

func (f recordingFile) WriteOut(off, n int64) {
	size, err := f.Size()
	must(f.d.t, err)
	if off != *f.d.out || n < writeOutStep || off+n > size {
		f.d.t.Errorf("%d bytes at %d are written out of a log of %d, after those up to %d", n, off, size, *f.d.out)
	}
	*f.d.out = off + n
}

// TestWriteOut: a log is written out while it grows, piece by piece, and a short one is left alone.
func TestWriteOut(t *testing.T) {
	d := recordingFS{formatted(t, vfstest.NewMem()), t, new(int64)}
	s := openStore(t, d, testOptions())
	r, err := s.Create(testChunk, 1)
	must(t, err)
	rng, written := rand.New(rand.NewPCG(1, 1)), int64(0)
	for written < 5*writeOutStep {
		m := randomMutation(rng, dfs.MiB)
		next(t, r, m)
		size := r.bytes.Load()
		if written = size; size < writeOutStep && *d.out != 0 || size-*d.out > writeOutStep+2*dfs.MiB {
			t.Fatalf("a log of %d bytes is written out up to %d", size, *d.out)
		}
	}
}
