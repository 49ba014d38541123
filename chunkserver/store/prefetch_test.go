package store

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/vfs/vfstest"
)

// withChunk runs a test on a hard disk that takes time, and has one uncached replica of 48 MiB.
func withChunk(t *testing.T, memory int64, test func(t *testing.T, d *vfstest.HardDisk, r *Replica)) {
	bubble.Test(t, func(t *testing.T) {
		d, opts := vfstest.NewHardDisk(formatted(t, vfstest.NewMem())), testOptions()
		opts.Memory = memory
		r := streamed(t, openStore(t, d, opts), testChunk, 3*dfs.PrefetchSize, dfs.MiB)
		time.Sleep(time.Second)
		d.TakeTime(1)
		test(t, d, r)
	})
}

func rangeNumber(i int64) dfs.Range {
	return dfs.Range{Off: i * dfs.PrefetchSize, Len: dfs.PrefetchSize}
}

func wantPrefetch(t *testing.T, r *Replica, i int64, declineAt int, wantAccepted bool, wantLoad int) {
	t.Helper()
	if accepted, load := r.Prefetch(0, rangeNumber(i), declineAt); accepted != wantAccepted || load != wantLoad {
		t.Errorf("range %d: accepted %v with the load %d, want %v and %d", i, accepted, load, wantAccepted, wantLoad)
	}
}

// readAsClient returns how long a client's reads of a range take.
func readAsClient(t *testing.T, r *Replica, want dfs.Range) time.Duration {
	t.Helper()
	began := time.Now()
	for off := want.Off; off < want.End(); off += dfs.MiB {
		res, err := r.ReadForClient(Client{}, 0, off, min(dfs.MiB, want.End()-off))
		must(t, err)
		res.Release()
	}
	return time.Since(began)
}

func TestPrefetchReadsOnlyItsRange(t *testing.T) {
	for _, lead := range []time.Duration{time.Second, 0} {
		withChunk(t, 0, func(t *testing.T, d *vfstest.HardDisk, r *Replica) {
			cost := d.Cold(func() {
				wantPrefetch(t, r, 1, 0, true, 0)
				time.Sleep(lead)
				if took := readAsClient(t, r, rangeNumber(1)); lead > 0 && took > 0 {
					t.Errorf("the reader has waited %v", took)
				}
				time.Sleep(time.Second)
			})
			withinBudget(t, "disk time", cost.DiskTime(dfs.PrefetchSize), 1.15)
			if n := r.s.promised.Load(); n != 0 {
				t.Errorf("%d bytes still count as unread", n)
			}
		})
	}
}

func TestPrefetchTakesOnlyIdleTime(t *testing.T) {
	withChunk(t, 0, func(t *testing.T, _ *vfstest.HardDisk, r *Replica) {
		demand := &r.disk.budget.demand
		demand.enter()
		wantPrefetch(t, r, 1, 0, true, 0)
		if time.Sleep(time.Second); r.s.Prefetched() != 0 {
			t.Error("it has read from a busy disk")
		}
		demand.leave()
		time.Sleep(20 * time.Millisecond)
		withinBudget(t, "milliseconds of a small read", readAsClient(t, r, dfs.Range{Len: dfs.KiB}).Seconds()*1000, 20)
		if time.Sleep(time.Second); r.s.Prefetched() != dfs.PrefetchSize {
			t.Errorf("it has read %d bytes", r.s.Prefetched())
		}
	})
}

func TestBusyDiskDeclinesPrefetches(t *testing.T) {
	withChunk(t, 0, func(t *testing.T, _ *vfstest.HardDisk, r *Replica) {
		wantPrefetch(t, r, 0, 1, true, 0)
		time.Sleep(prefetchLife + time.Second)
		wantPrefetch(t, r, 1, 1, true, 0)
		wantPrefetch(t, r, 2, 1, false, 1)
		wantPrefetch(t, r, 1, 1, true, 0) // It has accepted this one,
		wantPrefetch(t, r, 0, 1, true, 0) // and has cached this one.
		wantPrefetch(t, r, 2, 2, true, 0)
	})
}

func TestPrefetchAfterRandomWrites(t *testing.T) {
	withChunk(t, 0, func(t *testing.T, d *vfstest.HardDisk, r *Replica) {
		const page = 8 * dfs.KiB
		rng, data := rand.New(rand.NewPCG(1, 1)), fill(2, page)
		for range 3000 {
			must(t, r.SetCommitted(next(t, r, write(rng.Int64N(3*dfs.PrefetchSize/page)*page, data))))
		}
		must(t, r.Sync())
		time.Sleep(time.Second)
		cost := d.Cold(func() {
			wantPrefetch(t, r, 1, 1, true, 0)
			time.Sleep(time.Second)
		})
		withinBudget(t, "disk time", cost.DiskTime(dfs.PrefetchSize), 3)

		// The disk has just read the overwrites of the next range too, so it keeps that when busy.
		r.disk.budget.demand.enter()
		defer r.disk.budget.demand.leave()
		wantPrefetch(t, r, 2, 1, true, 0)
	})
}

func TestPrefetchesAreBounded(t *testing.T) {
	withChunk(t, 8*dfs.PrefetchSize, func(t *testing.T, _ *vfstest.HardDisk, r *Replica) {
		wantPrefetch(t, r, 0, 0, true, 0)
		wantPrefetch(t, r, 1, 0, true, 0)
		wantPrefetch(t, r, 2, 0, false, 0)
		time.Sleep(prefetchLife + time.Second) // Their reader has stopped.
		wantPrefetch(t, r, 2, 0, true, 0)
		for i := range int64(maxPrefetches) {
			if accepted, _ := r.Prefetch(0, dfs.Range{Off: i, Len: 1}, 0); accepted != (i < maxPrefetches-1) {
				t.Errorf("prefetch %d is accepted: %v", i, accepted)
			}
		}
	})
}

func TestHungDiskRefusesPrefetches(t *testing.T) {
	withChunk(t, 0, func(t *testing.T, d *vfstest.HardDisk, r *Replica) {
		d.Hang(vfstest.OpSync)
		defer d.Resume()
		r.s.ProbeDisks()
		time.Sleep(2 * hungAfter)
		wantPrefetch(t, r, 0, 0, false, 0)
	})
}

func TestLoadIsKnownWithoutOpeningTheLog(t *testing.T) {
	withChunk(t, 0, func(t *testing.T, _ *vfstest.HardDisk, r *Replica) {
		closed := streamed(t, r.s, testChunk+1, dfs.KiB, dfs.KiB)
		r.s.open = slices.DeleteFunc(r.s.open, func(other *Replica) bool { return other == closed })
		must(t, closed.close(true))
		wantPrefetch(t, r, 0, 0, true, 0)
		if load := closed.LoadIfClosed(); load != 1 || closed.logIfOpen() != nil {
			t.Errorf("the load is %d, or the log was opened", load)
		}
		if load := r.LoadIfClosed(); load != 0 {
			t.Errorf("a replica that may be cached has the load %d", load)
		}
	})
}
