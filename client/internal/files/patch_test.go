package files

import (
	"math"
	"slices"
	"testing"

	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

func TestRanges(t *testing.T) {
	of := func(bounds ...int64) (s ranges) {
		for b := range slices.Chunk(bounds, 2) {
			s = append(s, dfs.Range{Off: b[0], Len: b[1] - b[0]})
		}
		return s
	}
	s := of(1, 3, 5, 6, 13, 18)
	for name, c := range map[string][2]ranges{
		"within":  {s.within(dfs.Range{Off: 2, Len: 11}), of(2, 3, 5, 6)},
		"minus":   {s.minus(of(0, 2, 5, 14, 15, 16)), of(2, 3, 14, 15, 16, 18)},
		"widened": {s.widened(4, 19), of(0, 8, 12, 19)},
		"split":   {s.split(3), of(1, 3, 5, 6, 13, 16, 16, 18)},
	} {
		if !slices.Equal(c[0], c[1]) {
			t.Errorf("%s: got %v, want %v", name, c[0], c[1])
		}
	}
}

// The source of a patch may be hostile, and must cause neither a panic nor an endless loop.
func TestMalformedReplies(t *testing.T) {
	plan := func(length int64, extents ...int64) bool {
		p := &dfsv1.ReadPlanReply{Length: length, ChunkLength: 100}
		for e := range slices.Chunk(extents, 2) {
			p.Extents = append(p.Extents, &dfsv1.PlannedExtent{Offset: e[0], Length: e[1]})
		}
		return validHoles(p, 10, 20)
	}
	page := func(size int64, indexes ...int64) bool {
		var chunks []*dfsv1.ChunkConfig
		for _, i := range indexes {
			chunks = append(chunks, &dfsv1.ChunkConfig{Index: i, ChunkSize: size})
		}
		return validPage(chunks, 10, 20, dfs.MiB)
	}
	if !plan(20, 10, 5, 15, 15) || !page(dfs.MiB, 10, 19) {
		t.Error("a correct reply is refused")
	}
	if i := slices.Index([]bool{
		plan(0), plan(-1), plan(21), plan(20, 9, 2), plan(20, 29, 2), plan(20, 15, -1), plan(20, 15, math.MaxInt64), plan(20, 15, 2, 16, 2),
		page(0, 10), page(dfs.MiB, 9), page(dfs.MiB, 20), page(dfs.MiB, 12, 12),
	}, true); i >= 0 {
		t.Errorf("reply %d is accepted", i)
	}
}
