package store

import (
	"io/fs"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/vfs"
	"dfs/internal/vfs/vfstest"
)

// recordingFS records how far writeback has been started for its files.
type recordingFS struct {
	vfs.FS
	t   *testing.T
	out *int64
	err error // of AwaitWriteOut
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
	if off != *f.d.out || n > gentleStep || off+n > size {
		f.d.t.Errorf("%d bytes at %d are written out of a log of %d, after those up to %d", n, off, size, *f.d.out)
	}
	*f.d.out = off + n
}

func (f recordingFile) AwaitWriteOut(_, _ int64) error { return f.d.err }

// TestWriteOut: a log is written out while it grows, piece by piece, and a short one is left alone.
func TestWriteOut(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		d := recordingFS{formatted(t, vfstest.NewMem()), t, new(int64), nil}
		r, err := openStore(t, d, testOptions()).Create(testChunk, 1)
		must(t, err)
		rng := rand.New(rand.NewPCG(1, 1))
		for size := int64(0); size < 5*writeOutStep; {
			next(t, r, randomMutation(rng, dfs.MiB))
			synctest.Wait()
			if size = r.bytes.Load(); size < writeOutStep && *d.out != 0 || size-*d.out > writeOutStep+3*dfs.MiB {
				t.Fatalf("a log of %d bytes is written out up to %d", size, *d.out)
			}
		}
	})
}

// Once the worker has seen the error, the kernel would not report it to the next process.
func TestFailedWriteOutFailsTheDisk(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := openStore(t, recordingFS{formatted(t, vfstest.NewMem()), t, new(int64), vfs.ErrIO}, testOptions())
		appendZeros(t, s, testChunk, writeOutStep+dfs.MiB)
		if synctest.Wait(); !s.HasFailedDisk() {
			t.Error("the disk is still in service")
		}
	})
}

// appendZeros writes a new replica without a sync, and returns how long that took.
func appendZeros(t *testing.T, s *Store, id dfs.ChunkID, size int64) time.Duration {
	t.Helper()
	r, err := s.Create(id, 1)
	must(t, err)
	began, zeros := time.Now(), make([]byte, dfs.MiB)
	for off := int64(0); off < size; off += dfs.MiB {
		next(t, r, write(off, zeros))
	}
	return time.Since(began)
}

func TestWriteBacklog(t *testing.T) {
	for name, tc := range map[string]struct {
		slowdown    int
		memory      int64
		least, most int64 // MiB
	}{
		"a hard disk":   {1, 0, 64, 128},
		"a slow disk":   {10, 0, 4, 20},
		"little memory": {1, 200 * dfs.MiB, 12, 20},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				d, opts := vfstest.NewHardDisk(formatted(t, vfstest.NewMem())), testOptions()
				opts.Memory = tc.memory
				s := openStore(t, d, opts)
				d.TakeTime(tc.slowdown)
				appendZeros(t, s, testChunk, 9*dfs.MiB)
				time.Sleep(time.Second) // The store measures the rate.
				if took := appendZeros(t, s, testChunk+1, tc.least*dfs.MiB); took > 0 {
					t.Errorf("the first %d MiB have waited %v", tc.least, took)
				}
				if took := appendZeros(t, s, testChunk+2, tc.most*dfs.MiB+32*dfs.MiB); took == 0 || s.WriteBacklog() > tc.most*dfs.MiB {
					t.Errorf("further appends have waited %v, and left a backlog of %d bytes", took, s.WriteBacklog())
				}
				if time.Sleep(3 * time.Second); s.WriteBacklog() != 0 {
					t.Errorf("%d bytes are never written", s.WriteBacklog())
				}
			})
		})
	}
}

func TestSmallSyncOvertakesTheBacklog(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		d, s := onHardDisk(t)
		small := streamed(t, s, testChunk, dfs.KiB, dfs.KiB)
		d.TakeTime(1)
		appendZeros(t, s, testChunk+1, 64*dfs.MiB)
		time.Sleep(50 * time.Millisecond)
		began := time.Now()
		next(t, small, write(0, fill(1, dfs.KiB)))
		must(t, small.Sync())
		withinBudget(t, "milliseconds", time.Since(began).Seconds()*1000, 15)
	})
}

func TestBacklogIsWrittenLogByLog(t *testing.T) {
	const writers, size = 4, 6 * writeOutStep
	bubble.Test(t, func(t *testing.T) {
		d, s := onHardDisk(t)
		var replicas []*Replica
		for i := range dfs.ChunkID(writers) {
			replicas = append(replicas, streamed(t, s, testChunk+i, 0, 0))
		}
		d.TakeTime(1)
		began, zeros := time.Now(), make([]byte, dfs.MiB)
		for off := int64(0); off <= size+dfs.MiB; off += dfs.MiB {
			for _, r := range replicas {
				next(t, r, write(off, zeros))
			}
		}
		synctest.Wait()
		must(t, s.disks[0].budget.demand.awaitIdle(t.Context()))
		withinBudget(t, "disk time", vfstest.DiskCost{Busy: time.Since(began)}.DiskTime(writers*size), 1.2)
	})
}
