package store

import (
	"context"
	"fmt"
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
							res, err := r.ReadForClient(Client{}, 0, 0, 1)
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

func TestClientsShareADisk(t *testing.T) {
	const seek, span = time.Second / 120, 2 * time.Second
	for name, tc := range map[string]struct {
		heads, others int // the disk's concurrency, and the second client's threads
		repairing     bool
		keeps         float64 // what the second client keeps of its rate alone
		depth         int     // the least number of reads at the disk
	}{
		"a hard disk":     {1, 1, false, 0.2, 3},
		"during a repair": {1, 1, true, 0.2, 3},
		"a lone client":   {1, 0, false, 0, 64},
		"equal clients":   {1, 64, false, 0.45, 128},
		"an array":        {8, 1, false, 0.2, 8},
		"a fast device":   {65, 1, false, 0.99, 0},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				d := &uncachedDisk{FS: formatted(t, vfstest.NewMem()), head: make(chan struct{}, tc.heads)}
				s := openStore(t, d, testOptions())
				r, q := streamed(t, s, testChunk, 1, 1), &s.disks[0].budget.reads
				if d.read = seek; tc.repairing {
					must(t, r.Spend(t.Context(), dfs.ShareRepair, 1))
				}
				var wg sync.WaitGroup
				var reads [2]atomic.Int64
				from := time.Now().Add(4 * time.Second)
				for client, threads := range []int{64, tc.others} {
					for range threads {
						wg.Go(func() {
							for time.Since(from) < span {
								res, err := r.ReadForClient(Client{host: fmt.Sprint(client)}, 0, 0, 1)
								must(t, err)
								if res.Release(); time.Now().After(from) && time.Since(from) <= span {
									reads[client].Add(1)
								}
							}
						})
					}
				}
				for range tc.heads { // even a fast device pauses
					wg.Go(func() { d.occupy(slowRead); d.occupy(slowRead) })
				}
				synctest.Sleep(time.Until(from) + span/2)
				q.mu.Lock()
				depth := q.depth
				q.mu.Unlock()
				wg.Wait()
				alone := float64(span / seek)
				kept, busy := float64(reads[1].Load())/alone, float64(reads[0].Load()+reads[1].Load())/alone/float64(tc.heads)
				t.Logf("the second client keeps %.2f, and the disk is %.2f busy with %d reads", kept, busy, depth)
				if kept < tc.keeps || busy < 0.99 || depth < tc.depth || len(q.clients) > 0 {
					t.Errorf("want %v, 1 and %d; %d clients are left", tc.keeps, tc.depth, len(q.clients))
				}
			})
		})
	}
}

func TestOnlyUncachedReadsWait(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		d, s := onHardDisk(t)
		r, q := streamed(t, s, testChunk, 1, 1), &s.disks[0].budget.reads
		must(t, r.Spend(t.Context(), dfs.ShareRepair, 1))
		d.Cold(func() {})
		q.enter(Client{}, 1)
		for _, want := range []time.Duration{maxStall, 0} {
			q.limit = 1
			began := time.Now()
			_, err := r.ReadForClient(Client{}, 0, 0, 1)
			if must(t, err); time.Since(began) != want {
				t.Errorf("the read took %v, want %v", time.Since(began), want)
			}
		}
	})
}

// The limit for each client cost concurrent scans 60 % more seeks.
func TestScansHaveNoLimitPerClient(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		q, began := readQueue{clientLimit: 1, crowdedUntil: time.Now().Add(time.Hour)}, time.Now()
		q.enter(Client{}, 1)
		if q.enter(Client{}, minScan); time.Since(began) > 0 {
			t.Error("a large read has waited")
		}
	})
}

func TestHungReadsDoNotBlockOthers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		for _, q := range []*readQueue{{limit: 1, repairing: true}, {clientLimit: 1, crowdedUntil: time.Now().Add(time.Hour)}} {
			leave := q.enter(Client{}, 1)
			var passed atomic.Bool
			go func() { q.enter(Client{}, 1); passed.Store(true) }()
			if time.Sleep(maxStall + time.Millisecond); !passed.Load() {
				t.Error("a read still waits")
			}
			leave()
		}
	})
}

func TestFastDiskLosesItsLimit(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		q := readQueue{limit: minDepth}
		for range 600 {
			leave := q.enter(Client{}, 1)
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
			leave := q.enter(Client{}, 1)
			read := make(chan error, 1)
			go func() { _, err := r.ReadForClient(Client{}, 0, 0, 1); read <- err }()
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
