package repairer

import (
	"testing"

	"dfs/internal/dfs"
	"dfs/master/internal/replica/placement"
)

// The margin of a deleted file counted until the next full scan.
func TestMarginForgetsDeletedChunks(t *testing.T) {
	with(t, "large: whole whole rackB", func(f *fixture) {
		margin := func() *placement.Margin { f.r.PruneMargins(); return f.r.Status().Margin }
		whole, none := f.scan().Margin, &placement.Margin{}
		weak := []dfs.ChunkID{f.AddChunk(1), f.AddChunk(1)}
		for _, id := range weak {
			f.r.Placed(id, f.staying[:1])
		}
		for _, id := range weak {
			expect(f, "with a single replica", margin(), none)
			f.Truncate(id, 0)
		}
		expect(f, "after the deletion", margin(), whole)
		expect(f, "a full scan is wanted", f.r.coverage.fullWanted, false)

		for i := range dfs.ChunkID(maxSamples + 1) {
			f.r.Placed(weak[1]+i, f.staying[:1])
		}
		expect(f, "with more chunks than samples", margin(), none)
		expect(f, "a full scan is wanted then", f.r.coverage.fullWanted, true)
	})
}
