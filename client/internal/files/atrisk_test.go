package files

import (
	"testing"

	"dfs/client/internal/masters"
	"dfs/internal/dfs"
)

// A write after a power failure is no evidence that the replicas have the writes before it.
func TestPowerFailureEndsASeriesOfWrites(t *testing.T) {
	a := &atRisk{masters: &masters.Conn{}, files: map[dfs.InodeID]*riskyFile{2: {}}}
	for i, step := range []struct {
		heard, checked uint64 // the latest power failure at the write's end, and at its beginning
		series         int
	}{{0, 0, 1}, {0, 0, 1}, {7, 0, 2}, {7, 7, 3}, {7, 7, 3}} {
		a.masters.HeardOfPowerFailure(step.heard)
		if series, _ := a.add(2, riskyWrite{chunk: 1, checked: step.checked}, Program{}); series != step.series {
			t.Errorf("after write %d there are %d series, want %d", i, series, step.series)
		}
	}
}
