package chunkio

import (
	"context"
	"errors"
	"slices"
	"testing"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// A cached plan is valid for one data version, and is fetched after several reads.
func TestCachedPlan(t *testing.T) {
	kept, key, p := new(planCache), stretchKey{server: 1, chunk: 2}, &plan{len: 10}
	want := func(dataVersion uint64, plan *plan, due bool) {
		t.Helper()
		if got, d := kept.find(key, dataVersion); got != plan || d != due {
			t.Fatalf("edition %d: plan %p, due %v; want %p, %v", dataVersion, got, d, plan, due)
		}
	}
	ask := func(dataVersion uint64) {
		t.Helper()
		for range readsForPlan - 1 {
			want(dataVersion, nil, false)
		}
		want(dataVersion, nil, true)
		want(dataVersion, nil, false) // it is being fetched
	}
	ask(5)
	kept.keep(key, 5, p)
	want(5, p, false)
	ask(6)
	kept.keep(key, 5, p) // was in flight
	want(6, nil, false)
	kept.keep(key, 6, p)
	want(6, p, false)
	kept.drop(key)
	ask(6)
	kept.keep(key, 6, p)
	kept.clear()
	ask(6)
}

// The number and the memory of cached plans are bounded, and the most recently used ones stay.
func TestPlanCacheBounded(t *testing.T) {
	kept := new(planCache)
	check := func() {
		t.Helper()
		sum := int64(0)
		for s := range kept.m.Values() {
			sum += s.p.memory()
		}
		if kept.m.Len() > maxStretches || sum != kept.bytes || sum > maxPlanBytes {
			t.Fatalf("%d stretches, plans of %d bytes, counted as %d", kept.m.Len(), sum, kept.bytes)
		}
	}
	first, plain := stretchKey{index: 0}, &plan{crcs: make([]uint32, 2048), extents: make([]*dfsv1.PlannedExtent, 8)}
	for i := range int64(2 * maxStretches) {
		kept.find(stretchKey{index: i}, 1)
		kept.keep(stretchKey{index: i}, 1, plain)
		check()
		if p, _ := kept.find(first, 1); p != plain {
			t.Fatalf("the one in use was forgotten for number %d", i)
		}
	}
	if kept.m.Len() != maxStretches {
		t.Errorf("%d plans of usual size are kept", kept.m.Len())
	}
	cut := &plan{crcs: make([]uint32, 4096), extents: make([]*dfsv1.PlannedExtent, 1024)}
	for i := range int64(maxStretches) {
		kept.find(stretchKey{index: i}, 2)
		kept.keep(stretchKey{index: i}, 2, cut)
		check()
	}
	for _, s := range slices.Collect(kept.m.Values()) {
		key := s.key
		kept.drop(key)
	}
	check()
}

// TestPlansForSmallReads: one plan of a whole stretch serves the small reads of one data version.
// However its fetch ends, the reads can fall back.
func TestPlansForSmallReads(t *testing.T) {
	withPlans(t, func(x *IO, s *planServer, _ func(off, n int64) chan error) {
		loc := &Location{Chunk: 1, Version: 2, ChunkSize: 64 * dfs.MiB}
		asked := [][2]int64{}
		read := func(dataVersion uint64, off, n int64, want error) {
			t.Helper()
			q := localRead{x: x, l: loc, dataVersion: dataVersion, small: n < localMin, r: Replica{Server: 7, Addr: "cs:1", Alive: true}, s: x.server(7)}
			p, err := q.planFor(context.Background(), off, n)
			if !errors.Is(err, want) || err == nil && !p.reaches(off) {
				t.Fatalf("edition %d, %d bytes at %d: %v, want %v", dataVersion, n, off, err, want)
			}
			s.wantAsked(t, asked...)
		}
		few := func(dataVersion uint64) {
			t.Helper()
			for i := range int64(readsForPlan - 1) {
				read(dataVersion, 9*dfs.MiB+i*dfs.BlockSize, dfs.BlockSize, errNotLocal)
			}
		}
		whole := [2]int64{8 * dfs.MiB, 8 * dfs.MiB}
		for range 16 {
			s.answer <- nil
		}
		for range 2 * readsForPlan {
			read(0, 0, dfs.BlockSize, errNotLocal) // no data version
		}
		few(1)
		asked = append(asked, whole)
		read(1, 8*dfs.MiB, 1, nil)
		read(1, 16*dfs.MiB-1, 1, nil)
		read(1, 10*dfs.MiB, dfs.MiB, nil)
		read(1, 16*dfs.MiB, 1, errNotLocal) // another stretch
		few(2)
		asked = append(asked, [2]int64{10 * dfs.MiB, dfs.MiB})
		read(0, 10*dfs.MiB, dfs.MiB, nil) // a large read is worth its own plan
		asked = append(asked, whole)
		read(2, 8*dfs.MiB, 1, nil)

		for range 16 - len(asked) {
			<-s.answer
		}
		s.answer <- dfserr.Errorf(dfserr.ErrStaleVersion, "chunk")
		few(3)
		asked = append(asked, whole)
		read(3, 8*dfs.MiB, 1, dfserr.ErrStaleVersion)
		few(3)
		s.longest = 100 // so fragmented that the plan ends early
		s.answer <- nil
		asked = append(asked, whole)
		read(3, 8*dfs.MiB+100, 1, errNotLocal)
		read(3, 8*dfs.MiB+99, 1, nil)
		read(3, 8*dfs.MiB+200, 1, errNotLocal)
	})
}

// The server took the plan of a stretch for a scan, and read 8 MiB for a random read of 4 KiB.
func TestPlansForSmallReadsAreSparse(t *testing.T) {
	for _, n := range []int64{dfs.BlockSize, localMin} {
		withPlans(t, func(x *IO, s *planServer, _ func(off, n int64) chan error) {
			loc := &Location{Chunk: 1, Version: 2, ChunkSize: 64 * dfs.MiB}
			q := localRead{x: x, l: loc, dataVersion: 1, small: n < localMin, r: Replica{Server: 7, Addr: "cs:1", Alive: true}, s: x.server(7)}
			for range readsForPlan {
				s.answer <- nil
				_, _ = q.planFor(context.Background(), 0, n)
			}
			s.mu.Lock()
			defer s.mu.Unlock()
			if last := s.asked[len(s.asked)-1]; last.GetLength() != stretchBytes || last.GetReadAhead() == q.small {
				t.Errorf("reads of %d bytes ask for %v", n, last)
			}
		})
	}
}
