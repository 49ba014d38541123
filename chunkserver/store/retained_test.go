package store

import (
	"maps"
	"slices"
	"sync/atomic"
	"testing"

	"dfs/internal/dfs"
	"dfs/internal/suite"
	"dfs/internal/vfs/vfstest"
)

// storedWith returns the bytes of the chunk that a compacted copy of r has with the given pins.
func storedWith(t *testing.T, r *Replica, pins []dfs.Index) int64 {
	t.Helper()
	c, err := copyLog(t, r, openStore(t, formatted(t, vfstest.NewMem()), testOptions()), 0, true)
	must(t, err)
	must(t, c.SetVersion(state(t, c).Version+1, pins...))
	compactAll(t, c)
	return c.open.x.extents.live + c.open.x.retained
}

// TestRetainedIsWhatAReleaseFrees compares Retained with real compactions of random histories.
func TestRetainedIsWhatAReleaseFrees(t *testing.T) {
	var alone, total int64
	for seed := range suite.SeedRange(t, suite.Scale(t, 3, 10)) {
		h := newPinnedReplica(t, seed)
		for range 80 {
			h.step()
		}
		h.configure()
		got, err := h.r.Retained()
		must(t, err)
		pins := slices.Sorted(maps.Keys(h.pins))
		all, none := storedWith(t, h.r, pins), storedWith(t, h.r, nil)
		want := Retention{Alone: map[dfs.Index]int64{}, Total: all - none, Present: none}
		for i, pin := range pins {
			want.Alone[pin] = all - storedWith(t, h.r, slices.Delete(slices.Clone(pins), i, i+1))
			alone += want.Alone[pin]
		}
		if total += want.Total; !maps.Equal(got.Alone, want.Alone) || got.Total != want.Total || got.Present != want.Present {
			t.Errorf("seed %d: got %+v, want %+v", seed, got, want)
		}
	}
	if alone == 0 || alone == total {
		t.Errorf("the histories test too little: single pins keep %d of %d bytes", alone, total)
	}
}

func TestRetainedScansOnce(t *testing.T) {
	var read atomic.Int64
	h := newHourly(t, openStore(t, countReads(formatted(t, vfstest.NewMem()), &read), testOptions()), testChunk, dfs.MiB)
	for range 10 {
		h.hour(t, 1)
	}
	for _, most := range []int64{state(t, h.r).DiskBytes - dfs.MiB/2, 0} {
		read.Store(0)
		got, err := h.r.Retained()
		if err != nil || got.Total != 10*dfs.BlockSize || read.Load() > most {
			t.Errorf("got %+v, %v after reading %d bytes; at most %d are needed", got, err, read.Load(), most)
		}
	}
}
