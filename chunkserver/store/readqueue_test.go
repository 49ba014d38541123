package store

import (
	"context"
	"io/fs"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/vfs"
	"dfs/internal/vfs/vfstest"
)

// uncachedDisk serves requests in the order of their arrival. Unlike on a vfstest.HardDisk, every
// read takes time, so one block can stand for any amount of data.
type uncachedDisk struct {
	vfs.FS
	head chan struct{}
	read time.Duration
}

func (d *uncachedDisk) occupy(took time.Duration) {
	d.head <- struct{}{}
	time.Sleep(took)
	<-d.head
}

func (d *uncachedDisk) OpenFile(name string, flag int, perm fs.FileMode) (vfs.File, error) {
	f, err := d.FS.OpenFile(name, flag, perm)
	return uncachedFile{f, d}, err
}

type uncachedFile struct {
	vfs.File
	d *uncachedDisk
}

func (f uncachedFile) ReadAt(p []byte, off int64) (int, error) {
	f.d.occupy(f.d.read)
	return f.File.ReadAt(p, off)
}

// A copy waited behind the reads of all clients for each of its windows.
func TestRepairKeepsItsShareAmongManyReaders(t *testing.T) {
	const seek, window, span = time.Second / 120, 50 * time.Millisecond, 10 * time.Second
	for share, want := range map[dfs.Share]float64{dfs.ShareRepair: 0.25, dfs.ShareUrgent: 0.35} {
		for _, readers := range []int{1, 16, 32, 500} {
			bubble.Test(t, func(t *testing.T) {
				d := &uncachedDisk{FS: formatted(t, vfstest.NewMem()), head: make(chan struct{}, 1)}
				s := openStore(t, d, testOptions())
				r := streamed(t, s, testChunk, 1, 1)
				s.disks[0].latency.last, d.read = []time.Duration{hardDiskProbe}, seek
				var wg sync.WaitGroup
				defer wg.Wait()
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				var clients, repair atomic.Int64
				for range readers {
					wg.Go(func() {
						for ; ctx.Err() == nil; clients.Add(int64(seek)) {
							res, err := r.ReadForClient(0, 0, 1)
							must(t, err)
							res.Release()
						}
					})
				}
				time.Sleep(time.Second)
				wg.Go(func() {
					for off := 0; ctx.Err() == nil && r.Spend(ctx, share, dfs.FrameSize) == nil; off += dfs.FrameSize {
						if off%aheadWindow == 0 {
							d.occupy(window)
							repair.Add(int64(window))
						}
					}
				})
				time.Sleep(time.Duration(2*readers) * seek) // the disk's queue drains
				clients.Store(0)
				repair.Store(0)
				time.Sleep(span)
				got, kept := float64(repair.Load())/float64(span), float64(clients.Load())/float64(span)
				if t.Logf("share %d, %d readers: repair has %.2f, and clients %.2f", share, readers, got, kept); got < want || kept < 0.5 {
					t.Errorf("want at least %v and 0.5", want)
				}
			})
		}
	}
}

func TestHungReadsDoNotBlockOthers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		q := readQueue{limit: minDepth}
		for range minDepth {
			q.enter(1)
		}
		var passed atomic.Bool
		go func() { q.enter(1); passed.Store(true) }()
		if time.Sleep(maxStall + time.Millisecond); !passed.Load() {
			t.Error("a read still waits")
			q.leave(minDepth, time.Now())
		}
	})
}

func TestFastDiskLosesItsLimit(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		q := readQueue{limit: minDepth}
		for range 600 {
			leave, _ := q.enter(1)
			time.Sleep(10 * time.Millisecond)
			leave()
		}
		if q.limit != 0 || q.depth != 0 {
			t.Errorf("the limit is %d, and the depth %d", q.limit, q.depth)
		}
	})
}

func TestLimitedScansWaitForTheirWindows(t *testing.T) {
	var d scanDetector
	for off := int64(0); off < 3*aheadWindow; off += dfs.MiB {
		if next := d.note(0, off, dfs.MiB, false); (next == dfs.Range{Off: off, Len: aheadWindow}) != (off%aheadWindow == 0) {
			t.Errorf("the read at %d requests %v", off, next)
		}
	}
}

func TestReplicaGoesWhileAReadWaits(t *testing.T) {
	for want, end := range map[error]func(*Store) error{
		dfserr.ErrNotExist: func(s *Store) error { return s.Delete(testChunk, 1) },
		dfserr.ErrClosed:   (*Store).Close,
	} {
		bubble.Test(t, func(t *testing.T) {
			in := vfstest.NewInject(formatted(t, vfstest.NewMem()))
			s := openStore(t, in, testOptions())
			r, q := streamed(t, s, testChunk, 1, 1), &s.disks[0].budget.reads
			must(t, r.Spend(t.Context(), dfs.ShareRepair, 1))
			q.limit = 1
			leave, _ := q.enter(1)
			read := make(chan error, 1)
			go func() { _, err := r.ReadForClient(0, 0, 1); read <- err }()
			synctest.Wait()
			must(t, end(s))
			in.Record()
			leave()
			wantErr(t, <-read, want)
			if len(in.Log()) > 0 || r.users != 0 || q.depth != 0 {
				t.Errorf("the read has left %d users and the depth %d, after %v", r.users, q.depth, in.Log())
			}
		})
	}
}
