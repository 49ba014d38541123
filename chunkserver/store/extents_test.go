package store

import (
	"math/rand/v2"
	"slices"
	"testing"

	"dfs/internal/dfs"
	"dfs/internal/suite"
)

// TestExtentMap compares the map with an array that has, for each unit of the chunk, which
// insertion covers it.
func TestExtentMap(t *testing.T) {
	const unit, units = 1000, 3500 // three and a half spans
	for seed := range suite.SeedRange(t, 20) {
		rng := rand.New(rand.NewPCG(seed, 5))
		var m extentMap
		model := make([]int64, units) // pos of the extent, 0: none
		check := func(list []extent, from, to int64) {
			t.Helper()
			got := make([]int64, units)
			end := int64(0)
			for _, e := range list {
				if e.off < end || e.off >= e.end || e.off/extentSpan != (e.end-1)/extentSpan || e.off < e.recOff || e.end > e.recEnd {
					t.Fatalf("seed %d: extent [%d, %d) of record [%d, %d) after %d", seed, e.off, e.end, e.recOff, e.recEnd, end)
				}
				end = e.end
				for u := max(from, e.off) / unit; u*unit < min(to, e.end); u++ {
					got[u] = e.pos
				}
			}
			if !slices.Equal(got[from/unit:to/unit], model[from/unit:to/unit]) {
				t.Fatalf("seed %d: [%d, %d) is not covered as it should be", seed, from, to)
			}
		}
		for i := range int64(400) {
			from := rng.Int64N(units)
			to := from + 1 + rng.Int64N(min(units-from, 1+rng.Int64N(dfs.FrameSize/unit)))
			pos := i + 1
			if rng.IntN(4) == 0 {
				pos = 0
				m.remove(from*unit, to*unit)
			} else {
				m.insert(extent{off: from * unit, end: to * unit, recOff: from * unit, recEnd: to * unit, pos: pos})
			}
			for u := from; u < to; u++ {
				model[u] = pos
			}
			if i%20 == 0 {
				before := m.clone()
				m.remove(0, dfs.MaxChunkSize)
				if m.count != 0 || m.live != 0 {
					t.Fatalf("seed %d: %d extents of %d bytes are left", seed, m.count, m.live)
				}
				m = before
			}
			var all []extent
			live := int64(0)
			for e := range m.all() {
				all, live = append(all, *e), live+e.end-e.off
			}
			if len(all) != m.count || live != m.live {
				t.Fatalf("seed %d: %d extents of %d bytes, counted %d of %d", seed, len(all), live, m.count, m.live)
			}
			check(all, 0, units*unit)
			from = rng.Int64N(units)
			to = from + rng.Int64N(units-from+1)
			check(m.overlapping(nil, from*unit, to*unit), from*unit, to*unit)
		}
	}
}
