package store

import (
	"errors"
	"math/rand/v2"
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/suite"
	"dfs/internal/vfs/vfstest"
)

// These are the crash tests of what the store writes unasked: the footers of idle logs, the blocks
// ahead of streamed ones, and the scrubber's position.

// indexIdle commits a log, and leaves it idle until it is closed.
func (w *workload) indexIdle(id dfs.ChunkID) {
	if w.err != nil {
		return
	}
	w.commit(id, w.chunks[id].acked.lastSeq)
	w.do("index", id, w.chunks[id].acked, true, w.on(id, func(r *Replica) error {
		for range idleChecks + 1 {
			w.s.IndexIdle("/disk")
		}
		if !r.durable() {
			return errors.New("the log was not closed cleanly")
		}
		return nil
	}))
}

// failEveryChange is like TestFailEveryOperation, for those operations of steps that change the
// disk. kinds are keys of faultKinds.
func failEveryChange(t *testing.T, prepare, steps func(*workload), kinds ...string) {
	w, in := newWorkload(t, formattedDisk(t))
	prepare(w)
	in.Record()
	if steps(w); w.err != nil {
		t.Fatalf("%s: %v", w.failed, w.err)
	}
	w.s.Kill()
	for _, op := range in.Log() {
		for _, kind := range kinds {
			if op.Kind.Mutates() {
				failOne(t, func(w *workload) { prepare(w); steps(w) }, op.N, kind)
			}
		}
	}
}

func TestFaultsWhileIndexing(t *testing.T) {
	suite.Long(t)
	suite.NoRace(t)
	failEveryChange(t, func(w *workload) {
		w.s, w.err = w.open()
		w.create(testChunk)
		w.append(testChunk, write(0, fill(1, 9_000)))
	}, func(w *workload) {
		w.indexIdle(testChunk) // the log was never synced
		w.append(testChunk, write(4_000, fill(2, 700)))
		w.sync(testChunk)
		w.indexIdle(testChunk) // it ends with a mark
		w.syncedAppends(testChunk)
		w.indexIdle(testChunk) // it has preallocation
		w.append(testChunk, write(100, fill(3, 3_000)))
		w.restart()
		w.indexIdle(testChunk) // an earlier process has left it unsynced
		w.version(testChunk, 2)
	}, "error", "dead halfway", "dead after")
}

func TestFaultsAfterAllocating(t *testing.T) {
	suite.Long(t)
	suite.NoRace(t)
	data := fill(1, dfs.MiB)
	failEveryChange(t, func(w *workload) {
		w.fsys = &extentFS{FS: w.fsys} // unlike the disk below, it supports allocation
		w.s, w.err = w.open()
		w.create(testChunk)
		for off := int64(0); off < allocStep; off += dfs.MiB {
			w.append(testChunk, write(off, data))
		}
		w.sync(testChunk)
	}, func(w *workload) {
		w.append(testChunk, write(allocStep, data[:allocMinWrite]))
		if !replica(t, w.s, testChunk).allocated.Load() {
			t.Fatal("the write has allocated nothing")
		}
		w.indexIdle(testChunk) // that frees the blocks
		w.append(testChunk, write(0, fill(2, 3_000)))
	}, "dead halfway")
}

// A power failure leaves the old position or the new one, and the new one once it was saved.
func TestFaultsWhileSavingScrubPosition(t *testing.T) {
	before, after := ScrubPosition{time.Unix(1000, 0), 99999}, ScrubPosition{time.Unix(2000, 0), 7}
	for seed := range suite.SeedRange(t, 8) {
		for n, saved := 0, false; !saved; n++ {
			disk := formattedDisk(t)
			in := vfstest.NewInject(disk)
			s := openStore(t, in, testOptions())
			must(t, s.SaveScrubPosition("/disk", before))
			in.FailNth(in.Count()+n, faultKinds["dead halfway"])
			saved = s.SaveScrubPosition("/disk", after) == nil
			s.Kill()
			s = openStore(t, disk.Crash(rand.New(rand.NewPCG(seed, uint64(n)))), testOptions())
			if got, ok := s.ScrubPosition("/disk"); !ok || got != after && (saved || got != before) {
				t.Fatalf("seed %d, operation %d: the position is %v; intact: %v, saved: %v", seed, n, got, ok, saved)
			}
			must(t, s.SaveScrubPosition("/disk", after)) // despite any temporary file
		}
	}
}
