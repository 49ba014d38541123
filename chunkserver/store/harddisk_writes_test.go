package store

import (
	"io/fs"
	"testing"
	"time"

	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/vfs"
	"dfs/internal/vfs/vfstest"
)

func TestHardDiskEightWriters(t *testing.T) {
	const size = 12 * dfs.MiB
	bubble.Test(t, func(t *testing.T) {
		d, s := onHardDisk(t)
		var replicas []*Replica
		for i := range dfs.ChunkID(8) {
			replicas = append(replicas, streamed(t, s, testChunk+i, 0, 0))
		}
		d.TakeTime(1, "(*Replica).Sync")
		began, data := time.Now(), fill(1, dfs.MiB)
		for off := int64(0); off < size; off += dfs.MiB {
			for _, r := range replicas {
				must(t, r.SetCommitted(next(t, r, write(off, data))))
			}
		}
		for _, r := range replicas {
			must(t, r.Sync())
		}
		withinBudget(t, "disk time", vfstest.DiskCost{Busy: time.Since(began)}.DiskTime(8*size), 2)
	})
}

// extentFS counts the extents of its files. Each allocation is one, and so is each run of writes
// outside the allocations.
type extentFS struct {
	vfs.FS
	extents int
}

type extentFile struct {
	vfs.File
	d         *extentFS
	allocated int64 // the end of the last allocation
	outside   bool  // a write has passed that end
}

func (d *extentFS) OpenFile(name string, flag int, perm fs.FileMode) (vfs.File, error) {
	f, err := d.FS.OpenFile(name, flag, perm)
	if err != nil {
		return nil, err
	}
	return &extentFile{File: f, d: d}, nil
}

func (f *extentFile) Allocate(off, n int64) error {
	f.allocated, f.outside = off+n, false
	f.d.extents++
	return nil
}

func (f *extentFile) WriteVAt(bufs [][]byte, off int64) (int, error) {
	n, err := f.File.WriteVAt(bufs, off)
	if off+int64(n) > f.allocated && !f.outside {
		f.outside = true
		f.d.extents++
	}
	return n, err
}

func TestExtentsOfStreamedChunk(t *testing.T) {
	mem := vfstest.NewMem()
	mem.SetCapacity(2 * allocMinFree)
	d := &extentFS{FS: formatted(t, mem)}
	streamed(t, openStore(t, d, testOptions()), testChunk, 64*dfs.MiB, dfs.MiB)
	withinBudget(t, "extents", d.extents, 8)
}
