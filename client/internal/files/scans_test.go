package files

import (
	"math/rand/v2"
	"testing"
	"time"

	"dfs/internal/bubble"
	"dfs/internal/dfs"
)

func TestWhatScansPrefetch(t *testing.T) {
	const unit = dfs.PrefetchSize
	from := func(start int64) func(int64) int64 { return func(i int64) int64 { return start + i } }
	rng := rand.New(rand.NewPCG(1, 1))
	for name, tc := range map[string]struct {
		reads  int64             // of 1 MiB
		at     func(int64) int64 // the offset of each, in MiB
		pause  time.Duration     // between them
		cached bool
		want   int64 // MiB that are announced
	}{
		"a short read":          {reads: 15, at: from(0)},
		"the start of a file":   {reads: 16, at: from(0), want: 64},
		"a cached file":         {reads: 500, at: from(0), cached: true},
		"random reads":          {reads: 2000, at: func(int64) int64 { return rng.Int64N(1000) }},
		"every other MiB":       {reads: 500, at: func(i int64) int64 { return 2 * i }},
		"one range repeatedly":  {reads: 500, at: func(i int64) int64 { return i % 4 }},
		"a long scan":           {reads: 1024, at: from(0), want: 1024 - 16 + 320},
		"reads out of order":    {reads: 1024, at: func(i int64) int64 { return i ^ 3 }, want: 1024 - 16 + 320},
		"a slow reader":         {reads: 40, at: from(0), pause: time.Second, want: 32},
		"the first split":       {reads: 128 + 8, at: from(0), want: 128},
		"a later split":         {reads: 128 + 8, at: from(1024), want: 96},
		"a later, longer split": {reads: 256 + 8, at: from(1024), want: 96 + 112},
		"a column":              {reads: 16, at: from(1024)},
		"two threads":           {reads: 2 * 136, at: func(i int64) int64 { return i%2*1024 + i/2 }, want: 128 + 96},
	} {
		bubble.Test(t, func(t *testing.T) {
			var all scans
			var got int64
			for i := range tc.reads {
				s, _, due := all.advance(tc.at(i)*dfs.MiB, dfs.MiB, unit)
				disk := 40 * time.Millisecond
				if tc.cached {
					disk = time.Millisecond
				}
				all.finish(s, disk+5*time.Millisecond, disk)
				got += due.Len / dfs.MiB
				time.Sleep(tc.pause)
			}
			if got != tc.want {
				t.Errorf("%s: %d MiB are announced, want %d", name, got, tc.want)
			}
		})
	}
}

func TestScanRemembersItsServers(t *testing.T) {
	const unit = dfs.PrefetchSize
	var all scans
	for off := int64(0); off < dfs.GiB; off += dfs.MiB {
		s, cachedAt, _ := all.advance(off, dfs.MiB, unit)
		if cachedAt != dfs.ServerID(off/unit) || len(s.cachedAt) > 3 {
			t.Fatalf("the read at %d goes to server %d, and %d are remembered", off, cachedAt, len(s.cachedAt))
		}
		all.place(s, roundUp(off+1, unit), unit, dfs.ServerID(off/unit+1))
	}
}
