package store

import (
	"math/rand/v2"
	"slices"
	"testing"

	"dfs/internal/dfs"
)

// A database writes the pages of each checkpoint in order, so each window of a scan costs a seek
// for each checkpoint.
func TestHardDiskCheckpoints(t *testing.T) {
	const size, page = 64 * dfs.MiB, 8 * dfs.KiB
	d, s := onHardDisk(t)
	r, rng, data := streamed(t, s, testChunk, size, dfs.MiB), rand.New(rand.NewPCG(1, 1)), fill(2, page)
	scan := func(n int64) func() {
		return func() {
			r.open.scans = scanDetector{}
			for off := int64(0); off < n; off += dfs.MiB {
				touch(t, r, 0, off, dfs.MiB)
			}
		}
	}
	withinBudget(t, "MiB for the first 8 of a fresh chunk", int(d.Cold(scan(8*dfs.MiB)).Bytes/dfs.MiB), 16)
	for range 8 {
		pages := rng.Perm(size / page)[:400]
		slices.Sort(pages)
		for _, i := range pages {
			must(t, r.SetCommitted(next(t, r, write(int64(i)*page, data))))
		}
	}
	withinBudget(t, "MiB for the first 2", int(d.Cold(scan(2*dfs.MiB)).Bytes/dfs.MiB), 16)
	withinBudget(t, "disk time of a scan", d.Cold(scan(size)).DiskTime(size), 2.5)
	withinBudget(t, "disk time of a copy", d.Cold(func() { readWholeCopy(t, r) }).DiskTime(size), 2.5)
}
